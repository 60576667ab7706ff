//! The link handshake: both ends prove that they know the cluster secret, and agree on a protocol
//! version.
//!
//! ```text
//! acceptor → dialer   hello  = "SLMQ" · version min u16 · max u16 · node u64 · nonce 32
//! dialer → acceptor   answer = "SLMQ" · version u16 · node u64 · nonce 32 · proof 32
//! acceptor → dialer   accept = proof 32
//! proof = HMAC-SHA256(secret, role · acceptor's nonce · dialer's nonce · both nodes · version)
//! ```
//!
//! While the secret is being changed, a node has two. The acceptor answers with the one that the
//! dialer has used, and a dialer that is refused tries the other. Nothing else depends on the secret.
//!
//! `identity_exchange` continues the handshake.

use std::fmt;
use std::io;

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::error::LinkError;
use crate::group::NodeId;

const MAGIC: [u8; 4] = *b"SLMQ";
/// The protocol versions that this release supports. For rolling upgrades, each release must
/// support the newest version of the previous one: `max` is raised first, and `min` a release
/// later.
pub(super) const VERSIONS: Versions = Versions { min: 16, max: 17 };

/// A range of protocol versions. Two nodes use the newest one that both support.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Versions {
    pub(super) min: u16,
    pub(super) max: u16,
}

impl Versions {
    fn newest_with(self, other: Self) -> Option<u16> {
        let newest = self.max.min(other.max);
        (newest >= self.min.max(other.min)).then_some(newest)
    }

    fn contains(self, version: u16) -> bool {
        (self.min..=self.max).contains(&version)
    }
}

/// What the dialer learns from a handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Agreement {
    pub(super) version: u16,
    /// Whether the acceptor also supports a version that is too old for the dialer.
    pub(super) accepts_older_releases: bool,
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
pub(super) async fn dial<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    me: NodeId,
    to: NodeId,
    secret: &Secret,
    versions: Versions,
) -> Result<Agreement, LinkError> {
    magic(stream).await?;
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
    if max < versions.min {
        return Err(LinkError::OldRelease { version: max });
    }
    let version = versions
        .newest_with(Versions { min, max })
        .ok_or(LinkError::Version { min, max })?;
    let transcript = Transcript {
        version,
        acceptor,
        dialer: me,
        acceptor_nonce,
        dialer_nonce: rand::random(),
    };
    let mut reply = Vec::from(MAGIC);
    reply.extend_from_slice(&version.to_le_bytes());
    reply.extend_from_slice(&me.0.to_le_bytes());
    reply.extend_from_slice(&transcript.dialer_nonce);
    reply.extend_from_slice(&transcript.proof(secret, DIALER)?);
    stream.write_all(&reply).await?;
    stream.flush().await?;
    let mut proof = [0; PROOF_BYTES];
    stream.read_exact(&mut proof).await.map_err(|error| {
        // The acceptor also closes the connection if the proof is wrong.
        if is_closed(&error) {
            LinkError::Closed
        } else {
            error.into()
        }
    })?;
    transcript.check(secret, ACCEPTOR, &proof)?;
    Ok(Agreement {
        version,
        accepts_older_releases: min < versions.min,
    })
}

