//! Chooses the proxy for the API's URL from the environment.
//!
//! ureq reads the variables. It neither exempts loopback addresses nor tunnels plain HTTP by itself.

use std::net::IpAddr;

use ureq::http::Uri;
use ureq::{Proxy, ProxyProtocol};

/// Returns the proxy that the environment names, unless `url` must be reached directly.
pub(super) fn from_env(url: &Uri) -> Option<Proxy> {
    let proxy = Proxy::try_from_env()?;
    // A proxy cannot reach this machine's loopback interface, and must not see its passwords.
    let is_direct = is_loopback_url(url) || proxy.is_no_proxy(url);
    (!is_direct).then(|| tunnelling(&proxy).unwrap_or(proxy))
}

/// Returns an HTTP proxy that is asked with `CONNECT` even for `http://`. A tunnel leaves paths such
/// as `/api/queues/%2F` unchanged, and the proxy's refusals cannot be taken for the broker's.
fn tunnelling(proxy: &Proxy) -> Option<Proxy> {
    let protocol @ (ProxyProtocol::Http | ProxyProtocol::Https) = proxy.protocol() else {
        return None;
    };
    let mut builder = Proxy::builder(protocol)
        .host(proxy.host())
        .port(proxy.port());
    if let Some(user) = proxy.username() {
        builder = builder.username(user);
    }
    if let Some(password) = proxy.password() {
        builder = builder.password(password);
    }
    builder.force_tunnel(true).build().ok()
}

/// Returns whether the URL names a loopback address, or the unspecified address, which also reaches
/// the local host.
fn is_loopback_url(url: &Uri) -> bool {
    let host = url.host().unwrap_or_default().to_ascii_lowercase();
    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) => address.to_canonical().is_loopback() || address.is_unspecified(),
        // rfc 6761, section 6.3
        Err(_) => host.trim_end_matches('.').rsplit('.').next() == Some("localhost"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_a_loopback_address_is_recognised() {
        let is_local = |host: &str| is_loopback_url(&format!("http://{host}:1").parse().unwrap());
        let local = [
            "127.0.0.1",
            "127.1.2.3",
            "[::1]",
            "[::ffff:127.0.0.1]",
            "[::]",
            "0.0.0.0",
            "LocalHost",
            "mq.localhost.",
        ];
        for host in local {
            assert!(is_local(host), "{host}");
        }
        for host in ["192.0.2.1", "localhost.example", "notlocalhost"] {
            assert!(!is_local(host), "{host}");
        }
    }
}
