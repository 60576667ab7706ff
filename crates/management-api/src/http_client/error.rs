//! The client's errors, and how they are read from error responses.

use serde_json::Value;
use ureq::http;

use crate::error::ErrorBody;

/// Why a request has no answer of use.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The options cannot be used.
    #[error("{0}")]
    Options(String),
    /// Nobody answers, or the connection broke.
    #[error("cannot reach {url}: {why}")]
    Unreachable {
        /// Where the request went.
        url: String,
        /// What the system says.
        why: String,
    },
    /// It took too long.
    #[error("the request to {url} timed out")]
    TimedOut {
        /// Where the request went.
        url: String,
    },
    /// The API refused it.
    #[error("{reason}")]
    Refused {
        /// HTTP status.
        status: u16,
        /// The word for the kind.
        error: String,
        /// The reason as text.
        reason: String,
    },
    /// The answer is not what the API writes.
    #[error("invalid response from {url}: {why}")]
    Unreadable {
        /// Where the request went.
        url: String,
        /// What is wrong with it.
        why: String,
    },
}

pub(super) fn refusal(status: u16, body: &[u8]) -> ClientError {
    let parsed: Result<ErrorBody, _> = serde_json::from_slice(body);
    let (error, reason) = match parsed {
        Ok(ErrorBody { error, reason }) => (
            error,
            match reason {
                Value::String(text) => text,
                other => other.to_string(),
            },
        ),
        // Health checks answer with a status and a reason; some refusals with nothing.
        Err(_) => {
            let json: Value = serde_json::from_slice(body).unwrap_or_default();
            let reason = json["reason"].as_str().or_else(|| one_line_of_text(body));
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

/// The reason that a probe gives in plain text, as opposed to a proxy's page of HTML.
fn one_line_of_text(body: &[u8]) -> Option<&str> {
    let line = str::from_utf8(body).ok()?.strip_suffix('\n')?;
    let is_sentence = line.starts_with(char::is_alphabetic) && !line.contains(char::is_control);
    is_sentence.then_some(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_reads_as_its_reason_whatever_its_shape() {
        let reason = |status, body: &str| refusal(status, body.as_bytes()).to_string();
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
