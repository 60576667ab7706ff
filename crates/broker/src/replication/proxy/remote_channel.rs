//! The leader's representation of channels on other nodes.
//!
//! A *remote channel* has the same state as a local one, but its outbox writes to the link to the
//! channel's node. Its deliveries carry the message id in place of a delivery tag, which the
//! channel's own node assigns.

use std::collections::BTreeSet;
use std::hash::BuildHasher;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Weak};

use amqp::{Table, Value};
use broker_core::flow::ClientFlow;
use broker_core::metadata::{ConnectionId, QueueId};
use broker_core::queue::{ChannelId, ConsumerId, Pause, ReturnCause, TimedOut, TimeoutAction};
use broker_core::{UserName, VhostName};
use cluster::NodeId;
use dashmap::DashMap;
use rand::seq::SliceRandom;
use rustc_hash::FxBuildHasher;
use smallvec::SmallVec;

use super::Proxy;
use crate::base::clock;
use crate::client::channel_state::ChannelState;
use crate::client::connection_state::{ConnectionState, REMOTE_MECHANISM, SessionOptions};
use crate::client::flow::FlowControl;
use crate::client::outbox::{OUTBOX_HIGH_WATER, Outbox, Outgoing};
use crate::engine::{Engine, node_of_id};
use crate::queue::{Deferred, Queue};
use crate::replication::local_node::LocalNode;
use crate::replication::protocol::Wire;
use crate::replication::protocol::delivery::Delivery;

/// The remote channels by channel id, each with its node.
#[derive(Default)]
pub(in crate::replication) struct RemoteChannels {
    channels: DashMap<ChannelId, (NodeId, Arc<ChannelState>)>,
}

/// An outbox that sends a queue's deliveries and cancellations to a channel on another node.
struct RemoteOutbox {
    proxy: Weak<Proxy>,
    to: NodeId,
}

impl Outbox for RemoteOutbox {
    fn push(&self, _channel: u16, out: &[Outgoing<'_>]) -> usize {
        let Some(this) = self.proxy.upgrade() else {
            return 0;
        };
        let mut deliveries = SmallVec::<Delivery<'_>, 8>::with_capacity(out.len());
        for outgoing in out {
            match outgoing {
                Outgoing::Deliver {
                    consumer_tag,
                    delivery_tag,
                    redelivered,
                    message,
                } => {
                    if let Ok(consumer) = consumer_tag.parse() {
                        deliveries.push(Delivery {
                            consumer,
                            entry: *delivery_tag,
                            redelivered: *redelivered,
                            message: *message,
                        });
                    }
                }
                Outgoing::CancelConsumer { consumer_tag } => {
                    self.send_deliveries(&this, &deliveries);
                    deliveries.clear();
                    if let Ok(consumer) = consumer_tag.parse() {
                        this.local.send_to(self.to, &Wire::Cancelled { consumer });
                    }
                }
                // The publishes of a remote channel are confirmed and returned by its own node.
                Outgoing::Ack { .. }
                | Outgoing::Nack { .. }
                | Outgoing::Return { .. }
                | Outgoing::ReturnFull { .. }
                | Outgoing::CommitOk => {}
            }
        }
        self.send_deliveries(&this, &deliveries);
        this.local.links.waiting_bytes(self.to)
    }
}

impl RemoteOutbox {
    /// Sends deliveries in order, and small ones in runs.
    fn send_deliveries(&self, proxy: &Proxy, mut rest: &[Delivery<'_>]) {
        let links = &proxy.local.links;
        let mut delivered_bytes = 0;
        while !rest.is_empty() {
            let (run, after) = rest.split_at(Delivery::run_len(rest));
            let bytes: usize = run.iter().map(Delivery::bytes_max).sum();
            let write = |frame: &mut Vec<u8>| run.iter().for_each(|one| one.write(frame));
            if !links.write_session_message(self.to, bytes, write) {
                tracing::debug!(
                    node = self.to.0,
                    "failed to send a delivery to another node: the session has ended"
                );
            }
            delivered_bytes += bytes as u64;
            rest = after;
        }
        if delivered_bytes > 0 {
            proxy.record_delivered(self.to, delivered_bytes);
        }
    }

    /// Creates the state of a channel that writes to this outbox.
    fn into_channel(
        self,
        flow: &FlowControl,
        client_name: &str,
        id: ChannelId,
        number: u16,
    ) -> Arc<ChannelState> {
        let mut capabilities = Table::new();
        capabilities.insert("consumer_cancel_notify", Value::Bool(true));
        let mut properties = Table::new();
        properties.insert("capabilities", Value::Table(capabilities));
        properties.insert("connection_name", Value::from(client_name));
        let nowhere = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);
        let options = SessionOptions {
            user: UserName::new(""),
            vhost: VhostName::new(""),
            peer: nowhere,
            local: nowhere,
            client_properties: properties,
            outbox: Arc::new(self),
            channel_max: 0,
            frame_max: 0,
            heartbeat_s: 0,
            mechanism: REMOTE_MECHANISM.to_owned(),
            tls: None,
        };
        // Flow-control signals are sent by the node that has the client's socket.
        let client = ClientFlow::default();
        let (memory, opened) = (flow.memory.connection(), clock::now().0);
        let session = ConnectionState::new(ConnectionId(id.0), options, "", opened, client, memory);
        let bounds = flow.options.bounds;
        Arc::new(ChannelState::new(id, number, Arc::new(session), bounds))
    }
}

impl RemoteChannels {
    fn get_or_create(
        &self,
        proxy: &Proxy,
        from: NodeId,
        channel_state: ChannelId,
        channel: u16,
    ) -> Arc<ChannelState> {
        if let Some(known) = self.channels.get(&channel_state) {
            return known.1.clone();
        }
        // Used until the node has sent the client's name.
        let name = format!("(a client of node {})", proxy.local.node_name(from));
        let make = || {
            let outbox = RemoteOutbox {
                proxy: proxy.weak_self.clone(),
                to: from,
            };
            let state =
                outbox.into_channel(&proxy.local.context().flow, &name, channel_state, channel);
            (from, state)
        };
        self.channels
            .entry(channel_state)
            .or_insert_with(make)
            .1
            .clone()
    }

