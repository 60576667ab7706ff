//! A broker in the test's own process, with its HTTP listeners on free ports.
//!
//! The tests and the benchmark of `management` and the tests of `sluicectl` include this file.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use auth::{
    AuthPolicy, Authenticator, HashedPassword, HashingAlgorithm, UserDirectory, UserRecord,
};
use broker::{Broker, BrokerOptions, Outbox, Outgoing, SessionOptions};
use broker_core::metadata::initial_changes;
use broker_core::{UserName, VhostName};
use management::{ListenerInfo, Management, ManagementOptions};
use tokio_util::sync::CancellationToken;

/// The AMQP port that is reported. Nothing listens on it.
const AMQP_PORT: u16 = 5672;

/// Opens a broker with the virtual host `/` and the administrator `guest`.
pub(crate) async fn open(data_dir: &Path) -> Broker {
    let broker = Broker::open(BrokerOptions::new(data_dir))
        .await
        .expect("a broker");
    let (user, vhost) = (UserName::new("guest"), VhostName::new("/"));
    let hash = HashedPassword::new(HashingAlgorithm::default(), b"guest");
    let algorithm = HashingAlgorithm::default().name();
    let changes = initial_changes(&vhost, &user, hash.to_string().into(), algorithm.into());
    for change in changes {
        broker.apply(&change).await.expect("a change");
    }
    broker
}

/// Creates the HTTP side of a broker, which checks logins against the broker's users.
pub(crate) fn management(broker: &Broker, options: ManagementOptions) -> Management {
    let users = Arc::new(BrokerUsers(broker.clone()));
    let authenticator = Authenticator::new(AuthPolicy::default(), users);
    Management::new(broker.clone(), authenticator, options)
}

/// Serves the API and the metrics until `shutdown`, and returns their addresses in that order.
/// Needs a tokio runtime.
pub(crate) fn serve(
    management: &Management,
    shutdown: &CancellationToken,
) -> (SocketAddr, SocketAddr) {
    let api_server = management.bind_api(loopback(0)).expect("a port");
    let metrics_server = management.bind_metrics(loopback(0)).expect("a port");
    let api = api_server.local_addr().expect("an address");
    let metrics = metrics_server.local_addr().expect("an address");
    management.register_listeners(vec![
        ListenerInfo {
            protocol: "amqp",
            address: loopback(AMQP_PORT),
        },
        ListenerInfo {
            protocol: "http",
            address: api,
        },
    ]);
    tokio::spawn(api_server.serve(shutdown.clone()));
    tokio::spawn(metrics_server.serve(shutdown.clone()));
    (api, metrics)
}

/// Returns the options of a session of `guest` that discards everything sent to it.
pub(crate) fn session_options(peer_port: u16) -> SessionOptions {
    SessionOptions {
        user: UserName::new("guest"),
        vhost: VhostName::new("/"),
        peer: loopback(peer_port),
        local: loopback(AMQP_PORT),
        client_properties: amqp::Table::default(),
        outbox: Arc::new(DiscardingOutbox),
        channel_max: 2047,
        frame_max: 131_072,
        heartbeat_s: 60,
        mechanism: "PLAIN".into(),
        tls: None,
    }
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

struct BrokerUsers(Broker);

impl UserDirectory for BrokerUsers {
    fn user(&self, name: &str) -> Option<UserRecord> {
        let metadata = self.0.metadata();
        let record = metadata.user(&UserName::new(name))?;
        Some(UserRecord {
            password_hash: record.password_hash.clone(),
            hashing_algorithm: record.hashing_algorithm.clone(),
            tags: record.tags.clone(),
        })
    }
}

struct DiscardingOutbox;

impl Outbox for DiscardingOutbox {
    fn push(&self, _channel: u16, _out: &[Outgoing<'_>]) -> usize {
        0
    }
}
