//! The link handshake: both ends agree on a protocol version, start TLS, and prove that they know the
//! cluster secret.
//!
//! ```text
//! acceptor → dialer   hello  = "SLMQ" · version min u16 · max u16 · node u64 · nonce 32
//! dialer → acceptor   answer = "SLMQ" · version u16 · node u64 · nonce 32
//! both ways           a TLS 1.3 handshake without certificates, which encrypts all that follows
//! dialer → acceptor   proof 32
//! acceptor → dialer   proof 32
//! proof = HMAC-SHA256(secret, role · both nonces · both nodes · version · TLS session binding)
//! ```
//!
//! There is no TLS handshake, and no binding, if the [`Network`](super::Network) has encrypted the
//! stream already.
//!
//! While the secret is being changed, a node has two. The acceptor answers with the one that the
//! dialer has used, and a dialer that is refused tries the other. Nothing else depends on the secret.
//!
//! `identity_exchange` continues the handshake.

use std::fmt;
use std::io;

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use tls::SessionBinding;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};

use super::error::LinkError;
use super::security::LinkStream;
use crate::group::NodeId;

const MAGIC: [u8; 4] = *b"SLMQ";
/// The protocol versions that this release supports. For rolling upgrades, each release must
/// support the newest version of the previous one: `max` is raised first, and `min` a release
/// later.
pub(super) const VERSIONS: Versions = Versions { min: 18, max: 19 };

/// A range of protocol versions. Two nodes use the newest one that both support.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Versions {
    pub(super) min: u16,
    pub(super) max: u16,
}

impl Versions {
    /// Returns the newest version in both ranges.
    fn agree_with(self, other: Self) -> Result<u16, LinkError> {
        let Self { min, max } = other;
        if max < self.min {
            Err(LinkError::OlderRelease { version: max })
        } else if min > self.max {
            Err(LinkError::NewerRelease { version: min })
        } else {
            Ok(self.max.min(max))
        }
    }
}

/// What this node brings to a handshake.
#[derive(Debug, Clone, Copy)]
pub(super) struct Offer<'a> {
    pub(super) me: NodeId,
    pub(super) secret: &'a Secret,
    pub(super) versions: Versions,
    /// Whether the network has encrypted the stream.
    pub(super) is_encrypted: bool,
}

impl Offer<'_> {
    /// Returns whether a link has a TLS session of its own, from end to end.
    pub(super) fn starts_tls(&self) -> bool {
        !self.is_encrypted
    }
}

/// The result of a handshake.
pub(super) struct Agreement {
    pub(super) stream: Box<dyn LinkStream>,
    /// The node at the other end.
    pub(super) node: NodeId,
    pub(super) version: u16,
}

const NONCE_BYTES: usize = 32;
const PROOF_BYTES: usize = 32;

/// The secret that the nodes of a cluster share.
#[derive(Clone)]
pub struct Secret {
    key: Vec<u8>,
    previous: Option<Box<Secret>>,
}

impl Secret {
    /// Creates a secret from any bytes. Longer is safer.
    pub fn new(secret: impl Into<Vec<u8>>) -> Self {
        Self {
            key: secret.into(),
            previous: None,
        }
    }

    /// Adds the secret that other nodes may still have. An empty one stands for none.
    pub fn with_previous(mut self, previous: &str) -> Self {
        self.previous = (!previous.is_empty()).then(|| Box::new(Self::new(previous)));
        self
    }

