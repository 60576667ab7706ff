//! Compresses responses with gzip for clients that accept it.
//!
//! A response is compressed as a whole, on a blocking thread and within the request's memory
//! reservation. Streams are not compressed, because that would delay their events.

use std::io::{Cursor, Write};

use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use flate2::Compression;
use flate2::write::GzEncoder;
use tokio::sync::Semaphore;

use crate::error::{ApiError, Result};
use crate::state::Api;
use crate::state::memory_budget::Reservation;

/// A smaller response fits into one packet as it is.
const BYTES_MIN: usize = 1024;

/// Bounds the threads that compress, and the few hundred KiB that each encoder takes.
static ENCODERS: Semaphore = Semaphore::const_new(4);

/// Marks a response that can contain credentials next to text that an attacker can choose. Its
/// compressed size would reveal how much of the two is equal (the BREACH attack).
#[derive(Clone, Copy)]
struct ContainsSecrets;

/// Middleware for routes whose responses can contain credentials: prevents their compression.
pub(crate) async fn mark_secret(mut response: Response) -> Response {
    response.extensions_mut().insert(ContainsSecrets);
    response
}

/// Middleware: compresses the response if the client accepts that and the memory is available.
pub(crate) async fn compress_response(
    State(api): State<Api>,
    memory: Reservation,
    request: Request,
    next: Next,
) -> Response {
    let is_wanted = prefers_gzip(request.headers());
    let mut response = next.run(request).await;
    response
        .headers_mut()
        .entry(header::VARY)
        .or_insert(HeaderValue::from_static("accept-encoding"));
    let Some(bytes) = compressible_bytes(&response).filter(|_| is_wanted) else {
        return response;
    };
    // The original, and a buffer of the same size for the result.
    let needed = 2 * bytes;
    if needed > api.memory().request_bytes_max() || !memory.try_resize(needed) {
        return response;
    }
    compress(response, memory).await.into_response()
}

/// Returns the size of the body, unless it is a stream, is too small or can contain secrets.
fn compressible_bytes(response: &Response) -> Option<usize> {
    let bytes = usize::try_from(response.body().size_hint().exact()?).ok()?;
    let holds_secrets = response.extensions().get::<ContainsSecrets>().is_some();
    (bytes >= BYTES_MIN && !holds_secrets).then_some(bytes)
}

async fn compress(response: Response, memory: Reservation) -> Result<Response> {
    let failed = |why: String| ApiError::Internal(format!("failed to compress a response: {why}"));
    let (mut head, body) = response.into_parts();
    let plain = axum::body::to_bytes(body, usize::MAX).await;
    let plain = plain.map_err(|error| failed(error.to_string()))?;
    let permit = ENCODERS.acquire().await;
    let work = tokio::task::spawn_blocking(move || {
        // Compression continues if the client disconnects, so the permit and the reservation are
        // held until it ends.
        let _held = (permit, memory);
        (gzip(&plain), plain)
    });
    let body = match work.await.map_err(|error| failed(error.to_string()))? {
        (Some(smaller), _) => {
            let gzip = HeaderValue::from_static("gzip");
            head.headers.insert(header::CONTENT_ENCODING, gzip);
            head.headers.remove(header::CONTENT_LENGTH);
            Body::from(smaller)
        }
        (None, plain) => Body::from(plain),
    };
    Ok(Response::from_parts(head, body))
}

/// Returns `None` if the result would be larger than the input.
fn gzip(plain: &[u8]) -> Option<Vec<u8>> {
    let mut buffer = vec![0_u8; plain.len()];
    let bytes = {
        let mut encoder = GzEncoder::new(Cursor::new(buffer.as_mut_slice()), Compression::fast());
        encoder.write_all(plain).ok()?;
        encoder.finish().ok()?.position()
    };
    buffer.truncate(bytes as usize);
    buffer.shrink_to_fit();
    Some(buffer)
}

/// Whether `Accept-Encoding` allows gzip and does not rank the unencoded form above it.
// rfc 9110, section 12.5.3
fn prefers_gzip(headers: &HeaderMap) -> bool {
    let (mut gzip, mut identity, mut others) = (None, None, None);
    let lines = headers.get_all(header::ACCEPT_ENCODING).iter();
    let lines = lines.filter_map(|line| line.to_str().ok());
    for item in lines.flat_map(|line| line.split(',')) {
        let item = item.to_ascii_lowercase();
        let (coding, weight) = match item.split_once(';') {
            Some((coding, parameter)) => (coding, weight_of(parameter).unwrap_or(0.0)),
            None => (item.as_str(), 1.0),
        };
        match coding.trim() {
            "gzip" | "x-gzip" => gzip = Some(weight),
            "identity" => identity = Some(weight),
            "*" => others = Some(weight),
            _ => {}
        }
    }
    let gzip = gzip.or(others).unwrap_or(0.0);
    gzip > 0.0 && gzip >= identity.or(others).unwrap_or(0.0)
}

/// Parses `q=0.5`.
fn weight_of(parameter: &str) -> Option<f32> {
    let weight: f32 = parameter.trim().strip_prefix("q=")?.parse().ok()?;
    (0.0..=1.0).contains(&weight).then_some(weight)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gzip_is_chosen_by_the_weights_of_the_request() {
        let cases: [(&[&str], bool); 14] = [
            (&[], false),
            (&[""], false),
            (&["gzip"], true),
            (&["deflate, GZip ; Q=0.5, br"], true),
            (&["br", "x-gzip"], true),
            (&["*"], true),
            (&["gzip;q=1.0,deflate;q=0.6,identity;q=0.3"], true),
            (&["gzip;q=0.1, *;q=0"], true),
            (&["br, zstd"], false),
            (&["gzip;q=0"], false),
            (&["*, gzip;q=0.000"], false),
            (&["gzip;q=0.5, identity"], false),
            (&["gzip;q=nan"], false),
            (&["gzip;q="], false),
        ];
        for (lines, expected) in cases {
            let mut headers = HeaderMap::new();
            for line in lines {
                headers.append(header::ACCEPT_ENCODING, HeaderValue::from_static(line));
            }
            assert_eq!(prefers_gzip(&headers), expected, "{lines:?}");
        }
    }

    #[test]
    fn a_stream_is_not_compressed() {
        let chunk = vec![0_u8; BYTES_MIN];
        let whole = Response::new(Body::from(chunk.clone()));
        assert_eq!(compressible_bytes(&whole), Some(BYTES_MIN));
        let chunks = futures::stream::iter([Ok::<_, std::io::Error>(chunk)]);
        let stream = Response::new(Body::from_stream(chunks));
        assert_eq!(compressible_bytes(&stream), None);
    }

    #[test]
    fn input_that_does_not_shrink_stays_as_it_is() {
        let distinct: Vec<u8> = (0..=u8::MAX).collect();
        assert_eq!(gzip(&distinct), None);
    }
}
