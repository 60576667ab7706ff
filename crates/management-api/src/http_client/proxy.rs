//! Chooses the proxy for the API's URL from the environment.

use std::env;
use std::net::IpAddr;

use ureq::http::Uri;
use ureq::{Proxy, ProxyProtocol};

/// Returns the proxy that the environment names, unless `url` must be reached directly.
pub(super) fn from_env(url: &Uri) -> Option<Proxy> {
    let proxy = Proxy::try_from_env()?;
    let no_proxy = env::var("NO_PROXY").or_else(|_| env::var("no_proxy"));
    // A proxy cannot reach this machine's loopback interface, and must not see its passwords.
    let is_direct = is_loopback_url(url)
        || proxy.is_no_proxy(url)
        || has_listed_prefix(url, &no_proxy.unwrap_or_default());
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

/// Returns whether the host begins with an entry that ends in a dot, such as `192.168.`. ureq takes
/// such an entry for a whole name.
fn has_listed_prefix(url: &Uri, no_proxy: &str) -> bool {
    let host = url.host().unwrap_or_default().to_ascii_lowercase();
    let mut entries = no_proxy.split(',').map(str::trim);
    entries.any(|entry| entry.ends_with('.') && host.starts_with(&entry.to_ascii_lowercase()))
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

    #[test]
    fn an_entry_that_ends_in_a_dot_is_a_prefix() {
        let url = "http://192.168.1.5:15672".parse().unwrap();
        assert!(has_listed_prefix(&url, "example.com, 192.168."));
        assert!(!has_listed_prefix(&url, "192.16,10.,"));
    }
}
