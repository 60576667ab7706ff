//! Errors of the HTTP API, and their mapping to status codes and RabbitMQ's error bodies.

use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use broker_core::Refusal;
use broker_core::refusal::RefusalCode;
use management_api::{ChangePreview, ConsentNeeded, ErrorBody};
use serde_json::{Value, json};

pub(crate) type Result<T, E = ApiError> = std::result::Result<T, E>;

/// Why a request failed. Each variant determines the HTTP status.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ApiError {
    /// 401: the request has no credentials.
    NoCredentials,
    /// 401: the credentials are invalid.
    BadCredentials,
    /// 401: the user is authenticated but not authorized.
    NotAuthorised(&'static str),
    /// 401: like `NotAuthorised`, with an AMQP reply text as the reason.
    Forbidden(String),
    /// 403: a browser sent the request for a page of another origin.
    CrossSite,
    /// 404: the object that the path names does not exist.
    ObjectNotFound,
    /// 404: an object that the request refers to does not exist, or is hidden from this user.
    NotFound(String),
    /// 400, with the given error type and reason.
    BadRequest { error: &'static str, reason: Value },
    /// 400: the body exceeds the limit of its route, and perhaps that of every route.
    BodyTooLarge {
        limit_bytes: usize,
        exceeds_all_limits: bool,
    },
    /// 412: a precondition failed.
    Precondition(String),
    /// 412: a change would lose messages to which the request does not consent.
    NeedsConsent {
        reason: String,
        preview: Box<ChangePreview>,
    },
    /// 503: too few members of the cluster can be reached, or a queue's node cannot.
    Unavailable(String),
    /// 500: the text is logged and not sent to the client.
    Internal(String),
}

impl ApiError {
    /// Returns a 400 with the error type `bad_request`.
    pub(crate) fn bad_request(reason: impl Into<Value>) -> Self {
        Self::BadRequest {
            error: "bad_request",
            reason: reason.into(),
        }
    }

    /// Returns a 400 that lists the missing fields in the order given.
    // rabbitmq: a list that does not fit on one line is printed with one element per line
    pub(crate) fn missing_keys(keys: &[&str]) -> Self {
        let keys: Vec<_> = keys
            .iter()
            .map(|key| format!("{{key_missing,{key}}}"))
            .collect();
        let line = keys.join(",");
        let list = if line.len() < LINE_WIDTH {
            line
        } else {
            keys.join(",\n ")
        };
        Self::bad_request(format!("[{list}]"))
    }

    /// Returns the 404 for an object whose existence must not be revealed to this user.
    pub(crate) fn hidden() -> Self {
        Self::NotFound("Not Found".into())
    }
}

/// The line width at which Erlang wraps printed terms.
const LINE_WIDTH: usize = 80;

/// The reason for an operation that AMQP would refuse with 403.
pub(crate) const ACCESS_REFUSED: &str = "Access refused.";

impl From<Refusal> for ApiError {
    // rabbitmq: how the management plugin responds when its internal channel is closed
    fn from(refusal: Refusal) -> Self {
        match &refusal {
            Refusal::VhostNotFound { .. } => return Self::NotFound("vhost_not_found".into()),
            Refusal::VhostProtected { .. } => return Self::Precondition(refusal.to_string()),
            // Keep the full text: it tells the user where the policy can be changed.
            Refusal::PolicyReadOnly { .. } | Refusal::DeprecatedFeature { .. } => {
                return Self::bad_request(refusal.to_string());
            }
            Refusal::DeadLettersRestricted { .. } | Refusal::EventExchangeRestricted { .. } => {
                return Self::Forbidden(refusal.to_string());
            }
            // A 404 would tell the client that a queue whose node is down does not exist.
            Refusal::NoMajority { .. } | Refusal::QueueDown { .. } | Refusal::NodeOutOfService => {
                return Self::Unavailable(refusal.to_string());
            }
            _ => {}
        }
        match refusal.code() {
            RefusalCode::NotFound => Self::NotFound(refusal.to_string()),
            RefusalCode::AccessRefused => Self::NotAuthorised(ACCESS_REFUSED),
            RefusalCode::InternalError => Self::Internal(refusal.to_string()),
            _ => Self::bad_request(refusal.to_string()),
        }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        match self {
            Self::NoCredentials => {
                let realm = HeaderValue::from_static("Basic realm=\"RabbitMQ Management\"");
                (
                    StatusCode::UNAUTHORIZED,
                    [(header::WWW_AUTHENTICATE, realm)],
                )
                    .into_response()
            }
            Self::BadCredentials => error_response(
                StatusCode::UNAUTHORIZED,
                "not_authorized",
                json!("Not_Authorized"),
            ),
            Self::NotAuthorised(reason) => {
                error_response(StatusCode::UNAUTHORIZED, "not_authorised", json!(reason))
            }
            Self::Forbidden(reason) => {
                error_response(StatusCode::UNAUTHORIZED, "not_authorised", json!(reason))
            }
            Self::CrossSite => error_response(
                StatusCode::FORBIDDEN,
                "forbidden",
                json!(
                    "a page of another origin may not change anything; add its origin to `management.cors_allow_origins`"
                ),
            ),
            Self::ObjectNotFound => error_response(
                StatusCode::NOT_FOUND,
                "Object Not Found",
                json!("Not Found"),
            ),
            Self::NotFound(reason) => {
                error_response(StatusCode::NOT_FOUND, "not_found", json!(reason))
            }
            Self::BadRequest { error, reason } => {
                error_response(StatusCode::BAD_REQUEST, error, reason)
            }
            Self::BodyTooLarge {
                limit_bytes,
                exceeds_all_limits,
            } => {
                // rabbitmq: rabbit_mgmt_util:accept_body; the text is unchanged where RabbitMQ
                // would also refuse the body
                let mut reason = "Exceeded HTTP request body size limit".to_owned();
                if !exceeds_all_limits {
                    reason.push_str(&format!(" ({limit_bytes} bytes for this route)"));
                }
                let body =
                    json!({"error": "bad_request", "reason": reason, "limit_bytes": limit_bytes});
                (StatusCode::BAD_REQUEST, Json(body)).into_response()
            }
            Self::Precondition(reason) => error_response(
                StatusCode::PRECONDITION_FAILED,
                "precondition_failed",
                json!(reason),
            ),
            Self::NeedsConsent { reason, preview } => {
                let body = ConsentNeeded {
                    error: "precondition_failed".to_owned(),
                    reason,
                    preview: *preview,
                };
                (StatusCode::PRECONDITION_FAILED, Json(body)).into_response()
            }
            Self::Unavailable(reason) => error_response(
                StatusCode::SERVICE_UNAVAILABLE,
                "service_unavailable",
                json!(reason),
            ),
            Self::Internal(why) => {
                tracing::error!(why, "HTTP API request failed");
                let reason = json!("internal error; see the node's log for details");
                error_response(StatusCode::INTERNAL_SERVER_ERROR, "internal_error", reason)
            }
        }
    }
}

fn error_response(status: StatusCode, error: &str, reason: Value) -> Response {
    (
        status,
        Json(ErrorBody {
            error: error.into(),
            reason,
        }),
    )
        .into_response()
}
