//! Builds the paths of the HTTP API from names.

/// A path under `/api` of these segments, each percent-encoded.
pub fn api_path<S: AsRef<str>>(segments: impl IntoIterator<Item = S>) -> String {
    let mut path = String::from("/api");
    for segment in segments {
        path.push('/');
        path.push_str(&encoded(segment.as_ref()));
    }
    path
}

/// Percent-encodes a segment of a path or a value of a query.
// rfc 3986, section 2.3
pub fn encoded(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for octet in text.bytes() {
        if octet.is_ascii_alphanumeric() || b"-._~".contains(&octet) {
            encoded.push(char::from(octet));
        } else {
            encoded.push_str(&format!("%{octet:02X}"));
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_are_encoded_one_by_one() {
        assert_eq!(
            api_path(["queues", "/", "a b/c"]),
            "/api/queues/%2F/a%20b%2Fc"
        );
    }
}
