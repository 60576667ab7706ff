//! Direct reply-to: requesters that consume from a pseudo-queue, and the replies that reach them
//! without any queue.
//!
//! Replies never wait and are never stored. Nobody is told about one that comes too late.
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
use crate::client::channel_state::Holder;
use crate::client::outbox::Outgoing;
use crate::client::trace::TraceCopy;
use crate::format::batch::NewMessage;
use crate::format::blind_copies::without_blind_copies;
use crate::format::message_view::MessageView;

/// The pseudo-queue that requesters consume from, and write into `reply_to`.
pub(crate) const REPLY_QUEUE: &str = "amq.rabbitmq.reply-to";

/// Requesters by the name that replies are published to. Bounded by one entry a channel.
#[derive(Default)]
pub(crate) struct Replies {
    requesters: DashMap<Box<str>, Requester>,
}

struct Requester {
    holder: Arc<Holder>,
    consumer_tag: ConsumerTag,
}

/// How a name relates to direct replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplyName {
    /// The pseudo-queue itself.
    Queue,
    /// A generated name.
    Requester,
}

impl ReplyName {
    /// `None` for the name of an ordinary queue.
    pub(crate) fn of(queue: &str) -> Option<Self> {
        if queue == REPLY_QUEUE {
            return Some(Self::Queue);
        }
        queue.starts_with(REPLY_PREFIX).then_some(Self::Requester)
    }
}

impl Replies {
    /// A channel of this node wants replies; answers the name that they are published to.
    pub(crate) fn open(
        &self,
        node: broker_core::metadata::NodeId,
        holder: &Arc<Holder>,
        consumer_tag: &ConsumerTag,
    ) -> QueueName {
        // rabbitmq: two words of base64, the second one padded; the suites of clients look for them
        let (requester, key) = (
            generated_name::suffix_of_node(node.0),
            generated_name::suffix(),
        );
        let name = QueueName::new(format!("{REPLY_PREFIX}{requester}.{key}=="));
        let requester = Requester {
            holder: holder.clone(),
            consumer_tag: consumer_tag.clone(),
        };
        self.requesters.insert(name.as_str().into(), requester);
        name
    }

    pub(crate) fn close(&self, name: &QueueName) {
        self.requesters.remove(name.as_str());
    }

    /// Whether somebody waits for replies under this name; on another node whoever it was is taken to.
    pub(crate) fn is_open(&self, engine: &Engine, name: &str) -> bool {
        self.requesters.contains_key(name) || home_of(engine, name).is_some()
    }

    /// Hands a reply to the requesters of these names that are still there, on whichever node.
    pub(crate) fn deliver(&self, engine: &Engine, names: &[QueueName], message: &NewMessage<'_>) {
        let shown = match message.has_bcc {
            true => without_blind_copies(Properties::trusted(message.properties)),
            false => None,
        };
        let reply = NewMessage {
            properties: shown.as_deref().unwrap_or(message.properties),
            ..*message
        };
        for name in names.iter().map(QueueName::as_str) {
            match home_of(engine, name) {
                Some((cluster, home)) => cluster.forward_reply(home, name, &reply),
                None => self.deliver_here(engine, name, &reply),
            }
        }
    }

    /// Hands a reply to the requester of this name on this node.
    pub(crate) fn deliver_here(&self, engine: &Engine, name: &str, reply: &NewMessage<'_>) {
        let Some((holder, consumer_tag)) = self.requester(name) else {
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
        let mut deliveries = holder.deliveries.lock();
        if !deliveries.open {
            return;
        }
        let deliver = Outgoing::Deliver {
            consumer_tag: consumer_tag.as_str(),
            delivery_tag: deliveries.unacked.pass().0,
            redelivered: false,
            message,
        };
        let options = &holder.session.options;
        options.outbox.push(holder.number, &[deliver]);
        drop(deliveries);
        if engine.firehose.runs_in(&options.vhost) {
            let copy = TraceCopy::delivered(&engine.firehose, &holder, &message, name, false);
            firehose::publish(engine, &options.vhost, copy);
        }
    }

    fn requester(&self, name: &str) -> Option<(Arc<Holder>, ConsumerTag)> {
        let requester = self.requesters.get(name)?;
        Some((requester.holder.clone(), requester.consumer_tag.clone()))
    }
}

/// The other node that made the name and the way to it, if it can be reached.
fn home_of(engine: &Engine, name: &str) -> Option<(Arc<dyn ClusterHooks>, NodeId)> {
    let cluster = engine.cluster()?;
    let home = NodeId(generated_name::node_in(name.strip_prefix(REPLY_PREFIX)?)?);
    cluster.is_linked_peer(home).then_some((cluster, home))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reply_names_are_told_from_ordinary_ones() {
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
