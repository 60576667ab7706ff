//! A response body that keeps a value alive until its last byte has been written.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};

/// Drops `held` when the body, and every chunk that was taken from it, has been dropped.
pub(crate) fn with_guard(body: Body, held: impl Send + Sync + 'static) -> Body {
    let held = Arc::new(held);
    Body::new(GuardedBody { body, held })
}

struct GuardedBody {
    body: Body,
    held: Arc<dyn Send + Sync>,
}

/// A chunk that keeps the value alive. The server moves a chunk to its write queue long before a
/// slow client has read it.
struct GuardedChunk {
    chunk: Bytes,
    _held: Arc<dyn Send + Sync>,
}

impl AsRef<[u8]> for GuardedChunk {
    fn as_ref(&self) -> &[u8] {
        &self.chunk
    }
}

impl HttpBody for GuardedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        let _held = Arc::clone(&self.held);
        polled.map_ok(|frame| {
            frame.map_data(|chunk| Bytes::from_owner(GuardedChunk { chunk, _held }))
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
