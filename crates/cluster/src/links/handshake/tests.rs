//! Tests of the handshake over streams in memory.

use std::assert_matches;

use tokio::io::{DuplexStream, copy_bidirectional, duplex};

use super::*;

const RELEASE_0_5_0: Versions = Versions { min: 16, max: 17 };
const RELEASE_0_6_0: Versions = Versions { min: 17, max: 18 };
const UPGRADED: Versions = Versions { min: 19, max: 19 };
const HELLO_BYTES: usize = 48;
const ANSWER_BYTES: usize = 46;
const TEXT: &[u8] = b"a text between two nodes";

/// The other node and the version, or why there is no link.
type Outcome = Result<(u64, u16), LinkError>;

fn offer(me: u64, secret: &Secret, versions: Versions) -> Offer<'_> {
    Offer {
        me: NodeId(me),
        secret,
        versions,
        is_encrypted: false,
    }
}

/// Runs both ends with `network` between them, and sends `TEXT` if they link. Returns the outcomes of
/// the dialer and of the acceptor.
async fn meet_through(
    dialer: Offer<'_>,
    acceptor: Offer<'_>,
    network: impl AsyncFnOnce(DuplexStream, DuplexStream),
) -> (Outcome, Outcome) {
    let ((dialed, near), (far, accepted)) = (duplex(1 << 16), duplex(1 << 16));
    let dialing = async {
        let mut link = dial(Box::new(dialed), dialer, NodeId(2)).await?;
        link.stream.write_all(TEXT).await?;
        link.stream.flush().await?;
        Ok((link.node.0, link.version))
    };
    let accepting = async {
        let mut link = accept(Box::new(accepted), acceptor).await?;
        let mut text = [0; TEXT.len()];
        link.stream.read_exact(&mut text).await?;
        assert_eq!(text, TEXT);
        Ok((link.node.0, link.version))
    };
    let (dialed, accepted, ()) = tokio::join!(dialing, accepting, network(near, far));
    (dialed, accepted)
}

/// Also returns whether `TEXT` could be read on the network.
async fn meet(dialer: Offer<'_>, acceptor: Offer<'_>) -> (Outcome, Outcome, bool) {
    let mut sent = Vec::new();
    let recording = async |mut near: DuplexStream, mut far: DuplexStream| {
        let (mut out, mut back) = ([0; 4096], [0; 4096]);
        loop {
            tokio::select! {
                Ok(count) = near.read(&mut out) => {
                    sent.extend_from_slice(&out[..count]);
                    if count == 0 || far.write_all(&out[..count]).await.is_err() { return }
                }
                Ok(count) = far.read(&mut back) => {
                    if count == 0 || near.write_all(&back[..count]).await.is_err() { return }
                }
            }
        }
    };
    let (dialed, accepted) = meet_through(dialer, acceptor, recording).await;
    let is_readable = sent.windows(TEXT.len()).any(|window| window == TEXT);
    (dialed, accepted, is_readable)
}

#[tokio::test]
async fn every_link_is_encrypted() {
    let secret = Secret::new("s");
    for (dialer, acceptor, version) in [
        (VERSIONS, VERSIONS, 19),
        (VERSIONS, UPGRADED, 19),
        (UPGRADED, VERSIONS, 19),
        (VERSIONS, RELEASE_0_6_0, 18),
        (RELEASE_0_6_0, VERSIONS, 18),
    ] {
        let (dialed, accepted, is_readable) =
            meet(offer(1, &secret, dialer), offer(2, &secret, acceptor)).await;
        assert_eq!(dialed.unwrap(), (2, version));
        assert_eq!(accepted.unwrap(), (1, version));
        assert!(!is_readable);
    }
}

#[tokio::test]
async fn a_stream_that_the_network_encrypts_is_not_encrypted_twice() {
    let secret = Secret::new("s");
    let [dialer, acceptor] = [1, 2].map(|node| Offer {
        is_encrypted: true,
        ..offer(node, &secret, VERSIONS)
    });
    assert_matches!(
        meet(dialer, acceptor).await,
        (Ok((2, 19)), Ok((1, 19)), true)
    );
}

