//! A node of release 0.4.0 is refused with one warning that names the next step. The test reads the log
//! of the whole process, so this file has no other.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use cluster::{
    Links, NodeId, NodeIdentity, Secret, StoredIdentity, TcpNetwork, TcpOptions, TcpTransport,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

const WAY: &str =
    "too old for this cluster (cluster protocol 16); upgrade it to this node's release";

/// Sends the level and the text of every event to a channel.
struct Log(mpsc::UnboundedSender<(Level, String)>);

impl Subscriber for Log {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn event(&self, event: &Event<'_>) {
        let mut fields = Vec::new();
        event.record(&mut |_: &Field, value: &dyn fmt::Debug| fields.push(format!("{value:?}")));
        let _ = self.0.send((*event.metadata().level(), fields.join(" ")));
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

fn assert_one_warning(events: &[(Level, String)]) {
    let warnings = Vec::from_iter(events.iter().filter(|event| event.0 == Level::WARN));
    assert_eq!(warnings.len(), 1, "{events:?}");
    assert!(warnings[0].1.contains(WAY), "{events:?}");
}

#[tokio::test]
async fn an_old_release_is_refused_with_one_warning() -> Result<(), Box<dyn Error>> {
    let (sender, mut log) = mpsc::unbounded_channel();
    tracing::subscriber::set_global_default(Log(sender))?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let links = Links::new(NodeId(1));
    let options = TcpOptions {
        peers: Vec::new(),
        secret: Secret::new("s"),
        identity: NodeIdentity::new(StoredIdentity::generate(), Box::new(|_| Ok(()))),
        network: Arc::new(TcpNetwork::new(listener.into_std()?, None)),
    };
    let transport = TcpTransport::start(&links, options);

    // It offers the versions 15 and 16.
    let old = TcpListener::bind("127.0.0.1:0").await?;
    transport.set_peer(NodeId(2), &old.local_addr()?.to_string());
    let hello = [&b"SLMQ\x0f\0\x10\0"[..], &2_u64.to_le_bytes(), &[0; 32]].concat();
    for _ in 0..4 {
        let (mut stream, _) = old.accept().await?;
        stream.write_all(&hello).await?;
        assert_eq!(stream.read_to_end(&mut Vec::new()).await?, 0);
    }
    assert_one_warning(&Vec::from_iter(std::iter::from_fn(|| log.try_recv().ok())));
    assert!(!links.has_linked(NodeId(2)));
    Ok(())
}
