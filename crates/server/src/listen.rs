//! Binds a listener as configured, and explains a failure to the operator.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use settings::Listen;

/// A listener that could not be opened.
#[derive(Debug, thiserror::Error)]
#[error("`{key}`: cannot listen on {address}: {why}; {next_step}")]
pub(crate) struct ListenError {
    key: &'static str,
    address: SocketAddr,
    why: String,
    next_step: String,
}

/// Binds the listener with the configuration key `key` by calling `bind`. Returns `None` if the
/// listener is off.
///
/// A listener on all interfaces uses IPv6, which also serves IPv4 clients. It falls back to IPv4 on
/// a system without IPv6.
pub(crate) fn bind<T>(
    key: &'static str,
    listen: Listen,
    bind: impl Fn(SocketAddr) -> io::Result<T>,
) -> Result<Option<T>, ListenError> {
    let (address, bound) = match listen {
        Listen::Off => return Ok(None),
        Listen::Address(address) => (address, bind(address)),
        Listen::AllInterfaces(port) => {
            let six = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port));
            match bind(six) {
                Err(error) if lacks_ipv6(&error) => {
                    let four = SocketAddr::from((Ipv4Addr::UNSPECIFIED, port));
                    (four, bind(four))
                }
                other => (six, other),
            }
        }
    };
    bound
        .map(Some)
        .map_err(|error| ListenError::new(key, address, &error))
}

/// `EAFNOSUPPORT`, for which the standard library has no `ErrorKind`.
const ADDRESS_FAMILY_NOT_SUPPORTED: i32 = rustix::io::Errno::AFNOSUPPORT.raw_os_error();

fn lacks_ipv6(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrNotAvailable
        || error.raw_os_error() == Some(ADDRESS_FAMILY_NOT_SUPPORTED)
}

impl ListenError {
    fn new(key: &'static str, address: SocketAddr, error: &io::Error) -> Self {
        let (why, next) = match error.kind() {
            io::ErrorKind::AddrInUse => (
                "the port is already in use".to_owned(),
                format!(
                    "stop the program that uses it, or choose another port with --set {key}=PORT \
                     (0 picks a free port)"
                ),
            ),
            io::ErrorKind::PermissionDenied => (
                "permission denied".to_owned(),
                format!("choose a port above 1023 with --set {key}=PORT"),
            ),
            io::ErrorKind::AddrNotAvailable => (
                "no network interface on this machine has that address".to_owned(),
                format!(
                    "use a local address, or listen on all interfaces with --set {key}={}",
                    address.port()
                ),
            ),
            _ => (error.to_string(), format!("check `{key}`")),
        };
        Self {
            key,
            address,
            why,
            next_step: next,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::net::TcpListener;

    use super::*;

    const KEY: &str = "listeners.amqp";

    fn listen(text: &str) -> Listen {
        text.parse().expect("a listen address")
    }

    #[test]
    fn off_binds_nothing() {
        let bound = bind(KEY, Listen::Off, |_| -> io::Result<()> {
            panic!("nothing to bind")
        });
        assert_matches!(bound, Ok(None));
    }

    #[test]
    fn port_zero_finds_a_free_port() {
        let bound = bind(KEY, listen("127.0.0.1:0"), TcpListener::bind).expect("a free port");
        assert_ne!(
            bound.expect("not off").local_addr().expect("bound").port(),
            0
        );
    }

    #[test]
    fn a_port_in_use_is_reported_with_a_next_step() {
        let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = taken.local_addr().expect("bound");
        let error = bind(KEY, Listen::Address(address), TcpListener::bind).expect_err("taken");
        assert_eq!(
            error.to_string(),
            format!(
                "`listeners.amqp`: cannot listen on {address}: the port is already in use; stop \
                 the program that uses it, or choose another port with --set listeners.amqp=PORT \
                 (0 picks a free port)"
            )
        );
    }

    #[test]
    fn an_address_of_another_machine_is_reported_with_a_next_step() {
        let error = bind(KEY, listen("192.0.2.1:5672"), TcpListener::bind).expect_err("not ours");
        assert_eq!(
            error.to_string(),
            "`listeners.amqp`: cannot listen on 192.0.2.1:5672: no network interface on this \
             machine has that address; use a local address, or listen on all interfaces with \
             --set listeners.amqp=5672"
        );
    }

    #[test]
    fn every_interface_falls_back_to_ipv4_where_there_is_no_ipv6() {
        let only_four = |address: SocketAddr| match address {
            SocketAddr::V6(_) => Err(io::Error::from_raw_os_error(ADDRESS_FAMILY_NOT_SUPPORTED)),
            SocketAddr::V4(four) => Ok(four),
        };
        let bound = bind(KEY, listen("5672"), only_four).expect("IPv4 is there");
        assert_eq!(bound.expect("not off").to_string(), "0.0.0.0:5672");
    }

    #[test]
    fn every_interface_does_not_hide_a_taken_port_behind_the_fallback() {
        let taken = |_| -> io::Result<()> { Err(io::ErrorKind::AddrInUse.into()) };
        let error = bind(KEY, listen("5672"), taken).expect_err("taken");
        assert!(
            error.to_string().contains("cannot listen on [::]:5672"),
            "{error}"
        );
    }
}
