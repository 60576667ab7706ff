//! A socket that is not to wake anybody for every few bytes: whoever rests reads what has gathered afterwards.
//!
//! The system's own low-water mark, for which neither the standard library nor `socket2` has a word.

use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;

use tokio::net::tcp::OwnedWriteHalf;

/// Enough to wake a reader that rests.
pub(crate) const MUCH_BYTES: usize = 64 << 10;

/// While this lives, its reader is woken for much only.
pub(crate) struct LowWater(Arc<OwnedWriteHalf>);

impl LowWater {
    pub(crate) fn raised(socket: Arc<OwnedWriteHalf>, bytes: usize) -> Self {
        let bytes = libc::c_int::try_from(bytes).unwrap_or(1);
        set(socket.as_ref().as_ref().as_raw_fd(), bytes);
        Self(socket)
    }

    /// Whether anything waits to be read, however little.
    pub(crate) fn has_unread(&self) -> bool {
        let socket = socket2::SockRef::from(self.0.as_ref().as_ref());
        socket.peek(&mut [std::mem::MaybeUninit::uninit()]).is_ok()
    }
}

/// The system looks at once whether there is something to read.
impl Drop for LowWater {
    fn drop(&mut self) {
        set(self.0.as_ref().as_ref().as_raw_fd(), 1);
    }
}

/// A system that refuses wakes the reader more often, and nothing else happens.
#[allow(
    unsafe_code,
    reason = "the system reads a number that is ours, and the socket is open"
)]
fn set(socket: RawFd, bytes: libc::c_int) {
    // SAFETY: the pointer and the length are those of a number that lives as long as the call.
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
