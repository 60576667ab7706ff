//! Direct reply-to: delivers replies straight to the requesting channel, without a queue.
//!
//! A *requester* is a channel that consumes from the pseudo-queue [`REPLY_QUEUE`]. It gets a
//! generated name, which includes its node's id, and responders publish to that name. Replies are
//! never queued or stored. A reply whose requester is gone is dropped silently.
// rabbitmq docs: direct reply-to

use std::sync::Arc;

use amqp::Properties;
use broker_core::router::REPLY_PREFIX;
use broker_core::{ConsumerTag, QueueName};
use bytes::Bytes;
use cluster::NodeId;
use dashmap::DashMap;

use super::hooks::ClusterHooks;
use super::{Engine, firehose};
use crate::base::generated_name;
use crate::client::channel_state::ChannelState;
use crate::client::outbox::Outgoing;
use crate::client::trace::TraceCopy;
use crate::format::batch::NewMessage;
use crate::format::blind_copies::without_bcc;
use crate::format::message_view::MessageView;

/// The pseudo-queue that requesters consume from and name in `reply_to`.
pub(crate) const REPLY_QUEUE: &str = "amq.rabbitmq.reply-to";

/// This node's requesters, by the name that replies are published to. A channel has at most one
/// entry.
#[derive(Default)]
pub(crate) struct DirectReplies {
    requesters: DashMap<Box<str>, Requester>,
}

struct Requester {
    channel: Arc<ChannelState>,
    consumer_tag: ConsumerTag,
}

/// The kind of a queue name that belongs to direct reply-to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplyName {
    /// The pseudo-queue itself.
    Queue,
    /// The generated name of a requester.
    Requester,
}

impl ReplyName {
    /// Classifies a queue name. Returns `None` for an ordinary queue.
    pub(crate) fn of(queue: &str) -> Option<Self> {
        if queue == REPLY_QUEUE {
            return Some(Self::Queue);
        }
        queue.starts_with(REPLY_PREFIX).then_some(Self::Requester)
    }
}

impl DirectReplies {
    /// Registers a local channel as a requester. Returns the name that replies are published to.
    pub(crate) fn register(
        &self,
        node: broker_core::metadata::NodeId,
        channel: &Arc<ChannelState>,
        consumer_tag: &ConsumerTag,
    ) -> QueueName {
        // rabbitmq: two base64 words, the second one padded. The test suites of client libraries
        // check for this form.
        let (requester, key) = (
            generated_name::suffix_of_node(node.0),
            generated_name::suffix(),
        );
        let name = QueueName::new(format!("{REPLY_PREFIX}{requester}.{key}=="));
        let requester = Requester {
            channel: channel.clone(),
            consumer_tag: consumer_tag.clone(),
        };
        self.requesters.insert(name.as_str().into(), requester);
        name
    }

    pub(crate) fn unregister(&self, name: &QueueName) {
        self.requesters.remove(name.as_str());
    }

    /// Returns whether a requester with this name exists. A requester on another reachable node is
    /// assumed to exist.
    pub(crate) fn has_requester(&self, engine: &Engine, name: &str) -> bool {
        self.has_local_requester(name) || remote_requester_node(engine, name).is_some()
    }

    pub(crate) fn has_local_requester(&self, name: &str) -> bool {
        self.requesters.contains_key(name)
    }

    /// Delivers a reply to the requester on this node that its routing key names.
    pub(crate) fn deliver_by_routing_key(&self, engine: &Engine, reply: &NewMessage<'_>) {
        if let Ok(name) = str::from_utf8(reply.routing_key.stored) {
            self.deliver_local(engine, name, reply);
        }
    }

    /// Delivers a reply to those of the named requesters that still exist, on any node.
    pub(crate) fn deliver(&self, engine: &Engine, names: &[QueueName], message: &NewMessage<'_>) {
        let delivered = if message.has_bcc {
            without_bcc(Properties::trusted(message.properties))
        } else {
            None
        };
        let reply = NewMessage {
            properties: delivered.as_deref().unwrap_or(message.properties),
            ..*message
        };
        for name in names.iter().map(QueueName::as_str) {
            match remote_requester_node(engine, name) {
                Some((cluster, home)) => cluster.forward_reply(home, name, &reply),
                None => self.deliver_local(engine, name, &reply),
            }
        }
    }

    /// Delivers a reply to the requester with this name on this node.
    pub(crate) fn deliver_local(&self, engine: &Engine, name: &str, reply: &NewMessage<'_>) {
        let Some((channel, consumer_tag)) = self.requester(name) else {
            return;
        };
        let owner = Bytes::copy_from_slice(reply.body);
        let message = MessageView {
            exchange: reply.exchange,
            routing_key: reply.routing_key,
            properties: reply.properties,
            body: &owner,
            owner: &owner,
        };
        let mut deliveries = channel.deliveries.lock();
        if !deliveries.open {
            return;
        }
        let deliver = Outgoing::Deliver {
            consumer_tag: consumer_tag.as_str(),
            delivery_tag: deliveries.unacked.next_tag().0,
            redelivered: false,
            message,
        };
        let options = &channel.connection.options;
        let waiting = options.outbox.push(channel.number, &[deliver]);
        drop(deliveries);
        channel.connection.after_push(waiting);
        if engine.context.firehose.is_tracing(&options.vhost) {
            let copy =
                TraceCopy::delivered(&engine.context.firehose, &channel, &message, name, false);
            firehose::publish(engine, &options.vhost, copy);
        }
    }

    fn requester(&self, name: &str) -> Option<(Arc<ChannelState>, ConsumerTag)> {
        let requester = self.requesters.get(name)?;
        Some((requester.channel.clone(), requester.consumer_tag.clone()))
    }
}

/// Returns the cluster hooks and the node that generated the name, if that is another node and is not
/// known to be gone.
pub(crate) fn remote_requester_node(
    engine: &Engine,
    name: &str,
) -> Option<(Arc<dyn ClusterHooks>, NodeId)> {
    let cluster = engine.cluster()?;
    let home = NodeId(generated_name::node_of_suffix(
        name.strip_prefix(REPLY_PREFIX)?,
    )?);
    cluster.is_live_peer(home).then_some((cluster, home))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn direct_reply_names_are_distinguished_from_queue_names() {
        assert_eq!(
            ReplyName::of("amq.rabbitmq.reply-to"),
            Some(ReplyName::Queue)
        );
        assert_eq!(
            ReplyName::of("amq.rabbitmq.reply-to.xyz"),
            Some(ReplyName::Requester)
        );
        assert_eq!(ReplyName::of("amq.rabbitmq.reply"), None);
        assert_eq!(ReplyName::of("orders"), None);
    }
}
