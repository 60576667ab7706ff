//! The broker of one test, with its listeners and its directory.
//!
//! The tests of `management` and those of `sluicectl` include this file, and each add their client.

use std::net::SocketAddr;

use broker::{Broker, Session, SessionOptions};
use management::{Management, ManagementOptions};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::test_broker;

pub(crate) const NODE: &str = "rabbit@test";

/// A broker with its HTTP listeners. Dropping it stops them and removes the data.
#[allow(dead_code, reason = "each test program reads only some of the fields")]
pub(crate) struct TestServer {
    pub(crate) broker: Broker,
    pub(crate) api: SocketAddr,
    pub(crate) metrics: SocketAddr,
    pub(super) management: Management,
    pub(super) shutdown: CancellationToken,
    _shutdown: DropGuard,
    pub(super) dir: TempDir,
    /// The runtime of a test that is not async. It is dropped last.
    pub(super) runtime: Option<Runtime>,
}

impl TestServer {
    /// Opens a broker with the virtual host `/` and the user `guest`, who may do everything. Its data
    /// is in `subdirectory` of the test's directory, or directly in that.
    pub(super) async fn open(subdirectory: Option<&str>, mut options: ManagementOptions) -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let mut data_dir = dir.path().to_owned();
        data_dir.extend(subdirectory);
        let broker = test_broker::open(&data_dir).await;
        options.data_dir = dir.path().to_owned();
        let management = test_broker::management(&broker, options);
        let shutdown = CancellationToken::new();
        let (api, metrics) = test_broker::serve(&management, &shutdown);
        Self {
            broker,
            api,
            metrics,
            management,
            shutdown: shutdown.clone(),
            _shutdown: shutdown.drop_guard(),
            dir,
            runtime: None,
        }
    }

    /// Opens a session as a client on the network would.
    pub(super) fn connect_with(&self, peer_port: u16, client_properties: amqp::Table) -> Session {
        let session = self.broker.open_session(SessionOptions {
            client_properties,
            ..test_broker::session_options(peer_port)
        });
        session.expect("a session")
    }
}
