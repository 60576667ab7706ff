//! Chooses the proxy for the API's URL from the environment, as curl does.
//!
//! ureq would take the first variable that is set, whatever the scheme. It knows no networks in
//! `no_proxy`, and neither exempts loopback addresses nor tunnels plain HTTP by itself.

use std::net::IpAddr;

use ipnet::IpNet;
use ureq::http::Uri;
use ureq::{Proxy, ProxyProtocol};

use super::ClientError;

/// A CGI program gets `HTTP_PROXY` from a request header, so curl does not read it.
const FOR_HTTP: &[&str] = &["http_proxy", "all_proxy", "ALL_PROXY"];
const FOR_HTTPS: &[&str] = &["https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY"];
const EXEMPTIONS: &[&str] = &["no_proxy", "NO_PROXY"];

/// Returns the proxy that the variables name, unless `url` must be reached directly.
///
/// # Errors
/// The variable that applies names no HTTP proxy.
pub(super) fn choose(
    url: &Uri,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Option<Proxy>, ClientError> {
    let first_of = |names: &[&'static str]| {
        let mut values = names
            .iter()
            .filter_map(|name| Some((*name, variable(name)?)));
        values.find(|(_, value)| !value.is_empty())
    };
    let is_https = url.scheme_str() == Some("https");
    let Some((name, address)) = first_of(if is_https { FOR_HTTPS } else { FOR_HTTP }) else {
        return Ok(None);
    };
    let (_, exemptions) = first_of(EXEMPTIONS).unwrap_or_default();
    let host = url.host().unwrap_or_default().to_ascii_lowercase();
    let mut entries = exemptions
        .split([',', ' ', '\t'])
        .filter(|own| !own.is_empty());
    // A proxy cannot reach this machine's loopback interface, and must not see its passwords.
    if is_loopback_url(url) || entries.any(|entry| exempts(&entry.to_ascii_lowercase(), &host)) {
        return Ok(None);
    }
    let proxy = Proxy::new(&address).ok().as_ref().and_then(tunnelling);
    // The value may have a password.
    proxy.map(Some).ok_or_else(|| {
        ClientError::Options(format!(
            "the variable {name} names no HTTP proxy; set it to http://HOST:PORT, or add {host} to \
             no_proxy"
        ))
    })
}

/// Returns whether an entry of `no_proxy` covers the host. Beyond curl's domains, addresses and
/// networks, it can be a prefix such as `192.168.`, or begin or end with `*`.
fn exempts(entry: &str, host: &str) -> bool {
    let prefix = entry.strip_suffix('*');
    let prefix = prefix.or(entry.ends_with('.').then_some(entry));
    let suffix = entry.strip_prefix('*');
    if prefix.is_some_and(|own| host.starts_with(own))
        || suffix.is_some_and(|own| host.ends_with(own))
    {
        return true;
    }
    let address_of = |text: &str| text.trim_matches(['[', ']']).parse::<IpAddr>().ok();
    if let Some(address) = address_of(host) {
        let network = entry.parse::<IpNet>();
        return address_of(entry) == Some(address)
            || network.is_ok_and(|own| own.contains(&address));
    }
    let rest = host
        .trim_end_matches('.')
        .strip_suffix(entry.trim_matches('.'));
    rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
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

    /// Returns the host of the proxy. `variables` is `NAME=VALUE`, separated by semicolons.
    fn chosen(url: &str, variables: &str) -> Result<Option<String>, ClientError> {
        let variable = |wanted: &str| {
            let mut pairs = variables.split(';').filter_map(|own| own.split_once('='));
            let (_, value) = pairs.find(|(name, _)| *name == wanted)?;
            Some(value.to_owned())
        };
        let proxy = choose(&url.parse().unwrap(), variable)?;
        Ok(proxy.map(|proxy| proxy.host().to_owned()))
    }

    #[test]
    fn the_scheme_chooses_the_variable() {
        for (url, variables, expected) in [
            ("http://mq", "HTTPS_PROXY=a:1;https_proxy=a:1", None),
            ("http://mq", "HTTP_PROXY=a:1", None),
            ("http://mq", "http_proxy=a:1;all_proxy=b:1", Some("a")),
            ("http://mq", "http_proxy=;ALL_PROXY=http://b:1", Some("b")),
            ("https://mq", "http_proxy=a:1", None),
            ("https://mq", "HTTPS_PROXY=a:1;all_proxy=b:1", Some("a")),
            ("https://mq", "HTTPS_PROXY=a:1;https_proxy=b:1", Some("b")),
            (
                "http://mq",
                "all_proxy=a:1;no_proxy=x;NO_PROXY=mq",
                Some("a"),
            ),
            ("http://mq", "all_proxy=a:1;no_proxy=;NO_PROXY=mq", None),
            ("http://mq", "all_proxy=socks5://a:1;no_proxy=mq", None),
        ] {
            let found = chosen(url, variables).unwrap();
            assert_eq!(found.as_deref(), expected, "{url} {variables}");
        }
        let refused = chosen("http://mq", "all_proxy=socks5://u:hunter2@a:1").unwrap_err();
        let text = refused.to_string();
        assert!(text.contains("all_proxy") && !text.contains("hunter2"));
    }

    #[test]
    fn no_proxy_has_domains_networks_and_prefixes() {
        for (list, host, is_direct) in [
            ("*", "mq", true),
            ("a, Example.com", "MQ.example.com", true),
            (".example.com", "example.com.", true),
            ("example.com.", "mq.example.com", true),
            ("*.example.com", "mq.example.com", true),
            ("example.com", "notexample.com", false),
            ("a 10.0.0.0/8", "10.1.2.3", true),
            ("10.0.0.0/16", "10.1.2.3", false),
            ("2.3,10.1.2", "10.1.2.3", false),
            ("fd00::/8", "[fd00::1]", true),
            ("fd00:0::1", "[fd00::1]", true),
            ("192.168.", "192.168.1.5", true),
            ("192.168.*", "192.168.1.5", true),
            ("192.16.,.,", "192.168.1.5", false),
            (".,", "mq", false),
        ] {
            let variables = format!("http_proxy=a:1;NO_PROXY={list}");
            let found = chosen(&format!("http://{host}:1"), &variables).unwrap();
            assert_eq!(found.is_none(), is_direct, "{list} {host}");
        }
    }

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
