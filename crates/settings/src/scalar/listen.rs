//! A listener's address: `5672`, `127.0.0.1:5673`, `[::]:5672`, `off`.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

use super::{ScalarError, is_off, serde_as_text};

/// The address that a listener binds to, or `off`.
///
/// Parsed from `PORT` or `:PORT` (all interfaces), `IP:PORT`, `[IPv6]:PORT`, `localhost:PORT` (the
/// IPv4 loopback address) or `off`. Port 0 lets the system choose a free port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Listen {
    /// No listener.
    Off,
    /// All interfaces: IPv6 and IPv4 if the system has both, otherwise IPv4 only.
    AllInterfaces(Port),
    /// One address.
    Address(SocketAddr),
}

/// A TCP port; 0 means "any free one".
pub type Port = u16;

impl Listen {
    pub(crate) const EXPECTED: &'static str = "a listen address: a port such as 5672, an address with a port such as 127.0.0.1:5672 or \
         [::1]:5672, or off";
}

impl FromStr for Listen {
    type Err = ScalarError;

    fn from_str(text: &str) -> Result<Self, ScalarError> {
        let invalid = || ScalarError::new(text, Self::EXPECTED);
        if is_off(text) {
            return Ok(Self::Off);
        }
        let port_text = text.trim_prefix(':');
        if port_text.bytes().all(|b| b.is_ascii_digit()) {
            return port(port_text)
                .map(Self::AllInterfaces)
                .map_err(|hint| invalid().hint(hint));
        }
        if let Ok(address) = text.parse::<SocketAddr>() {
            return Ok(Self::Address(address));
        }
        if let Some(port_text) = text.strip_prefix("localhost:") {
            let at = |port| Self::Address(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port));
            return port(port_text).map(at).map_err(|hint| invalid().hint(hint));
        }
        Err(match address_hint(text) {
            Some(hint) => invalid().hint(hint),
            None => invalid(),
        })
    }
}

fn port(text: &str) -> Result<Port, &'static str> {
    if text.len() > 1 && text.starts_with('0') {
        return Err("remove the leading zero from the port");
    }
    text.parse()
        .map_err(|_| "a port is a whole number from 0 to 65535")
}

fn address_hint(text: &str) -> Option<String> {
    if let Ok(ip) = text.parse::<IpAddr>() {
        let with_port = SocketAddr::new(ip, 5672);
        return Some(format!("add a port, as in {with_port}"));
    }
    let (host, port_text) = text.rsplit_once(':')?;
    if port_text.is_empty() || !port_text.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    if host == "*" {
        return Some(format!(
            "to listen on all interfaces, use only the port: {port_text}"
        ));
    }
    Some("host names are not resolved; use the interface's IP address".to_owned())
}

impl fmt::Display for Listen {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        match self {
            Self::Off => f.write_str("off"),
            Self::AllInterfaces(port) => write!(f, "{port}"),
            Self::Address(address) => write!(f, "{address}"),
        }
    }
}

serde_as_text!(Listen);
