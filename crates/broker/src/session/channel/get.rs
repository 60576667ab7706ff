//! `basic.get`, for local and remote queues.

use broker_core::permission::Operation;
use broker_core::{QueueName, Refusal};

use super::Channel;
use super::consume::{call_refusal, refusal};
use crate::client::trace::TraceCopy;
use crate::engine::firehose;
use crate::format::batch::Blob;
use crate::format::message_ref::LoadedBlob;
use crate::format::message_view::MessageView;
use crate::queue::deliver::shown_properties;
use crate::queue::get::Fetched;
use crate::queue::{After, Queue};
use crate::replication::proxy::queue_ops::RemoteGot;
use crate::stats::traffic::QueueTraffic;

/// A message returned by `basic.get`.
#[derive(Debug)]
pub struct GotMessage {
    /// The delivery tag on its channel.
    pub delivery_tag: u64,
    /// Whether the message has been delivered before.
    pub redelivered: bool,
    /// The number of ready messages left in the queue.
    pub message_count: u32,
    loaded: LoadedBlob,
    properties: Option<Vec<u8>>,
}

impl GotMessage {
    /// Calls `f` with the message. Returns `None` if the stored message is damaged.
    pub fn with_view<R>(&self, f: impl FnOnce(MessageView<'_>) -> R) -> Option<R> {
        let blob: Blob<'_> = self.loaded.blob()?;
        let mut view = blob.view(self.loaded.owner());
        if let Some(properties) = &self.properties {
            view.properties = properties;
        }
        Some(f(view))
    }
}

impl Channel {
    /// Handles `basic.get`. Returns `None` if the queue is empty.
    ///
    /// # Errors
    /// Access is refused, or the queue is missing, locked or does not support `basic.get`.
    pub async fn get(
        &mut self,
        queue: QueueName,
        no_ack: bool,
    ) -> Result<Option<GotMessage>, Refusal> {
        self.settle_down().await;
        let queue = self.named(queue)?;
        self.access.check(
            &self.node,
            &Operation::QueueRead {
                queue: queue.as_str(),
            },
        )?;
        if self.is_open_reply_name(&queue) {
            let vhost = self.vhost();
            return Err(Refusal::VolatileQueueGet { queue, vhost });
        }
        let queue = self.live(&*self.open_queue(&queue)?)?;
        // Skip this for an empty replicated queue, or polling clients would keep the log busy.
        if !queue.lane.is_replicated() || queue.counts().ready > 0 {
            self.mark_first(&queue).await;
        }
        // Released on return. By then the message is counted as unacked, or there is none.
        let _place = self.node.engine.fetching(&self.holder, no_ack)?;
        if self.node.is_away(&queue) || self.node.withholds(queue.lane) {
            let got = self.node.get_away(&queue, &self.holder, no_ack).await;
            if let Some(got) = got.map_err(|error| call_refusal(error, &queue))? {
                return Ok(got.map(|got| self.got_away(&queue, got, no_ack)));
            }
        }
        queue.touch();
        self.holder.session.flow.note_consumes();
        let mut after = After::default();
        let got = queue.get(&self.node, &self.holder, no_ack, &mut after);
        self.node.carry_out(&queue, after);
        let Some(Fetched { got, loaded }) = got.map_err(|fault| refusal(fault, &queue))? else {
            let empty = QueueTraffic {
                get_empty: 1,
                ..QueueTraffic::default()
            };
            self.holder.deliveries.lock().taken.add(queue.id, empty);
            return Ok(None);
        };
        let delivery = got.delivery;
        let properties = loaded
            .blob()
            .and_then(|blob| shown_properties(queue.kind, &delivery, &blob));
        let mut deliveries = self.holder.deliveries.lock();
        deliveries.got(queue.id, no_ack, delivery.redelivered);
        let delivery_tag = match no_ack {
            true => deliveries.unacked.pass().0,
            false => {
                deliveries.touch(queue.id, |id| self.node.has_queue(id));
                deliveries.unacked.push(queue.id, delivery.entry, None).0
            }
        };
        drop(deliveries);
        if no_ack {
            self.node.taken_for_good(&queue, delivery.entry);
        }
        let got = GotMessage {
            delivery_tag,
            redelivered: delivery.redelivered,
            message_count: u32::try_from(got.ready_left).unwrap_or(u32::MAX),
            loaded,
            properties,
        };
        self.tell_taken(&queue, &got);
        Ok(Some(got))
    }

    /// Records the delivery of a message that was fetched from a remote queue.
    fn got_away(&mut self, queue: &Queue, got: RemoteGot, no_ack: bool) -> GotMessage {
        let RemoteGot {
            entry,
            redelivered,
            ready_left,
            message,
        } = got;
        let mut deliveries = self.holder.deliveries.lock();
        deliveries.got(queue.id, no_ack, redelivered);
        deliveries.touch(queue.id, |id| self.node.has_queue(id));
        let delivery_tag = match no_ack {
            true => deliveries.unacked.pass().0,
            false => deliveries.unacked.push(queue.id, entry, None).0,
        };
        drop(deliveries);
        if no_ack {
            self.node.taken_for_good(queue, entry);
        }
        let got = GotMessage {
            delivery_tag,
            redelivered,
            message_count: u32::try_from(ready_left).unwrap_or(u32::MAX),
            loaded: message,
            properties: None,
        };
        self.tell_taken(queue, &got);
        got
    }

    /// Publishes a firehose copy of a fetched message, if its vhost is traced.
    fn tell_taken(&self, queue: &Queue, got: &GotMessage) {
        let (node, holder) = (&self.node, &self.holder);
        if !node.firehose.runs_in(&queue.vhost) {
            return;
        }
        let name = queue.name.as_str();
        let told = |view: MessageView<'_>| {
            TraceCopy::delivered(&node.firehose, holder, &view, name, got.redelivered)
        };
        firehose::publish(node, &queue.vhost, got.with_view(told).flatten());
    }
}
