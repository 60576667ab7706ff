//! Protocol-level tests that run connections over in-memory pipes against a real broker.

mod channels;
mod client;
mod close;
mod handshake;
mod heartbeats;
mod messages;
mod protocol_errors;
mod random_input;
mod redeclarations;
mod signals;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use auth::{
    AuthPolicy, Authenticator, HashedPassword, HashingAlgorithm, UserDirectory, UserRecord,
};
use broker::{Broker, BrokerOptions, StorageOptions};
use broker_core::metadata::initial_changes;
use broker_core::{UserName, VhostName};
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::AmqpServerOptions;
use crate::connection::serve_connection;
use crate::context::{ConnectionContext, SocketAddresses};
use client::Client;

/// A user directory with only the user `guest`, whose password is `guest`.
struct OnlyGuest;

impl UserDirectory for OnlyGuest {
    fn user(&self, name: &str) -> Option<UserRecord> {
        (name == "guest").then(|| UserRecord {
            password_hash: HashedPassword::new(HashingAlgorithm::Sha256, b"guest")
                .to_string()
                .into(),
            hashing_algorithm: HashingAlgorithm::Sha256.name().into(),
            tags: Vec::new(),
        })
    }
}

/// A broker with the vhost `/` and the user `guest`, and the context for serving connections.
struct TestBroker {
    context: Arc<ConnectionContext>,
    shutdown: CancellationToken,
    _data: TempDir,
}

impl TestBroker {
    async fn new() -> Self {
        Self::with(test_options()).await
    }

    async fn with(options: AmqpServerOptions) -> Self {
        let data = tempfile::tempdir().expect("a temporary folder");
        let mut broker_options = BrokerOptions::new(data.path());
        broker_options.storage = StorageOptions {
            journal_file_bytes: 4 << 20,
            journal_bytes_max: 16 << 20,
            ..StorageOptions::default()
        };
        let broker = Broker::open(broker_options).await.expect("a broker");
        let (user, vhost) = (UserName::new("guest"), VhostName::new("/"));
        for change in initial_changes(&vhost, &user, "".into(), "".into()) {
            broker
                .apply(&change)
                .await
                .expect("a fresh broker takes it");
        }
        let authenticator = Authenticator::new(AuthPolicy::default(), Arc::new(OnlyGuest));
        let context = Arc::new(ConnectionContext::new(broker, authenticator, options));
        Self {
            context,
            shutdown: CancellationToken::new(),
            _data: data,
        }
    }

    /// Starts a connection over a pipe, without performing the handshake.
    fn connect(&self) -> (Client, JoinHandle<()>) {
        let (ours, theirs) = tokio::io::duplex(1 << 20);
        let (reader, writer) = tokio::io::split(theirs);
        let address = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 5672);
        let endpoint = SocketAddresses {
            peer: address,
            local: address,
        };
        let context = self.context.clone();
        let served = serve_connection(reader, writer, endpoint, context, self.shutdown.clone());
        (Client::new(ours), tokio::spawn(served))
    }

    /// Returns a client that has completed the handshake.
    async fn open(&self) -> Client {
        let (mut client, _) = self.connect();
        client.handshake().await;
        client
    }

    /// Returns a client that has completed the handshake and opened channel 1.
    async fn open_channel(&self) -> Client {
        let mut client = self.open().await;
        client.open_channel(1).await;
        client
    }
}

/// Returns options with short delays and without heartbeats.
fn test_options() -> AmqpServerOptions {
    AmqpServerOptions {
        refusal_delay: Duration::from_millis(20),
        heartbeat_s: 0,
        ..AmqpServerOptions::default()
    }
}
