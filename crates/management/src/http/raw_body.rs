//! Reads a request body when its handler asks for it, within the route's limit and the memory
//! budget.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::{FromRequestParts, Request, State};
use axum::http::Method;
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout, timeout_at};

use crate::error::{ApiError, Result};
use crate::http::charged_json::GivenUp;
use crate::http::response_guard::with_guard;
use crate::state::Api;
use crate::state::memory_budget::Reservation;

/// The limit of a login form.
pub(crate) const LOGIN_BYTES_MAX: usize = 8 << 10;
/// The limit of most routes.
pub(crate) const DEFAULT_BYTES_MAX: usize = 1 << 20;
/// The limit of a published message (16 MiB as base64), of definitions, policies and parameters,
/// and of bulk deletions.
pub(crate) const LARGE_BYTES_MAX: usize = 24 << 20;

/// A body must arrive within this time, plus one second for each [`BYTES_PER_SECOND_MIN`] so far.
const TIME_MAX: Duration = Duration::from_secs(10);
const BYTES_PER_SECOND_MIN: f64 = 64.0 * 1024.0;
/// The number of copies of a body in memory: the raw bytes, the parsed strings, and what the
/// handler builds from them.
const COPIES: usize = 3;
/// A body of unknown length reserves memory for the route's limit only once it exceeds this size.
/// Some clients send even the smallest bodies in chunks, and those must not wait for that memory.
const UNRESERVED_BYTES_MAX: usize = 16 << 10;
/// A body that no handler has read is discarded up to this size. A connection cannot be reused
/// after an unread body, and clients that send credentials only when challenged send the body
/// twice.
const DISCARDED_BYTES_MAX: u64 = 64 << 10;

/// Refuses a body for its content.
type BodyCheck = fn(&[u8]) -> Result<()>;

/// A request's body, not read yet.
#[derive(Clone)]
pub(crate) struct RequestBody {
    unread: Arc<Mutex<Option<Body>>>,
    memory: Reservation,
    request_bytes_max: usize,
    check: Option<BodyCheck>,
}

impl FromRequestParts<Api> for RequestBody {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &Api) -> Result<Self> {
        let body = parts.extensions.get().cloned();
        body.ok_or_else(|| ApiError::Internal("the route has no request body layer".into()))
    }
}

impl RequestBody {
    /// Reads the body, and reserves the memory that it takes once it is parsed as JSON.
    pub(crate) async fn read(self, bytes_max: usize) -> Result<Vec<u8>> {
        let body = self.unread.lock().take().unwrap_or_default();
        let announced = body.size_hint().exact();
        let announced = announced.map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        let too_large = || ApiError::BodyTooLarge {
            limit_bytes: bytes_max,
            exceeds_all_limits: announced.unwrap_or(bytes_max + 1) > LARGE_BYTES_MAX,
        };
        if announced.is_some_and(|bytes| bytes > bytes_max) {
            discard(body).await;
            return Err(too_large());
        }
        let mut covered_bytes = announced.unwrap_or(UNRESERVED_BYTES_MAX);
        self.memory.resize(COPIES * covered_bytes).await?;
        let mut bytes = Vec::with_capacity(announced.unwrap_or(0));
        let (mut began, mut chunks) = (Instant::now(), body.into_data_stream());
        loop {
            let earned = Duration::from_secs_f64(bytes.len() as f64 / BYTES_PER_SECOND_MIN);
            let deadline = (began + earned).min(Instant::now()) + TIME_MAX;
            let Ok(chunk) = timeout_at(deadline, chunks.next()).await else {
                return Err(ApiError::bad_request(format!(
                    "the request body arrived too slowly; the limit is {TIME_MAX:?} of delay at \
                     {BYTES_PER_SECOND_MIN} bytes per second"
                )));
            };
            let Some(chunk) = chunk else { break };
            let chunk = chunk.map_err(|error| ApiError::bad_request(error.to_string()))?;
            if bytes.len() + chunk.len() > bytes_max {
                return Err(too_large());
            }
            if bytes.len() + chunk.len() > covered_bytes {
                let waiting = Instant::now();
                covered_bytes = bytes_max;
                self.memory.resize(COPIES * covered_bytes).await?;
                began += waiting.elapsed();
            }
            bytes.extend_from_slice(&chunk);
        }
        let needed = COPIES * bytes.len() + crate::http::json::structure_bytes(&bytes);
        if needed > self.request_bytes_max {
            return Err(ApiError::bad_request(format!(
                "the request body would take about {needed} bytes of memory, and the limit is {}; \
                 split it, or raise `memory.high_watermark`",
                self.request_bytes_max
            )));
        }
        self.memory.resize(needed).await?;
        if let Some(check) = self.check {
            check(&bytes)?;
        }
        Ok(bytes)
    }

    /// Makes [`read`](Self::read) fail if `check` does.
    pub(crate) fn with_check(mut self, check: BodyCheck) -> Self {
        self.check = Some(check);
        self
    }

    /// Returns what [`read`](Self::read) has taken, so that the handler can read it too.
    pub(crate) fn put_back(&self, bytes: Vec<u8>) {
        *self.unread.lock() = Some(Body::from(bytes));
    }
}

/// Reads and discards a body. A client that is still sending would otherwise miss the response.
async fn discard(body: Body) {
    let mut chunks = body.into_data_stream();
    let all = async { while let Some(Ok(_)) = chunks.next().await {} };
    // After that, the connection is closed instead.
    let _ = timeout(TIME_MAX, all).await;
}

/// Middleware: gives a request its reservation and its [`RequestBody`], and charges the response.
pub(crate) async fn enforce_budget(
    State(api): State<Api>,
    request: Request,
    next: Next,
) -> Response {
    let (mut parts, body) = request.into_parts();
    let is_repeatable = parts.method == Method::GET;
    let memory = api.memory().reservation();
    let unread = Arc::new(Mutex::new(Some(body)));
    parts.extensions.insert(memory.clone());
    parts.extensions.insert(RequestBody {
        unread: Arc::clone(&unread),
        memory: memory.clone(),
        request_bytes_max: api.memory().request_bytes_max(),
        check: None,
    });
    let run = |parts: Parts| next.clone().run(Request::from_parts(parts, Body::empty()));
    let repetition = is_repeatable.then(|| parts.clone());
    let mut response = run(parts).await;
    // Long lists that have competed for the memory take turns instead.
    if let Some(parts) = repetition
        && response.extensions().get::<GivenUp>().is_some()
        && memory.resize(usize::MAX).await.is_ok()
    {
        response = run(parts).await;
    }
    let unread = unread.lock().take();
    // A chunked body has no known size. If it stayed unread, closing the socket would reset the
    // connection and cut the response short.
    let is_small = |body: &Body| body.size_hint().lower() <= DISCARDED_BYTES_MAX;
    if let Some(body) = unread.filter(is_small) {
        discard(body).await;
    }
    let response_bytes = response.body().size_hint().lower() as usize;
    if !memory.try_resize(response_bytes) && is_repeatable {
        return memory.exhausted().into_response();
    }
    response.map(|body| with_guard(body, memory))
}
