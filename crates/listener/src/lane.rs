//! A lane: the channel of one consumer, through which its deliveries are settled.

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;

use lapin::options::{BasicAckOptions, BasicNackOptions, BasicRejectOptions};
use lapin::types::DeliveryTag;
use lapin::{Channel, ConnectionStatus};
use parking_lot::Mutex;

use crate::control_exchange::ControlExchanges;

/// The broker stores no more of a reason than this.
const REASON_BYTES_MAX: usize = 1024;

pub(crate) struct Lane {
    pub(crate) channel: Channel,
    connection: ConnectionStatus,
    control: Arc<ControlExchanges>,
    /// Present if acknowledgements are batched.
    batch: Option<Mutex<AckBatch>>,
    /// Held while a batch is sent. Otherwise a later batch could overtake it and acknowledge its
    /// tags a second time, which closes the channel.
    sending: tokio::sync::Mutex<()>,
}

impl Lane {
    pub(crate) fn new(
        channel: Channel,
        connection: ConnectionStatus,
        control: Arc<ControlExchanges>,
        messages_per_ack: usize,
    ) -> Self {
        Self {
            channel,
            connection,
            control,
            batch: (messages_per_ack > 1).then(|| Mutex::new(AckBatch::new(messages_per_ack))),
            sending: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.channel.status().connected() && self.connection.connected()
    }

    /// Records a delivery. Must be called in the order of delivery.
    pub(crate) fn received(&self, tag: DeliveryTag) {
        if let Some(batch) = &self.batch {
            batch.lock().unfinished.insert(tag);
        }
    }

    /// Acknowledges a delivery, now or with its batch. Like the other ways to settle, it returns
    /// false if the channel has closed.
    pub(crate) async fn ack(&self, tag: DeliveryTag) -> bool {
        let Some(batch) = &self.batch else {
            return self
                .channel
                .basic_ack(tag, BasicAckOptions::default())
                .await
                .is_ok();
        };
        if batch.lock().finish(tag, true) {
            self.flush().await;
        }
        self.is_open()
    }

    pub(crate) async fn reject(&self, tag: DeliveryTag, requeue: bool) -> bool {
        let sent = self
            .channel
            .basic_reject(tag, BasicRejectOptions { requeue })
            .await;
        self.settled_without_ack(tag).await;
        sent.is_ok()
    }

    pub(crate) async fn requeue(&self, tag: DeliveryTag) -> bool {
        let sent = self.nack(tag, false).await;
        self.settled_without_ack(tag).await;
        sent.is_ok()
    }

    /// Requeues every delivery that has not been settled.
    pub(crate) async fn requeue_all(&self) {
        // If the channel has closed, the broker has requeued them already.
        let _ = self.nack(0, true).await;
    }

    async fn nack(&self, tag: DeliveryTag, multiple: bool) -> lapin::Result<()> {
        let requeue = true;
        self.channel
            .basic_nack(tag, BasicNackOptions { multiple, requeue })
            .await
    }

    /// Lets batches pass a tag. Until its reject has been sent, a batch would acknowledge it.
    async fn settled_without_ack(&self, tag: DeliveryTag) {
        if self
            .batch
            .as_ref()
            .is_some_and(|batch| batch.lock().finish(tag, false))
        {
            self.flush().await;
        }
    }

    /// Sends the acknowledgements that have been collected.
    pub(crate) async fn flush(&self) {
        let Some(batch) = &self.batch else { return };
        let _sending = self.sending.lock().await;
        let acks = batch.lock().take();
        let send = |(tag, multiple)| self.channel.basic_ack(tag, BasicAckOptions { multiple });
        // They can only fail with the channel, and the broker then delivers the messages again.
        futures::future::join_all(acks.into_iter().map(send)).await;
    }

    pub(crate) fn can_extend(&self) -> bool {
        self.control.deadline.is_available()
    }

    /// Restarts the broker's acknowledgement timeout of a delivery. Returns whether it did.
    pub(crate) async fn extend(&self, tag: DeliveryTag) -> bool {
        self.is_open()
            && self
                .control
                .deadline
                .send(self.channel.id(), tag, &[])
                .await
    }

    /// Tells the broker why a delivery is about to be rejected, if it can store that.
    pub(crate) async fn give_reason(&self, tag: DeliveryTag, reason: &str) {
        let reason = &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)];
        if self.is_open() {
            self.control
                .reason
                .send(self.channel.id(), tag, reason.as_bytes())
                .await;
        }
    }
}

/// The acknowledgements that a lane has not sent yet.
struct AckBatch {
    size: usize,
    unfinished: BTreeSet<DeliveryTag>,
    handled: Vec<DeliveryTag>,
}

impl AckBatch {
    fn new(size: usize) -> Self {
        Self {
            size,
            unfinished: BTreeSet::new(),
            handled: Vec::new(),
        }
    }

    /// Records the end of a delivery. Returns whether to send the batch now: it is full, or no
    /// other delivery could join it.
    fn finish(&mut self, tag: DeliveryTag, needs_ack: bool) -> bool {
        self.unfinished.remove(&tag);
        self.handled.extend(needs_ack.then_some(tag));
        self.handled.len() >= self.size || (self.unfinished.is_empty() && !self.handled.is_empty())
    }

    /// Returns the tags to acknowledge, each with its `multiple` flag. One acknowledgement covers
    /// all tags before the first unfinished delivery.
    fn take(&mut self) -> Vec<(DeliveryTag, bool)> {
        let first_unfinished = self.unfinished.first().copied().unwrap_or(DeliveryTag::MAX);
        let handled = mem::take(&mut self.handled).into_iter();
        let (before, after): (Vec<_>, Vec<_>) = handled.partition(|&tag| tag < first_unfinished);
        let covering = before.into_iter().max().map(|tag| (tag, true));
        covering
            .into_iter()
            .chain(after.into_iter().map(|tag| (tag, false)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_never_covers_an_unfinished_delivery() {
        let mut batch = AckBatch::new(3);
        batch.unfinished.extend(1..=6);
        assert!(!batch.finish(2, true) && !batch.finish(1, true) && !batch.finish(3, false));
        assert!(batch.finish(5, true));
        assert_eq!(batch.take(), [(2, true), (5, false)]);
        assert!(!batch.finish(4, true));
        assert!(batch.finish(6, false), "nothing else can join the batch");
        assert_eq!(batch.take(), [(4, true)]);
    }
}