    /// Calls `visit` with each queue that has channels of the node, and with those channels.
    pub(super) fn for_each_queue_of(
        &self,
        engine: &Engine,
        node: NodeId,
        mut visit: impl FnMut(&Arc<Queue>, &[ChannelId]),
    ) {
        let of_node = self
            .channels
            .iter()
            .filter(|channel| channel.value().0 == node);
        let of_node = BTreeSet::from_iter(of_node.map(|channel| *channel.key()));
        if of_node.is_empty() {
            return;
        }
        engine.context.over_all_queues(|| {
            for queue in engine.context.queues.iter() {
                let channels = queue.channels_where(|channel| of_node.contains(&channel));
                if !channels.is_empty() {
                    visit(&queue, &channels);
                }
            }
        });
    }

    /// Detaches and drops the channels of a node whose session has ended.
    pub(in crate::replication) fn detach_all(&self, proxy: &Proxy, node: NodeId) {
        let engine = &proxy.local.engine;
        self.for_each_queue_of(engine, node, |queue, channels| {
            for channel in channels {
                let mut deferred = Deferred::default();
                engine.detach_from(queue, *channel, ReturnCause::NodeDown.into(), &mut deferred);
                // This node may be the one that is cut off, and the consumers may come back.
                if let Some(why) = deferred.delete_reason.take() {
                    proxy.deletions.postpone_deletion(queue, why);
                }
                engine.run_deferred(queue, deferred);
            }
        });
        self.channels.retain(|_, (at, _)| *at != node);
    }

    pub(super) fn contains(&self, channel: ChannelId) -> bool {
        self.channels.contains_key(&channel)
    }

    /// Drops the channels that no queue refers to. Their nodes do not report every such case: not
    /// after an empty `basic.get`, a queue's deletion or a change of leader.
    pub(in crate::replication) fn drop_unused(&self) {
        self.channels
            .retain(|_, (_, channel)| Arc::strong_count(channel) > 1);
    }

    /// Resumes the consumers that were paused for a full or silent link, if that has ended.
    pub(in crate::replication) fn resume(&self, local: &LocalNode) {
        let mut channels: Vec<_> = self
            .channels
            .iter()
            .map(|remote_channel| remote_channel.value().clone())
            .collect();
        // Shuffle for fairness, because the first channel may fill the link again.
        channels.shuffle(&mut rand::rng());
        for (at, remote_channel) in channels {
            let links = &local.links;
            if links.is_connected(at) && links.waiting_bytes(at) <= OUTBOX_HIGH_WATER / 2 {
                local.engine.resume_waiting(&remote_channel.connection);
            }
        }
    }