    pub(super) fn previous(&self) -> Option<&Self> {
        self.previous.as_deref()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

type Nonce = [u8; NONCE_BYTES];

/// The values that both ends have exchanged, which the proofs cover.
struct Transcript {
    version: u16,
    acceptor: NodeId,
    dialer: NodeId,
    acceptor_nonce: Nonce,
    dialer_nonce: Nonce,
    binding: Option<SessionBinding>,
}

impl Transcript {
    fn mac(&self, secret: &Secret, role: u8) -> Result<Hmac<Sha256>, LinkError> {
        let mut mac = Hmac::<Sha256>::new_from_slice(&secret.key).map_err(|_| LinkError::Secret)?;
        mac.update(&[role]);
        mac.update(&self.acceptor_nonce);
        mac.update(&self.dialer_nonce);
        mac.update(&self.acceptor.0.to_le_bytes());
        mac.update(&self.dialer.0.to_le_bytes());
        mac.update(&self.version.to_le_bytes());
        mac.update(self.binding.as_slice().as_flattened());
        Ok(mac)
    }

    fn proof(&self, secret: &Secret, role: u8) -> Result<[u8; PROOF_BYTES], LinkError> {
        Ok(self.mac(secret, role)?.finalize().into_bytes().into())
    }

    /// Verifies a proof in constant time.
    fn check(&self, secret: &Secret, role: u8, proof: &[u8]) -> Result<(), LinkError> {
        let mac = self.mac(secret, role)?;
        mac.verify_slice(proof).map_err(|_| LinkError::Secret)
    }
}

const DIALER: u8 = 1;
const ACCEPTOR: u8 = 2;

async fn magic(stream: &mut (impl AsyncRead + Unpin)) -> Result<(), LinkError> {
    let mut magic = [0; 4];
    stream.read_exact(&mut magic).await?;
    if magic == MAGIC {
        Ok(())
    } else {
        Err(LinkError::NotANode)
    }
}

/// Returns whether the other end has closed the connection. It is reset if data was left unread.
fn is_closed(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset
    )
}

/// Runs the handshake as the dialer of node `to`.
pub(super) async fn dial(
    mut stream: Box<dyn LinkStream>,
    offer: Offer<'_>,
    to: NodeId,
) -> Result<Agreement, LinkError> {
    magic(&mut stream).await?;
    let (min, max) = (stream.read_u16_le().await?, stream.read_u16_le().await?);
    let acceptor = NodeId(stream.read_u64_le().await?);
    // Read the whole hello before refusing it, so that the acceptor sees no connection reset.
    let mut acceptor_nonce: Nonce = [0; NONCE_BYTES];
    stream.read_exact(&mut acceptor_nonce).await?;
    if acceptor != to {
        return Err(LinkError::WrongNode {
            expected: to,
            found: acceptor,
        });
    }
    let transcript = Transcript {
        version: offer.versions.agree_with(Versions { min, max })?,
        acceptor,
        dialer: offer.me,
        acceptor_nonce,
        dialer_nonce: rand::random(),
        binding: None,
    };
    match answer(stream, offer, transcript).await {
        // The acceptor also closes the connection if the proof is wrong.
        Err(LinkError::Io(error)) if is_closed(&error) => Err(LinkError::Closed),
        result => result,
    }
}

/// Runs the dialer's part of the handshake after the hello.
async fn answer(
    mut stream: Box<dyn LinkStream>,
    offer: Offer<'_>,
    mut transcript: Transcript,
) -> Result<Agreement, LinkError> {
    let version = transcript.version;
    let mut unsent = Vec::from(MAGIC);
    unsent.extend_from_slice(&version.to_le_bytes());
    unsent.extend_from_slice(&offer.me.0.to_le_bytes());
    unsent.extend_from_slice(&transcript.dialer_nonce);
    if offer.starts_tls() {
        stream.write_all(&std::mem::take(&mut unsent)).await?;
        let (encrypted, binding) = tls::connect_anonymous(stream).await?;
        (stream, transcript.binding) = (Box::new(encrypted), Some(binding));
    }
    unsent.extend_from_slice(&transcript.proof(offer.secret, DIALER)?);
    stream.write_all(&unsent).await?;
    stream.flush().await?;
    let mut proof = [0; PROOF_BYTES];
    stream.read_exact(&mut proof).await?;
    transcript.check(offer.secret, ACCEPTOR, &proof)?;
    Ok(Agreement {
        stream,
        node: transcript.acceptor,
        version,
    })
}

/// Runs the handshake as the acceptor.
pub(super) async fn accept(
    mut stream: Box<dyn LinkStream>,
    offer: Offer<'_>,
) -> Result<Agreement, LinkError> {
    let Offer { me, versions, .. } = offer;
    let acceptor_nonce: Nonce = rand::random();
    let mut hello = Vec::from(MAGIC);
    hello.extend_from_slice(&versions.min.to_le_bytes());
    hello.extend_from_slice(&versions.max.to_le_bytes());
    hello.extend_from_slice(&me.0.to_le_bytes());
    hello.extend_from_slice(&acceptor_nonce);
    stream.write_all(&hello).await?;
    stream.flush().await?;
    magic(&mut stream).await.map_err(|error| match error {
        LinkError::Io(error) if is_closed(&error) => LinkError::Unanswered,
        error => error,
    })?;
    let chosen = stream.read_u16_le().await?;
    let version = versions.agree_with(Versions {
        min: chosen,
        max: chosen,
    })?;
    let mut transcript = Transcript {
        version,
        acceptor: me,
        dialer: NodeId(stream.read_u64_le().await?),
        acceptor_nonce,
        dialer_nonce: [0; NONCE_BYTES],
        binding: None,
    };
    stream.read_exact(&mut transcript.dialer_nonce).await?;
    if offer.starts_tls() {
        let (encrypted, binding) = tls::accept_anonymous(stream).await?;
        (stream, transcript.binding) = (Box::new(encrypted), Some(binding));
    }
    let mut proof = [0; PROOF_BYTES];
    stream.read_exact(&mut proof).await?;
    let secret = std::iter::once(offer.secret)
        .chain(offer.secret.previous())
        .find(|own| transcript.check(own, DIALER, &proof).is_ok())
        .ok_or(LinkError::Secret)?;
    stream
        .write_all(&transcript.proof(secret, ACCEPTOR)?)
        .await?;
    stream.flush().await?;
    Ok(Agreement {
        stream,
        node: transcript.dialer,
        version,
    })
}

#[cfg(test)]
mod tests;
