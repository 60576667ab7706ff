//! AMQP connections over the simulated network: those that links open, and the other broker's end.

use std::io;
use std::sync::Arc;

use amqp_client::{ByteStream, Dialer, Dialing, Endpoint};
use amqp_server::AmqpServerOptions;
use auth::{
    AuthPolicy, Authenticator, GuestPasswordFrom, HashedPassword, HashingAlgorithm, UserDirectory,
    UserRecord,
};
use broker::Broker;
use cluster::Network;
use tokio_util::sync::CancellationToken;

use crate::environment::network::address_of;
use crate::pipeline::{LINK_PASSWORD, REMOTE_NODE, Setting};
use crate::plan::Plan;

#[derive(Debug)]
pub(super) struct SimulatedDialer(pub(super) Arc<dyn Network>);

impl Dialer for SimulatedDialer {
    fn dial<'a>(&'a self, endpoint: &'a Endpoint) -> Dialing<'a> {
        Box::pin(async move {
            let host = endpoint.host.parse::<std::net::IpAddr>();
            let address = (host.map_err(io::Error::other)?, endpoint.port).into();
            let stream = self.0.connect(address, &endpoint.host).await?;
            Ok(Box::new(stream) as Box<dyn ByteStream>)
        })
    }
}

/// Gives every user the password of the links.
struct LinkUsers;

impl UserDirectory for LinkUsers {
    fn user(&self, _name: &str) -> Option<UserRecord> {
        let algorithm = HashingAlgorithm::Sha256;
        let hash = HashedPassword::new(algorithm, LINK_PASSWORD.as_bytes());
        Some(UserRecord {
            password_hash: hash.to_string().into(),
            hashing_algorithm: algorithm.name().into(),
            tags: Vec::new(),
        })
    }
}

/// Serves the connections to the other broker. Returns only why it has failed.
pub(super) async fn accept(broker: &Broker, network: &dyn Network, plan: &Plan) -> String {
    let mut options = AmqpServerOptions::default();
    if plan
        .pipeline
        .as_ref()
        .is_some_and(|own| own.has_setting(Setting::OtherProduct))
    {
        "RabbitMQ".clone_into(&mut options.identity.product);
    }
    let policy = AuthPolicy {
        loopback_users: Vec::new(),
        guest_password_from: GuestPasswordFrom::Anywhere,
        ..AuthPolicy::default()
    };
    let authenticator = Authenticator::new(policy, Arc::new(LinkUsers));
    loop {
        let accepted = async {
            let (opening, peer) = network.accept().await?;
            io::Result::Ok((opening.await?, peer))
        };
        let (stream, peer) = match accepted.await {
            Ok(accepted) => accepted,
            Err(error) => return error.to_string(),
        };
        tokio::spawn(amqp_server::serve_stream(
            stream,
            (peer, address_of(REMOTE_NODE)),
            broker.clone(),
            authenticator.clone(),
            options.clone(),
            CancellationToken::new(),
        ));
    }
}
