//! Listening TCP sockets that behave alike on every system.

use std::io;
use std::net::{SocketAddr, TcpListener};

use socket2::{Domain, Protocol, Socket, Type};

/// The length of the accept queue for listeners that have no setting for it. The system may lower
/// it.
pub const BACKLOG_DEFAULT: i32 = 4096;

/// Opens a non-blocking listening socket. Port 0 lets the system choose. `[::]` accepts IPv4
/// clients too, whatever the system's default is.
///
/// # Errors
/// The address is in use, not local, or not permitted.
pub fn listen(address: SocketAddr, backlog: i32) -> io::Result<TcpListener> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    // A restarted broker can bind its port while old connections are still closing.
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(backlog)?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr, TcpStream};

    use super::*;

    #[test]
    fn an_ipv6_socket_accepts_ipv4_clients() {
        if TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_err() {
            // This machine has no IPv6.
            return;
        }
        let mapped = SocketAddr::from((Ipv4Addr::LOCALHOST.to_ipv6_mapped(), 0));
        let listener = listen(mapped, BACKLOG_DEFAULT).expect("a dual-stack socket");
        let port = listener.local_addr().expect("an address").port();
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("an IPv4 connection");
    }
}
