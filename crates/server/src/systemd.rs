//! Sends state notifications to systemd (`Type=notify`). Does nothing if `NOTIFY_SOCKET` is not
//! set.

use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

const SOCKET: &str = "NOTIFY_SOCKET";

/// Reports that the broker is serving clients.
pub(crate) fn ready() {
    notify("READY=1\n");
}

/// Reports that a reload has begun.
pub(crate) fn reloading() {
    let micros = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    let micros = micros.tv_sec * 1_000_000 + micros.tv_nsec / 1_000;
    notify(&format!("RELOADING=1\nMONOTONIC_USEC={micros}\n"));
}

/// Reports that the shutdown has begun.
pub(crate) fn stopping() {
    notify("STOPPING=1\n");
}

fn notify(message: &str) {
    let Some(name) = std::env::var_os(SOCKET) else {
        return;
    };
    // sd_notify(3): a name that begins with @ is abstract
    let address = match name.as_bytes() {
        [b'@', name @ ..] => platform::abstract_socket_address(name),
        _ => SocketAddr::from_pathname(&name),
    };
    let sent = address
        .and_then(|address| UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address));
    if let Err(error) = sent {
        tracing::warn!(%error, "failed to notify the service manager of the broker's state");
    }
}
