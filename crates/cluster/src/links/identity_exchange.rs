//! The second part of the handshake: both ends send their identity, and each decides whether to
//! link. `identity` has the rules.
//!
//! ```text
//! both ways   introduction = directory id u128 · cluster id u128 (0: none) · incarnation u64
//! both ways   starts       = own start · the other end's latest known start
//!             start        = count u64 · incarnation u64
//! both ways   verdict      = 1 accepted | 2 refused | 3 duplicate node number
//! ```

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::error::LinkError;
use super::identity::{Claim, IdentityError, Introduction, NodeIdentity, UniqueId};
use super::starts::Start;
use crate::group::NodeId;

const ACCEPTED: u8 = 1;
const REFUSED: u8 = 2;
const DUPLICATE: u8 = 3;

/// This node's role in a handshake. Both variants hold the number of the dialer.
#[derive(Clone, Copy)]
pub(super) enum HandshakeRole {
    Dialer(NodeId),
    Acceptor(NodeId),
}

/// Succeeds if both ends accept the link. The acceptor gets a claim on the dialer's number, which
/// it must keep while the link is open.
pub(super) async fn exchange<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    identity: &Arc<NodeIdentity>,
    role: HandshakeRole,
    node: NodeId,
) -> Result<Option<Arc<Claim>>, LinkError> {
    write_introduction(stream, identity.introduction()).await?;
    let peer = read_introduction(stream).await?;
    let starts = exchange_starts(stream, identity.starts().report_to(node)).await?;
    let own = Arc::clone(identity);
    // The cluster first: a foreign node must not hold a member's number even for a moment.
    let admitted = tokio::task::spawn_blocking(move || own.admit_peer(peer));
    let admitted = admitted.await.map_err(io::Error::other)?;
    let decided = match (admitted, role) {
        (Err(error), _) => Err(error),
        (Ok(()), HandshakeRole::Acceptor(dialer)) => identity.claim(dialer, peer).await.map(Some),
        (Ok(()), HandshakeRole::Dialer(_)) => Ok(None),
    };
    let outcome = match decided {
        Ok(_) => ACCEPTED,
        Err(IdentityError::Duplicate(_)) => DUPLICATE,
        Err(_) => REFUSED,
    };
    let theirs = async {
        stream.write_u8(outcome).await?;
        stream.flush().await?;
        stream.read_u8().await
    };
    let theirs = theirs.await;
    // A local reason for refusing is more informative than a broken stream.
    let claim = decided?;
    let (HandshakeRole::Dialer(dialer) | HandshakeRole::Acceptor(dialer)) = role;
    match theirs? {
        ACCEPTED => {
            identity.starts().on_report(node, starts);
            Ok(claim)
        }
        DUPLICATE => Err(IdentityError::Duplicate(dialer).into()),
        _ => Err(IdentityError::Refused.into()),
    }
}

async fn exchange_starts(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    mut report: [Start; 2],
) -> io::Result<[Start; 2]> {
    let numbers = report.map(|start| [start.count, start.incarnation].map(u64::to_le_bytes));
    stream
        .write_all(numbers.as_flattened().as_flattened())
        .await?;
    stream.flush().await?;
    for start in &mut report {
        (start.count, start.incarnation) =
            (stream.read_u64_le().await?, stream.read_u64_le().await?);
    }
    Ok(report)
}

async fn write_introduction(
    stream: &mut (impl AsyncWrite + Unpin),
    own: Introduction,
) -> io::Result<()> {
    let mut bytes = Vec::from(own.directory_id.0.to_le_bytes());
    bytes.extend_from_slice(&own.cluster_id.map_or(0, |id| id.0).to_le_bytes());
    bytes.extend_from_slice(&own.incarnation.to_le_bytes());
    stream.write_all(&bytes).await?;
    stream.flush().await
}

async fn read_introduction(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Introduction> {
    let directory_id = UniqueId(stream.read_u128_le().await?);
    let cluster_id = stream.read_u128_le().await?;
    Ok(Introduction {
        directory_id,
        cluster_id: (cluster_id != 0).then_some(UniqueId(cluster_id)),
        incarnation: stream.read_u64_le().await?,
    })
}
