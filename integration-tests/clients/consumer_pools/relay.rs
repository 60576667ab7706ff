//! A TCP relay that gives a broker a fixed address across restarts, and can drop all traffic.

use std::net::SocketAddr;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

pub(super) struct Relay {
    pub(super) address: SocketAddr,
    /// Where new connections go. Without a target they are closed.
    target: watch::Sender<Option<SocketAddr>>,
    silence: watch::Sender<()>,
}

impl Relay {
    pub(super) async fn to(broker: SocketAddr) -> std::io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let (target, targets) = watch::channel(Some(broker));
        let silence = watch::Sender::new(());
        let shared = silence.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let target = *targets.borrow();
                if let Some(target) = target {
                    tokio::spawn(forward(client, target, shared.subscribe()));
                }
            }
        });
        Ok(Self {
            address,
            target,
            silence,
        })
    }

    pub(super) fn set_target(&self, broker: Option<SocketAddr>) {
        self.target.send_replace(broker);
    }

    /// The existing connections stay open, and carry nothing from now on.
    pub(super) fn silence_existing(&self) {
        self.silence.send_replace(());
    }
}

async fn forward(
    mut client: TcpStream,
    target: SocketAddr,
    mut silence: watch::Receiver<()>,
) -> std::io::Result<()> {
    let mut broker = TcpStream::connect(target).await?;
    client.set_nodelay(true)?;
    broker.set_nodelay(true)?;
    tokio::select! {
        biased;
        _ = silence.changed() => std::future::pending().await,
        copied = tokio::io::copy_bidirectional(&mut client, &mut broker) => copied.map(drop),
    }
}
