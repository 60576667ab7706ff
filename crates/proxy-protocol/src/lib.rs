//! The receiving side of the PROXY protocol, versions 1 and 2, by which a load balancer passes on
//! the address of its client.
//!
//! A listener calls [`TrustedProxies::client_addresses`] on each accepted socket, before TLS. The
//! socket's own address decides whether a header is expected, and the data never does. Otherwise a
//! client behind a proxy that adds no header could send one and choose its address.

mod header;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use tokio::net::TcpStream;

use crate::header::HeaderError;

/// The two ends of a TCP connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Endpoints {
    /// The client's address.
    pub peer: SocketAddr,
    /// The address that the client connected to.
    pub local: SocketAddr,
}

/// The networks whose connections begin with a PROXY header. Cheap to clone.
#[derive(Clone, Debug)]
pub struct TrustedProxies(Arc<[IpNet]>);

impl FromIterator<IpNet> for TrustedProxies {
    fn from_iter<I: IntoIterator<Item = IpNet>>(networks: I) -> Self {
        Self(networks.into_iter().collect())
    }
}

impl TrustedProxies {
    /// Returns the addresses of the client of `stream`, whose own addresses are `socket`.
    ///
    /// A trusted proxy must send a header, which is consumed. Any other source is a direct client,
    /// and must not send one. Returns `None` if the connection must be closed, and logs why.
    pub async fn client_addresses(
        &self,
        stream: &mut TcpStream,
        socket: Endpoints,
        timeout: Duration,
    ) -> Option<Endpoints> {
        let read = tokio::time::timeout(timeout, self.read_header(stream, socket.peer.ip())).await;
        let peer = socket.peer;
        match read {
            Ok(Ok(client)) => return Some(client.unwrap_or(socket)),
            // The TCP health check of a load balancer connects and closes.
            Ok(Err(error @ HeaderError::Socket(_))) => {
                tracing::debug!(%peer, %error, "connection ended before its PROXY header");
            }
            Ok(Err(error)) => tracing::warn!(%peer, %error, "connection refused"),
            Err(_) => tracing::info!(%peer, "timed out waiting for a PROXY header or a request"),
        }
        None
    }

    async fn read_header(
        &self,
        stream: &mut TcpStream,
        source: IpAddr,
    ) -> Result<Option<Endpoints>, HeaderError> {
        if self.contains(source) {
            return header::read(stream).await;
        }
        // The listener's protocol would refuse the header too, but could not explain why.
        let mut start = [0; header::START_BYTES];
        stream.peek(&mut start).await?;
        match header::Version::of(&start) {
            Some(_) => Err(HeaderError::Untrusted),
            None => Ok(None),
        }
    }

    fn contains(&self, address: IpAddr) -> bool {
        // An IPv6 listener reports an IPv4 peer with an IPv4-mapped address.
        let address = address.to_canonical();
        self.0.iter().any(|network| network.contains(&address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_trusted_by_its_network_also_on_an_ipv6_listener() {
        let networks =
            ["10.1.0.0/16", "2001:db8::1/128"].map(|text| text.parse::<IpNet>().unwrap());
        let proxies = TrustedProxies::from_iter(networks);
        for (address, is_trusted) in [
            ("10.1.255.3", true),
            ("::ffff:10.1.0.1", true),
            ("2001:db8::1", true),
            ("10.2.0.1", false),
            ("2001:db8::2", false),
            ("127.0.0.1", false),
        ] {
            let found = proxies.contains(address.parse().unwrap());
            assert_eq!(found, is_trusted, "{address}");
        }
    }
}