    /// Handles `Wire::ChannelClient`. Does nothing if the channel has been detached since.
    pub(super) fn on_channel_client(&self, channel: ChannelId, number: u16, name: String) {
        if let Some(known) = self.channels.get(&channel) {
            known
                .1
                .remote_client
                .get_or_init(|| Box::new((name, number)));
        }
    }
}

/// Handles a resume from a consumer's node. Deliveries continue once the link has capacity.
pub(in crate::replication) fn resume_remote_channel_consumer(
    engine: &Engine,
    queue: &Arc<Queue>,
    consumer: ConsumerId,
    why: Pause,
) {
    let remote_channel = queue.with_state(|state| {
        let remote_channel = state
            .clients
            .channels
            .get(&state.machine.channel_of(consumer)?)?;
        state
            .machine
            .pause(consumer, remote_channel.connection.outbox_pause());
        // A node names a channel's client before its first resume, but sends no id of the connection.
        if let Some(client) = remote_channel.remote_client.get() {
            let name = (node_of_id(remote_channel.id.0), &client.0);
            let connection = FxBuildHasher.hash_one(name);
            state.machine.set_connection(consumer, connection);
        }
        Some(remote_channel.clone())
    });
    engine.resume(queue, consumer, why);
    if let Some(remote_channel) = remote_channel.flatten() {
        remote_channel
            .connection
            .wait_for_outbox(queue.id, consumer);
        engine.resume_waiting(&remote_channel.connection);
    }
}

impl Proxy {
    /// See [`RemoteChannels::on_channel_client`].
    pub(in crate::replication) fn on_channel_client(
        &self,
        channel: ChannelId,
        number: u16,
        name: String,
    ) {
        self.remote_channels
            .on_channel_client(channel, number, name);
    }

    /// See [`RemoteChannels::for_each_queue_of`].
    pub(in crate::replication) fn for_each_queue_of(
        &self,
        engine: &Engine,
        node: NodeId,
        visit: impl FnMut(&Arc<Queue>, &[ChannelId]),
    ) {
        self.remote_channels.for_each_queue_of(engine, node, visit);
    }

    pub(in crate::replication) fn remote_channel(
        &self,

        from: NodeId,
        channel_state: ChannelId,
        channel: u16,
    ) -> Arc<ChannelState> {
        self.remote_channels
            .get_or_create(self, from, channel_state, channel)
    }

    /// Notifies a remote channel's node that deliveries have timed out, so that it withdraws them
    /// or closes the channel. Does nothing for a local channel. Call before the messages are
    /// delivered again.
    pub(in crate::replication) fn notify_timed_out(&self, queue: QueueId, late: &TimedOut) {
        let Some(at) = self
            .remote_channels
            .channels
            .get(&late.channel)
            .map(|remote_channel| remote_channel.0)
        else {
            return;
        };
        let (channel, timeout_ms) = (late.channel, late.timeout_ms);
        let message = if late.action == TimeoutAction::CloseChannel {
            Wire::TimedOut {
                channel_id: channel,
                timeout_ms,
            }
        } else {
            Wire::Withdrawn {
                queue,
                channel_id: channel,
                entries: late.entries.iter().map(|entry| entry.0).collect(),
            }
        };
        self.local.send_to(at, &message);
    }
}

#[cfg(test)]
mod tests {
    use broker_core::ConsumerTag;
    use broker_core::queue::Consumer;

    use super::*;
    use crate::engine::testing;

    #[test]
    fn a_remote_channel_is_kept_only_while_a_queue_refers_to_it() {
        let dir = tempfile::tempdir().unwrap();
        let engine = &testing::engine(dir.path());
        let queue = engine.add_declared_queue(engine.new_queue(&testing::transient_queue()));
        let remote = RemoteChannels::default();
        let open = |id: ChannelId| {
            let (proxy, to) = (Weak::new(), NodeId(2));
            let channel =
                RemoteOutbox { proxy, to }.into_channel(&engine.context.flow, "app", id, 1);
            remote.channels.insert(id, (to, channel.clone()));
            channel
        };
        let kept = || {
            remote.drop_unused();
            Vec::from_iter(remote.channels.iter().map(|entry| *entry.key()))
        };
        let (polling, consuming) = (ChannelId(1), ChannelId(2));
        let deferred = &mut Deferred::default();

        let got = queue.get(&engine.context, &open(polling), false, deferred);
        assert!(matches!(got, Ok(None)));
        let consumer = Consumer::new(ConsumerId(3), consuming, ConsumerTag::new("tag"));
        let added = queue.add_consumer(&engine.context, &open(consuming), consumer, deferred);
        assert!(added.is_ok());
        assert_eq!(kept(), [consuming]);

        queue.step_down(&engine.context, &engine.settings_of(&queue));
        assert!(kept().is_empty());
    }
}
