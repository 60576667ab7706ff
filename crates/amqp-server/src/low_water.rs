//! Sets a socket's receive low-water mark, so that the reader is not woken for every few bytes and
//! can read them together later.
//!
//! Neither the standard library nor `socket2` exposes `SO_RCVLOWAT`, so this calls `setsockopt`
//! directly.

use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;

use tokio::net::tcp::OwnedWriteHalf;

/// The low-water mark during a read delay. This much input wakes the reader anyway.
pub(crate) const READ_DELAY_LOW_WATER_BYTES: usize = 64 << 10;

/// A guard that keeps a socket's low-water mark raised until it is dropped.
pub(crate) struct LowWaterGuard(Arc<OwnedWriteHalf>);

impl LowWaterGuard {
    pub(crate) fn raised(socket: Arc<OwnedWriteHalf>, bytes: usize) -> Self {
        let bytes = libc::c_int::try_from(bytes).unwrap_or(1);
        set(socket.as_ref().as_ref().as_raw_fd(), bytes);
        Self(socket)
    }

    /// Returns whether the socket has any unread bytes, even fewer than the mark.
    pub(crate) fn has_unread(&self) -> bool {
        let socket = socket2::SockRef::from(self.0.as_ref().as_ref());
        socket.peek(&mut [std::mem::MaybeUninit::uninit()]).is_ok()
    }
}

/// Restores the default mark. The kernel then checks at once whether the socket is readable.
impl Drop for LowWaterGuard {
    fn drop(&mut self) {
        set(self.0.as_ref().as_ref().as_raw_fd(), 1);
    }
}

/// Sets `SO_RCVLOWAT`. A failure is ignored, because it only means that the reader is woken more
/// often.
#[allow(
    unsafe_code,
    reason = "the system reads a number that is ours, and the socket is open"
)]
fn set(socket: RawFd, bytes: libc::c_int) {
    // SAFETY: the pointer and the length describe `bytes`, which outlives the call.
    unsafe {
        libc::setsockopt(
            socket,
            libc::SOL_SOCKET,
            libc::SO_RCVLOWAT,
            (&raw const bytes).cast(),
            size_of_val(&bytes) as libc::socklen_t,
        );
    }
}
