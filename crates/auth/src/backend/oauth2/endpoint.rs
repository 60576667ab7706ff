//! The URLs of a provider, and requests for its JSON documents.

use std::net::IpAddr;
use std::time::Duration;

use hyper::Uri;
use serde_json::Value;
use settings::OAuth2Provider;
use tls::OutgoingTlsOptions;

use crate::backend::{HttpClient, HttpUrl};

/// The size limit of a provider's response.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// A URL that may be trusted with keys and tokens: `https`, or `http` to a loopback address.
#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) url: HttpUrl,
    text: String,
}

impl Endpoint {
    /// Parses a URL. `name` is the setting or field that holds it.
    pub(super) fn parse(text: &str, name: &str) -> Result<Self, String> {
        // Some of these URLs are passed to browsers.
        let url = text.parse::<HttpUrl>().ok().filter(|url| !url.has_login());
        let url = url.filter(|url| url.is_https() || is_loopback(text));
        let url = url.ok_or_else(|| {
            format!(
                "`{name}` must be an https:// URL without credentials; http:// is accepted only \
                 for a loopback address"
            )
        })?;
        Ok(Self {
            url,
            text: text.to_owned(),
        })
    }

    /// Parses one of a provider's URLs, if it is set. `section` is the path of the provider's keys.
    pub(super) fn configured(
        text: Option<&str>,
        section: &str,
        key: &str,
    ) -> Result<Option<Self>, String> {
        let name = format!("{section}.{key}");
        text.map(|text| Self::parse(text, &name)).transpose()
    }

    /// Returns the URL of the discovery document below `issuer`, which the setting `name` holds.
    pub(super) fn discovery(
        issuer: &str,
        name: &str,
        provider: &OAuth2Provider,
    ) -> Result<Self, String> {
        let base = issuer.trim_end_matches('/');
        let path = provider.discovery_endpoint_path.trim_start_matches('/');
        let endpoint = Self::parse(&format!("{base}/{path}"), name)?;
        let parameters = provider.discovery_endpoint_params.iter();
        let parameters: Vec<_> = parameters
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect();
        Self::parse(&endpoint.with_query(&parameters), name)
    }

    /// Returns the URL in a field of a discovery document, if it has that field.
    pub(super) fn discovered(document: &Value, field: &str) -> Result<Option<Self>, String> {
        let found = document[field].as_str().map(|url| Self::parse(url, field));
        found
            .transpose()
            .map_err(|why| format!("in the discovery document, {why}"))
    }

    /// Returns the URL with these parameters encoded and added to its query.
    pub(super) fn with_query(&self, parameters: &[(&str, &str)]) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        let query = query.extend_pairs(parameters).finish();
        match (query.is_empty(), self.text.contains('?')) {
            (true, _) => self.text.clone(),
            (false, true) => format!("{}&{query}", self.text),
            (false, false) => format!("{}?{query}", self.text),
        }
    }

    /// Fetches the JSON document at this URL.
    pub(super) async fn get(&self, client: &HttpClient) -> Result<Value, String> {
        let url = &self.url;
        let response = client.get(url).await;
        let response = response.map_err(|error| format!("{url}: {error}"))?;
        if response.status != 200 {
            return Err(format!("{url}: HTTP status {}", response.status));
        }
        serde_json::from_slice(&response.body)
            .map_err(|_| format!("{url}: the response is not JSON"))
    }
}

/// Returns whether `issuer` is one of `accepted`. Operators often add or omit the final slash.
pub(super) fn is_among(issuer: &str, accepted: &[String]) -> bool {
    let issuer = issuer.trim_end_matches('/');
    accepted
        .iter()
        .any(|one| one.trim_end_matches('/') == issuer)
}

fn is_loopback(url: &str) -> bool {
    let uri = url.parse::<Uri>().ok();
    let host = uri.as_ref().and_then(Uri::host).unwrap_or_default();
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|address| address.is_loopback())
}

/// Creates the client for a provider. Certificates are read only if `uses_https`, or if the
/// provider has its own, so that a system without any can use a provider on loopback.
pub(super) fn http_client(
    section: &str,
    provider: &OAuth2Provider,
    uses_https: bool,
    timeout: Duration,
) -> Result<HttpClient, String> {
    let tls = OutgoingTlsOptions {
        authorities: provider.authorities.clone(),
        ..OutgoingTlsOptions::default()
    };
    let tls = (uses_https || provider.authorities.is_some()).then_some(tls);
    HttpClient::new(timeout, RESPONSE_BYTES_MAX, tls)
        .map_err(|error| format!("`{section}.authorities`: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_https_and_loopback_are_trusted() {
        for (url, is_trusted) in [
            ("https://idp.example/keys", true),
            ("http://127.0.0.1:8080/keys", true),
            ("http://[::1]/keys", true),
            ("http://localhost/keys", true),
            ("http://idp.example/keys", false),
            ("http://localhost.example/keys", false),
            ("http://localhost@idp.example/keys", false),
            ("https://ann:secret@idp.example/keys", false),
            ("javascript:alert(1)", false),
        ] {
            assert_eq!(Endpoint::parse(url, "x").is_ok(), is_trusted, "{url}");
        }
    }

    #[test]
    fn the_discovery_url_is_below_the_issuer() {
        let provider = OAuth2Provider {
            discovery_endpoint_params: [("appid".to_owned(), "a&b".to_owned())].into(),
            ..OAuth2Provider::default()
        };
        let endpoint = Endpoint::discovery("https://idp.example/realm/", "x", &provider);
        assert_eq!(
            endpoint.expect("a URL").with_query(&[("c", "d")]),
            "https://idp.example/realm/.well-known/openid-configuration?appid=a%26b&c=d"
        );
    }
}
