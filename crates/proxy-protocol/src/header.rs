//! Reads one PROXY header from a stream, and not a byte more, because TLS or the listener's
//! protocol reads the stream next. This module finds the end of the header, and `ppp` parses it.
// haproxy: the PROXY protocol, versions 1 and 2, sections 2.1 and 2.2

use std::io;

use ppp::{v1, v2};
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::Endpoints;

/// The number of bytes that distinguish the versions from each other and from AMQP, TLS and HTTP.
pub(crate) const START_BYTES: usize = 5;
/// The longest header of version 1, with its line end.
const V1_BYTES_MAX: usize = 107;
/// The fixed part of a header of version 2. It ends with the length of the rest, in 16 bits.
const V2_FIXED_BYTES: usize = 16;

/// Why a connection has no usable header.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HeaderError {
    #[error(
        "the source is in `proxy_protocol.trusted_sources` but sent no PROXY header; enable the \
         protocol in the proxy, or remove the address from the list"
    )]
    Missing,
    #[error(
        "the source sent a PROXY header but is not trusted; if it is your proxy, add it to \
         `proxy_protocol.trusted_sources`"
    )]
    Untrusted,
    #[error("invalid PROXY header: {0}")]
    Invalid(String),
    #[error("socket error: {0}")]
    Socket(#[from] io::Error),
}

/// A version of the protocol.
pub(crate) enum Version {
    Text,
    Binary,
}

impl Version {
    /// Returns the version whose headers begin with these bytes.
    pub(crate) fn of(start: &[u8; START_BYTES]) -> Option<Self> {
        if v1::PROTOCOL_PREFIX.as_bytes().starts_with(start) {
            return Some(Self::Text);
        }
        v2::PROTOCOL_PREFIX
            .starts_with(start)
            .then_some(Self::Binary)
    }
}

/// Reads a header. Returns `None` if it names no TCP client, as in a proxy's own health check.
pub(crate) async fn read(
    stream: &mut (impl AsyncRead + Unpin),
) -> Result<Option<Endpoints>, HeaderError> {
    let mut start = [0; START_BYTES];
    stream.read_exact(&mut start).await?;
    let mut header = start.to_vec();
    match Version::of(&start).ok_or(HeaderError::Missing)? {
        Version::Text => {
            while !header.ends_with(b"\n") && header.len() < V1_BYTES_MAX {
                header.push(stream.read_u8().await?);
            }
            parse_text(&header)
        }
        Version::Binary => {
            header.resize(V2_FIXED_BYTES, 0);
            stream.read_exact(&mut header[START_BYTES..]).await?;
            let error = v2::Header::try_from(&header[..]).err();
            if let Some(v2::ParseError::Partial(_, rest)) = error {
                header.resize(V2_FIXED_BYTES + rest, 0);
                stream.read_exact(&mut header[V2_FIXED_BYTES..]).await?;
            }
            parse_binary(&header)
        }
    }
}

fn parse_text(header: &[u8]) -> Result<Option<Endpoints>, HeaderError> {
    let header = v1::Header::try_from(header).map_err(invalid)?;
    Ok(match header.addresses {
        v1::Addresses::Tcp4(addresses) => Some(ipv4(addresses)),
        v1::Addresses::Tcp6(addresses) => Some(ipv6(addresses)),
        v1::Addresses::Unknown => None,
    })
}

fn parse_binary(header: &[u8]) -> Result<Option<Endpoints>, HeaderError> {
    let header = v2::Header::try_from(header).map_err(invalid)?;
    if header.command == v2::Command::Local {
        return Ok(None);
    }
    Ok(match header.addresses {
        v2::Addresses::IPv4(addresses) => Some(ipv4(addresses)),
        v2::Addresses::IPv6(addresses) => Some(ipv6(addresses)),
        v2::Addresses::Unspecified | v2::Addresses::Unix(_) => None,
    })
}

fn invalid(error: impl std::error::Error) -> HeaderError {
    HeaderError::Invalid(error.to_string())
}

fn ipv4(addresses: v1::IPv4) -> Endpoints {
    Endpoints {
        peer: (addresses.source_address, addresses.source_port).into(),
        local: (addresses.destination_address, addresses.destination_port).into(),
    }
}

/// A proxy that listens on IPv6 reports its IPv4 clients with IPv4-mapped addresses.
fn ipv6(addresses: v1::IPv6) -> Endpoints {
    let source = addresses.source_address.to_canonical();
    let destination = addresses.destination_address.to_canonical();
    Endpoints {
        peer: (source, addresses.source_port).into(),
        local: (destination, addresses.destination_port).into(),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    /// 192.0.2.1:1000 to 192.0.2.2:5672, and an empty extension.
    const BINARY_BODY: &[u8] = b"\xc0\x00\x02\x01\xc0\x00\x02\x02\x03\xe8\x16\x28\x04\x00\x00";

    fn binary(command: u8, family: u8, body: &[u8]) -> Vec<u8> {
        let fixed = [command, family, 0, body.len() as u8];
        [v2::PROTOCOL_PREFIX, &fixed[..], body].concat()
    }

    #[tokio::test]
    async fn a_header_gives_the_addresses_and_leaves_what_follows() {
        let four = Some("192.0.2.1:1000 192.0.2.2:5672");
        for (header, wanted) in [
            (
                b"PROXY TCP4 192.0.2.1 192.0.2.2 1000 5672\r\n".to_vec(),
                four,
            ),
            (
                b"PROXY TCP6 ::ffff:192.0.2.1 ::ffff:192.0.2.2 1000 5672\r\n".to_vec(),
                four,
            ),
            (
                b"PROXY TCP6 2001:db8::1 ::1 1 2\r\n".to_vec(),
                Some("[2001:db8::1]:1 [::1]:2"),
            ),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (binary(0x21, 0x11, BINARY_BODY), four),
            (binary(0x20, 0x11, BINARY_BODY), None),
            (binary(0x20, 0x00, b""), None),
        ] {
            let input = [&header[..], &b"AMQP"[..]].concat();
            let mut rest = &input[..];
            let client = read(&mut rest).await.unwrap();
            let shown = client.map(|client| format!("{} {}", client.peer, client.local));
            assert_eq!((shown.as_deref(), rest), (wanted, &b"AMQP"[..]));
        }
    }

    #[tokio::test]
    async fn anything_else_is_refused() {
        let missing = read(&mut &b"AMQP\0\0\x09\x01"[..]).await;
        assert_matches!(missing, Err(HeaderError::Missing));
        let cut_off = read(&mut &b"PROXY TCP4 192.0"[..]).await;
        assert_matches!(cut_off, Err(HeaderError::Socket(_)));
        for header in [
            b"PROXY TCP4 192.0.2.1 192.0.2.2 1000 5672\n".to_vec(),
            b"PROXY TCP4 192.0.2.1 192.0.2.2 70000 5672\r\n".to_vec(),
            b"PROXY TCP4 ::1 ::1 1000 5672\r\n".to_vec(),
            format!("PROXY UNKNOWN {}\r\n", "x".repeat(200)).into_bytes(),
            binary(0x31, 0x11, BINARY_BODY),
            binary(0x21, 0x21, BINARY_BODY),
        ] {
            let refused = read(&mut &header[..]).await;
            assert!(
                matches!(refused, Err(HeaderError::Invalid(_))),
                "{header:?}"
            );
        }
    }
}