#[tokio::test]
async fn nodes_without_a_common_version_are_refused() {
    let secret = Secret::new("s");
    for (old, new) in [
        (Versions { min: 1, max: 9 }, VERSIONS),
        (RELEASE_0_5_0, VERSIONS),
        (RELEASE_0_6_0, UPGRADED),
    ] {
        let (dialed, ..) = meet(offer(1, &secret, new), offer(2, &secret, old)).await;
        assert_matches!(dialed, Err(LinkError::OlderRelease { version }) if version == old.max);
        let (dialed, accepted, _) = meet(offer(1, &secret, old), offer(2, &secret, new)).await;
        assert_matches!(dialed, Err(LinkError::NewerRelease { version }) if version == new.min);
        assert_matches!(accepted, Err(LinkError::Unanswered));
    }
}

#[tokio::test]
async fn an_edited_hello_does_not_make_a_link_plain() {
    let secret = Secret::new("s");
    for (dialer, acceptor) in [
        (VERSIONS, VERSIONS),
        (VERSIONS, RELEASE_0_6_0),
        (RELEASE_0_6_0, VERSIONS),
    ] {
        let editing = async |mut near: DuplexStream, mut far: DuplexStream| {
            let mut hello = [0; HELLO_BYTES];
            far.read_exact(&mut hello).await.unwrap();
            hello[4..8].copy_from_slice(&[16, 0, 17, 0]);
            near.write_all(&hello).await.unwrap();
            let _ = copy_bidirectional(&mut near, &mut far).await;
        };
        let (dialer, acceptor) = (offer(1, &secret, dialer), offer(2, &secret, acceptor));
        assert_matches!(
            meet_through(dialer, acceptor, editing).await,
            (Err(_), Err(_))
        );
    }
}

#[tokio::test]
async fn a_proof_is_not_valid_in_another_tls_session() {
    let decrypting = async |mut near: DuplexStream, mut far: DuplexStream| {
        let (mut hello, mut answer) = ([0; HELLO_BYTES], [0; ANSWER_BYTES]);
        far.read_exact(&mut hello).await.unwrap();
        near.write_all(&hello).await.unwrap();
        near.read_exact(&mut answer).await.unwrap();
        far.write_all(&answer).await.unwrap();
        let (mut near, _) = tls::accept_anonymous(near).await.unwrap();
        let (mut far, _) = tls::connect_anonymous(far).await.unwrap();
        let _ = copy_bidirectional(&mut near, &mut far).await;
    };
    let secret = Secret::new("s");
    let [dialer, acceptor] = [1, 2].map(|node| offer(node, &secret, VERSIONS));
    assert_matches!(
        meet_through(dialer, acceptor, decrypting).await,
        (Err(LinkError::Closed), Err(LinkError::Secret))
    );
}

#[tokio::test]
async fn a_node_with_another_secret_is_refused_on_both_sides() {
    let (ours, theirs) = (Secret::new("s"), Secret::new("t"));
    for versions in [VERSIONS, RELEASE_0_6_0] {
        assert_matches!(
            meet(offer(1, &ours, VERSIONS), offer(2, &theirs, versions)).await,
            (Err(LinkError::Closed), Err(LinkError::Secret), false)
        );
    }
}

#[tokio::test]
async fn aborted_handshake_is_not_reported_as_a_wrong_secret() {
    let stopping = async |mut near: DuplexStream, mut far: DuplexStream| {
        let mut hello = [0; HELLO_BYTES];
        far.read_exact(&mut hello).await.unwrap();
        near.write_all(&hello).await.unwrap();
        near.read_u8().await.unwrap();
    };
    let secret = Secret::new("s");
    let [dialer, acceptor] = [1, 2].map(|node| offer(node, &secret, VERSIONS));
    let (dialed, _) = meet_through(dialer, acceptor, stopping).await;
    let why = dialed.unwrap_err().to_string();
    assert!(why.starts_with("the other node closed"), "{why}");
}

#[tokio::test]
async fn a_node_that_is_not_the_expected_one_is_refused() {
    let secret = Secret::new("s");
    let (dialed, ..) = meet(offer(1, &secret, VERSIONS), offer(3, &secret, VERSIONS)).await;
    assert_matches!(dialed, Err(LinkError::WrongNode { .. }));
}

#[test]
fn secret_is_hidden_in_debug_output() {
    assert!(!format!("{:?}", Secret::new("geheim")).contains("geheim"));
}
