//! The client's errors, and how they are read from error responses.

use serde_json::Value;
use ureq::http;

use crate::consequence::ConsentNeeded;
use crate::error::ErrorBody;

/// Why a request did not produce a usable response.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The client options are invalid.
    #[error("{0}")]
    Options(String),
    /// The server cannot be reached, or the connection was lost.
    #[error("cannot reach {url}: {why}")]
    Unreachable {
        /// The base URL of the server.
        url: String,
        /// The underlying error.
        why: String,
    },
    /// The request timed out.
    #[error("the request to {url} timed out")]
    TimedOut {
        /// The URL of the request.
        url: String,
    },
    /// The API returned an error status.
    #[error("{reason}")]
    Refused {
        /// HTTP status.
        status: u16,
        /// The error type, such as `not_found`; empty if the response has none.
        error: String,
        /// The reason as text.
        reason: String,
    },
    /// A change was not made, because it would lose messages.
    #[error("{}", .0.reason)]
    NeedsConsent(Box<ConsentNeeded>),
    /// The response cannot be read, or does not have the expected form.
    #[error("invalid response from {url}: {why}")]
    Unreadable {
        /// The URL of the request.
        url: String,
        /// What is wrong with the response.
        why: String,
    },
}

pub(super) fn error_from_response(status: u16, body: &[u8]) -> ClientError {
    if let Ok(needed) = serde_json::from_slice::<ConsentNeeded>(body)
        && needed.preview.consent.is_some()
    {
        return ClientError::NeedsConsent(Box::new(needed));
    }
    let parsed: Result<ErrorBody, _> = serde_json::from_slice(body);
    let (error, reason) = match parsed {
        Ok(ErrorBody { error, reason }) => (
            error,
            match reason {
                Value::String(text) => text,
                other => other.to_string(),
            },
        ),
        // Health checks return a status and a reason instead, and some errors have no body.
        Err(_) => {
            let json: Value = serde_json::from_slice(body).unwrap_or_default();
            let reason = json["reason"].as_str().or_else(|| plain_text_reason(body));
            let reason = reason.map(str::to_owned);
            let fallback = || {
                http::StatusCode::from_u16(status)
                    .map_or_else(|_| format!("status {status}"), |status| status.to_string())
            };
            (String::new(), reason.unwrap_or_else(fallback))
        }
    };
    ClientError::Refused {
        status,
        error,
        reason,
    }
}

/// Returns the one-line plain text reason of a failed probe. Returns `None` for other bodies, such
/// as a proxy's HTML page.
fn plain_text_reason(body: &[u8]) -> Option<&str> {
    let line = str::from_utf8(body).ok()?.strip_suffix('\n')?;
    let is_sentence = line.starts_with(char::is_alphabetic) && !line.contains(char::is_control);
    is_sentence.then_some(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_reads_as_its_reason_whatever_its_shape() {
        let reason = |status, body: &str| error_from_response(status, body.as_bytes()).to_string();
        assert_eq!(
            reason(404, r#"{"error":"not_found","reason":"vhost_not_found"}"#),
            "vhost_not_found"
        );
        assert_eq!(
            reason(
                400,
                r#"{"error":"bad_request","reason":["not_boolean","x"]}"#
            ),
            r#"["not_boolean","x"]"#
        );
        assert_eq!(
            reason(503, r#"{"status":"failed","reason":"alarms"}"#),
            "alarms"
        );
        assert_eq!(reason(503, "it is drained\n"), "it is drained");
        assert_eq!(reason(502, "<html>\n"), "502 Bad Gateway");
        assert_eq!(reason(405, ""), "405 Method Not Allowed");
    }
}
