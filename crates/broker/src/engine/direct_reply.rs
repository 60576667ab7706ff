//! Direct reply-to: delivers replies straight to the requesting channel, without a queue.
//!
//! A *requester* is a channel that consumes from the pseudo-queue [`REPLY_QUEUE`]. It gets a
//! generated name, which includes its node's id, and responders publish to that name. Replies are
//! never queued or stored. A reply whose requester is gone is dropped silently.
//!
//! All replies for another node are staged with the group that forwards to it. One that was sent
//! directly would overtake those that wait in a batch.
// rabbitmq docs: direct reply-to

use std::sync::Arc;

use amqp::Properties;
use broker_core::metadata::GroupId;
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
use crate::format::batch::{Blob, NewMessage, put_blob};
use crate::format::blind_copies::without_bcc;
use crate::format::message_view::MessageView;
use crate::format::routing_key::RoutingKey;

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

/// A reply that has to be staged for a requester on another node.
pub(crate) struct ForwardedReply<'a> {
    /// The group that forwards to that node.
    pub(super) group: GroupId,
    requester: &'a str,
    blob: Bytes,
}

impl ForwardedReply<'_> {
    /// Returns the message that carries the reply as its body. The reply's own routing key need not
    /// name the requester, because a `CC` or `BCC` header can.
    pub(super) fn envelope(&self) -> NewMessage<'_> {
        NewMessage {
            routing_key: RoutingKey::new(self.requester.as_bytes()),
            body: &self.blob,
            ..NewMessage::EMPTY
        }
    }
}

fn blob_of(reply: &NewMessage<'_>) -> Bytes {
    let mut blob = Vec::with_capacity(reply.blob_len());
    put_blob(&mut blob, reply);
    Bytes::from(blob)
}

/// Returns the requester and the reply of a [`ForwardedReply::envelope`], or `None` for a barrier.
fn parse_envelope<'a>(envelope: &NewMessage<'a>) -> Option<(&'a str, NewMessage<'a>)> {
    let requester = str::from_utf8(envelope.routing_key.stored).ok()?;
    Some((requester, Blob::parse(envelope.body)?.as_new_message()))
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

    /// Delivers the reply in another node's [`ForwardedReply::envelope`].
    pub(crate) fn deliver_forwarded(&self, engine: &Engine, envelope: &NewMessage<'_>) {
        if let Some((name, reply)) = parse_envelope(envelope) {
            self.deliver_local(engine, name, &reply);
        }
    }

    /// Delivers a reply to those of the named requesters that still exist. Returns what the caller
    /// must stage for other nodes.
    #[must_use]
    pub(super) fn deliver<'a>(
        &self,
        engine: &Engine,
        names: &'a [QueueName],
        message: &NewMessage<'_>,
    ) -> Vec<ForwardedReply<'a>> {
        let delivered = if message.has_bcc {
            without_bcc(Properties::trusted(message.properties))
        } else {
            None
        };
        let reply = NewMessage {
            properties: delivered.as_deref().unwrap_or(message.properties),
            ..*message
        };
        let mut forwarded = Vec::new();
        let mut blob: Option<Bytes> = None;
        for name in names.iter().map(QueueName::as_str) {
            match remote_requester_node(engine, name) {
                Some((cluster, home)) => forwarded.push(ForwardedReply {
                    group: engine.open_remote_group(&*cluster, home),
                    requester: name,
                    blob: blob.get_or_insert_with(|| blob_of(&reply)).clone(),
                }),
                None => self.deliver_local(engine, name, &reply),
            }
        }
        forwarded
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
        channel
            .connection
            .after_direct_reply(reply.blob_len(), waiting);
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
    cluster.may_have_clients(home).then_some((cluster, home))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forwarded_reply_keeps_a_routing_key_that_is_not_its_requester() {
        let sent = NewMessage {
            routing_key: RoutingKey::new(b"audit\xff"),
            properties: &[16, 0, 2],
            body: b"result",
            ..NewMessage::EMPTY
        };
        let forwarded = ForwardedReply {
            group: GroupId(1),
            requester: "amq.rabbitmq.reply-to.xyz",
            blob: blob_of(&sent),
        };
        let (requester, reply) = parse_envelope(&forwarded.envelope()).unwrap();
        assert_eq!(requester, forwarded.requester);
        assert_eq!(reply.routing_key.bytes(), sent.routing_key.bytes());
        assert_eq!((reply.properties, reply.body), (sent.properties, sent.body));
    }

    #[test]
    fn a_barrier_carries_no_reply() {
        assert!(parse_envelope(&NewMessage::EMPTY).is_none());
    }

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
