//! Normalization of request paths, and the encoding of names in paths.

use axum::extract::Request;
use axum::http::Uri;
use axum::http::uri::PathAndQuery;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// The public name of the exchange whose name is empty.
pub(crate) const DEFAULT_EXCHANGE: &str = "amq.default";

/// Removes one trailing slash, and replaces each empty segment with the name of the default
/// exchange.
// rabbitmq: an empty path segment and amq.default mean the same exchange
pub(crate) async fn normalise(mut request: Request) -> Request {
    let path = request.uri().path();
    let tidy = normalised_path(path);
    if tidy != path
        && let Some(uri) = with_path(request.uri(), &tidy)
    {
        *request.uri_mut() = uri;
    }
    request
}

fn normalised_path(path: &str) -> String {
    let path = match path.strip_suffix('/') {
        Some(stripped) if !stripped.is_empty() => stripped,
        _ => path,
    };
    let Some(rest) = path.strip_prefix('/') else {
        return path.to_owned();
    };
    if rest.is_empty() {
        return path.to_owned();
    }
    let mut tidy = String::with_capacity(path.len());
    for segment in rest.split('/') {
        tidy.push('/');
        tidy.push_str(if segment.is_empty() {
            DEFAULT_EXCHANGE
        } else {
            segment
        });
    }
    tidy
}

fn with_path(uri: &Uri, path: &str) -> Option<Uri> {
    let path_and_query = match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    };
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(PathAndQuery::try_from(path_and_query).ok()?);
    Uri::from_parts(parts).ok()
}

/// Returns an exchange's real name, given its name in a path.
pub(crate) fn exchange_name(in_path: &str) -> &str {
    match in_path {
        DEFAULT_EXCHANGE => "",
        name => name,
    }
}

/// Percent-encodes text as HTML forms do, with `+` for a space.
// rabbitmq: properties_key; a tilde separates its parts, so it is encoded too
pub(crate) fn form_encoded(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b' ');
    utf8_percent_encode(text, ESCAPED)
        .to_string()
        .replace(' ', "+")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_trailing_slash_is_ignored() {
        assert_eq!(normalised_path("/api/queues/"), "/api/queues");
        assert_eq!(normalised_path("/api/queues"), "/api/queues");
        assert_eq!(normalised_path("/"), "/");
    }

    #[test]
    fn an_empty_segment_names_the_default_exchange() {
        assert_eq!(
            normalised_path("/api/exchanges/%2F//publish"),
            "/api/exchanges/%2F/amq.default/publish"
        );
        assert_eq!(
            normalised_path("/api/exchanges/%2F//"),
            "/api/exchanges/%2F/amq.default"
        );
    }

    #[test]
    fn the_query_stays_when_the_path_changes() {
        let uri: Uri = "/api/queues/?page=1&name=a%2Fb".parse().expect("a URI");
        let changed = with_path(&uri, &normalised_path(uri.path())).expect("a URI");
        assert_eq!(changed, "/api/queues?page=1&name=a%2Fb");
    }

    #[test]
    fn binding_keys_are_encoded_as_in_forms() {
        assert_eq!(form_encoded("a.b/c d#~"), "a.b%2Fc+d%23%7E");
        assert_eq!(management_api::encoded("a.b%2Fc+d~x"), "a.b%252Fc%2Bd~x");
    }
}
