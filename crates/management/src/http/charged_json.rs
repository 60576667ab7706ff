//! Builds a JSON response whose memory is reserved while it grows, so that many long lists at once
//! cannot exceed the budget of the HTTP API.

use std::io::{self, Write};

use axum::Extension;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use serde::Serialize;

use crate::error::ApiError;
use crate::state::memory_budget::Reservation;

/// The reservation grows in steps of this size.
const STEP_BYTES: usize = 64 << 10;

/// Marks the refusal of a response that was given up because other requests use the memory.
#[derive(Clone, Copy)]
pub(super) struct GivenUp;

/// Responds with `value`, or with a refusal that is marked as [`GivenUp`].
pub(super) fn respond(memory: &Reservation, value: &impl Serialize) -> Response {
    let mut body = ChargedBody {
        bytes: Vec::new(),
        covered_bytes: 0,
        memory,
    };
    match serde_json::to_writer(&mut body, value) {
        Ok(()) => ([(header::CONTENT_TYPE, "application/json")], body.bytes).into_response(),
        Err(error) if error.is_io() => (Extension(GivenUp), memory.exhausted()).into_response(),
        Err(error) => {
            ApiError::Internal(format!("failed to encode a list: {error}")).into_response()
        }
    }
}

struct ChargedBody<'a> {
    bytes: Vec<u8>,
    covered_bytes: usize,
    memory: &'a Reservation,
}

impl Write for ChargedBody<'_> {
    fn write(&mut self, more: &[u8]) -> io::Result<usize> {
        let needed = self.bytes.len() + more.len();
        if needed > self.covered_bytes {
            self.covered_bytes = needed.next_multiple_of(STEP_BYTES);
            if !self.memory.try_cover(self.covered_bytes) {
                return Err(io::ErrorKind::OutOfMemory.into());
            }
        }
        self.bytes.extend_from_slice(more);
        Ok(more.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