/// Runs the handshake as the acceptor. Returns the dialer's id, and the version.
pub(super) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    me: NodeId,
    secret: &Secret,
    versions: Versions,
) -> Result<(NodeId, u16), LinkError> {
    let acceptor_nonce: Nonce = rand::random();
    let mut hello = Vec::from(MAGIC);
    hello.extend_from_slice(&versions.min.to_le_bytes());
    hello.extend_from_slice(&versions.max.to_le_bytes());
    hello.extend_from_slice(&me.0.to_le_bytes());
    hello.extend_from_slice(&acceptor_nonce);
    stream.write_all(&hello).await?;
    stream.flush().await?;
    magic(stream).await.map_err(|error| match error {
        LinkError::Io(error) if is_closed(&error) => LinkError::Unanswered,
        error => error,
    })?;
    let version = stream.read_u16_le().await?;
    if !versions.contains(version) {
        return Err(LinkError::Version {
            min: version,
            max: version,
        });
    }
    let dialer = NodeId(stream.read_u64_le().await?);
    let mut transcript = Transcript {
        version,
        acceptor: me,
        dialer,
        acceptor_nonce,
        dialer_nonce: [0; NONCE_BYTES],
    };
    stream.read_exact(&mut transcript.dialer_nonce).await?;
    let mut proof = [0; PROOF_BYTES];
    stream.read_exact(&mut proof).await?;
    let secret = std::iter::once(secret)
        .chain(secret.previous())
        .find(|own| transcript.check(own, DIALER, &proof).is_ok())
        .ok_or(LinkError::Secret)?;
    stream
        .write_all(&transcript.proof(secret, ACCEPTOR)?)
        .await?;
    stream.flush().await?;
    Ok((dialer, version))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    async fn meet(
        dialer: &str,
        acceptor: &str,
        to: u64,
    ) -> (Result<Agreement, LinkError>, Result<NodeId, LinkError>) {
        meet_in(dialer, VERSIONS, acceptor, VERSIONS, to).await
    }

    async fn meet_in(
        dialer: &str,
        dialed_in: Versions,
        acceptor: &str,
        accepted_in: Versions,
        to: u64,
    ) -> (Result<Agreement, LinkError>, Result<NodeId, LinkError>) {
        let (mut a, b) = tokio::io::duplex(1024);
        let (dialer, acceptor) = (Secret::new(dialer), Secret::new(acceptor));
        let accepting = async move {
            let mut b = b;
            Ok(accept(&mut b, NodeId(2), &acceptor, accepted_in).await?.0)
        };
        // Each future owns its stream, so that the stream closes when that side finishes.
        let dialing = async move { dial(&mut a, NodeId(1), NodeId(to), &dialer, dialed_in).await };
        tokio::join!(dialing, accepting)
    }

    #[tokio::test]
    async fn handshake_succeeds_with_the_same_secret() {
        let (dialed, accepted) = meet("s", "s", 2).await;
        assert_eq!(dialed.unwrap().version, VERSIONS.max);
        assert_eq!(accepted.unwrap(), NodeId(1));
    }

    #[tokio::test]
    async fn handshake_chooses_the_newest_common_version() {
        let (before, after) = (Versions { min: 1, max: 1 }, Versions { min: 1, max: 2 });
        for (dialer, acceptor) in [(before, after), (after, before)] {
            let (dialed, accepted) = meet_in("s", dialer, "s", acceptor, 2).await;
            assert_eq!(dialed.unwrap().version, 1);
            assert_eq!(accepted.unwrap(), NodeId(1));
        }
    }

    #[tokio::test]
    async fn handshake_reports_incompatible_versions() {
        let (old, new) = (Versions { min: 1, max: 1 }, Versions { min: 2, max: 3 });
        let (dialed, _) = meet_in("s", old, "s", new, 2).await;
        assert!(
            matches!(dialed, Err(LinkError::Version { min: 2, max: 3 })),
            "{dialed:?}"
        );
    }

    #[tokio::test]
    async fn the_previous_release_links_with_its_newest_version() {
        let previous = Versions { min: 15, max: 16 };
        for (dialer, acceptor) in [(previous, VERSIONS), (VERSIONS, previous)] {
            let (dialed, accepted) = meet_in("s", dialer, "s", acceptor, 2).await;
            let expected = Agreement {
                version: 16,
                accepts_older_releases: acceptor == previous,
            };
            assert_eq!(dialed.unwrap(), expected);
            assert_eq!(accepted.unwrap(), NodeId(1));
        }
    }

    #[tokio::test]
    async fn older_releases_are_refused_with_their_upgrade_path() {
        for (max, release) in [
            (9, "runs release 0.1.0"),
            (14, "runs release 0.2.0"),
            (15, "runs release 0.3.0"),
        ] {
            let old = Versions { min: 1, max };
            let (dialed, _) = meet_in("s", VERSIONS, "s", old, 2).await;
            let why = dialed.unwrap_err().to_string();
            assert!(why.contains(release) && why.contains("to 0.4.0"), "{why}");
            let (_, accepted) = meet_in("s", old, "s", VERSIONS, 2).await;
            assert_matches!(accepted, Err(LinkError::Unanswered));
        }
    }

    #[tokio::test]
    async fn a_node_with_another_secret_is_refused_on_both_sides() {
        let (dialed, accepted) = meet("s", "t", 2).await;
        assert!(matches!(dialed, Err(LinkError::Closed)), "{dialed:?}");
        assert!(matches!(accepted, Err(LinkError::Secret)), "{accepted:?}");
    }

    #[tokio::test]
    async fn aborted_handshake_is_not_reported_as_a_wrong_secret() {
        let (mut dialer, mut acceptor) = tokio::io::duplex(1024);
        let stopping = async move {
            let versions = [VERSIONS.min, VERSIONS.max].map(u16::to_le_bytes).concat();
            let hello = [
                &MAGIC[..],
                &versions[..],
                &2u64.to_le_bytes(),
                &[0; NONCE_BYTES],
            ];
            acceptor.write_all(&hello.concat()).await.unwrap();
            acceptor.read_u8().await.unwrap();
        };
        let secret = Secret::new("s");
        let dialing = dial(&mut dialer, NodeId(1), NodeId(2), &secret, VERSIONS);
        let (dialed, ()) = tokio::join!(dialing, stopping);
        let why = dialed.unwrap_err().to_string();
        assert!(why.starts_with("the other node closed"), "{why}");
    }

    #[tokio::test]
    async fn a_node_that_is_not_the_expected_one_is_refused() {
        let (dialed, _) = meet("s", "s", 3).await;
        assert_matches!(dialed, Err(LinkError::WrongNode { .. }));
    }

    #[test]
    fn secret_is_hidden_in_debug_output() {
        assert!(!format!("{:?}", Secret::new("geheim")).contains("geheim"));
    }
}
