//! Decides which connection a link uses.
//!
//! The links of one vhost that consume from queues at the same address, with the same login and
//! options, share connections. Every other end has its own: a broker blocks publishers by connection,
//! an exclusive queue lasts as long as its connection, only the socket limits a consumer without acks,
//! and RabbitMQ 3 closes the connection of an exchange's link if it lacks the federation plugin.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use amqp_client::{ClientOptions, Connection, Endpoint};
use broker_core::VhostName;
use broker_core::federation::LINKS_PER_CONNECTION;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::driver::Driver;
use super::handover::Handover;
use super::member::Member;
use crate::context::LinkContext;
use crate::endpoint::inbox::Inbox;
use crate::endpoint::tls_files;
use crate::error::LinkError;
use crate::node::LinkNode;

/// The groups that links use, so there are no more than links.
static GROUPS: Mutex<Vec<Weak<Group>>> = Mutex::new(Vec::new());

/// The links that may share connections.
struct Group {
    node: Arc<LinkNode>,
    vhost: VhostName,
    address: Endpoint,
    /// The options without the connection's name.
    options: ClientOptions,
    /// Held while a connection is opened, so that links that start together open one.
    connections: tokio::sync::Mutex<Connections>,
}

#[derive(Default)]
struct Connections {
    open: Vec<Arc<Handover>>,
    /// The latest failure to connect. It also counts for the links that were waiting then.
    failure: Option<(Instant, LinkError)>,
}

/// A link's place in a connection. Dropping it closes the link's channels.
pub(super) struct Membership {
    pub(super) handover: Arc<Handover>,
    pub(super) base: u16,
    _group: Option<Arc<Group>>,
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.handover.leave(self.base);
    }
}

/// Finds or opens a connection for the link. A new one gets the name in `options`.
pub(super) async fn join(
    context: &LinkContext,
    address: &Endpoint,
    options: &ClientOptions,
    inbox: &Arc<Inbox>,
    may_share: bool,
) -> Result<Membership, LinkError> {
    let is_isolated = context.cell.needs_own_connection.load(Ordering::Relaxed);
    let group = (may_share && !is_isolated).then(|| group_of(context, address, options));
    let (handover, base) = match &group {
        Some(group) => group.join(context, options, inbox).await?,
        None => connect(context, address, options, inbox, 1).await?,
    };
    Ok(Membership {
        handover,
        base,
        _group: group,
    })
}

fn group_of(context: &LinkContext, address: &Endpoint, options: &ClientOptions) -> Arc<Group> {
    let vhost = context.vhost();
    let options = ClientOptions {
        connection_name: String::new(),
        ..options.clone()
    };
    let mut groups = GROUPS.lock();
    groups.retain(|group| group.strong_count() > 0);
    let found = groups.iter().filter_map(Weak::upgrade).find(|group| {
        Arc::ptr_eq(&group.node, &context.node)
            && group.vhost == vhost
            && group.address == *address
            && group.options == options
    });
    if let Some(group) = found {
        return group;
    }
    let group = Arc::new(Group {
        node: context.node.clone(),
        vhost,
        address: address.clone(),
        options,
        connections: Default::default(),
    });
    groups.push(Arc::downgrade(&group));
    group
}

impl Group {
    async fn join(
        &self,
        context: &LinkContext,
        options: &ClientOptions,
        inbox: &Arc<Inbox>,
    ) -> Result<(Arc<Handover>, u16), LinkError> {
        let began = Instant::now();
        let mut connections = self.connections.lock().await;
        connections.open.retain(|own| !own.is_retired());
        for handover in &connections.open {
            if let Some(base) = handover.join(context, inbox) {
                return Ok((handover.clone(), base));
            }
        }
        if let Some((at, error)) = &connections.failure
            && *at > began
        {
            return Err(error.clone());
        }
        let opened = connect(context, &self.address, options, inbox, LINKS_PER_CONNECTION).await;
        match &opened {
            Ok((handover, _)) => connections.open.push(handover.clone()),
            Err(error) => connections.failure = Some((Instant::now(), error.clone())),
        }
        opened
    }
}

/// Opens a connection with the link as its first member.
async fn connect(
    context: &LinkContext,
    address: &Endpoint,
    options: &ClientOptions,
    inbox: &Arc<Inbox>,
    links_max: u16,
) -> Result<(Arc<Handover>, u16), LinkError> {
    let _files = if address.tls {
        tls_files::reserve(context, &options.tls).await?
    } else {
        None
    };
    let dialer = context.node.options.dialer.as_deref();
    let connection = Connection::open_with(dialer, address, options).await?;
    let (handover, base) = Handover::new(&connection, links_max, Member::new(context, inbox));
    tokio::spawn(Driver::new(connection, handover.clone()).run());
    Ok((handover, base))
}
