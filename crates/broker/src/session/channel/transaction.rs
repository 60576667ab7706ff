//! Transactions: publishes and settlements are buffered until `tx.commit`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use broker_core::Refusal;
use broker_core::channel::TransactionParts;

use super::Channel;
use super::prepare::PreparedPublish;
use super::publish::Publish;
use super::transaction_buffer::{TransactionBuffer, UncommittedBytes};
use crate::log::completion::CommitReceipt;

/// A publish that waits for the commit.
pub(super) struct UncommittedPublish {
    exchange: String,
    routing_key: Vec<u8>,
    mandatory: bool,
    property_bytes: usize,
    body_bytes: usize,
    content: UncommittedBytes,
    prepared: PreparedPublish,
}

impl Channel {
    /// Handles `tx.select`.
    ///
    /// # Errors
    /// The channel is in confirm mode.
    pub fn tx_select(&mut self) -> Result<(), Refusal> {
        self.mode.select_tx()?;
        self.state
            .facts
            .transactional
            .store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Buffers a publish until the commit.
    pub(super) fn buffer_publish(
        &mut self,
        publish: &Publish<'_>,
        prepared: PreparedPublish,
    ) -> Result<(), Refusal> {
        let previous = self.transaction.publishes().last();
        // Count the entry twice, because the vector of publishes doubles when it grows.
        let overhead_bytes = 2 * size_of::<UncommittedPublish>()
            + publish.exchange.len()
            + publish.routing_key.len()
            + prepared.heap_bytes(previous.map(|held| &held.prepared));
        let store = self
            .uncommitted
            .get_or_insert_with(|| Box::new(TransactionBuffer::new(self.node.clone())));
        let content = store.push([publish.properties, publish.body], overhead_bytes as u64)?;
        self.transaction.publish(UncommittedPublish {
            exchange: publish.exchange.to_owned(),
            routing_key: publish.routing_key.to_owned(),
            mandatory: publish.mandatory,
            property_bytes: publish.properties.len(),
            body_bytes: publish.body.len(),
            content,
            prepared,
        })?;
        self.update_uncommitted_counts();
        Ok(())
    }

    /// Updates the counts of publishes and settled deliveries that wait for the commit.
    pub(super) fn update_uncommitted_counts(&self) {
        let facts = &self.state.facts;
        let publishes = self.transaction.publishes().len() as u64;
        let acks = self.transaction.len() as u64 - publishes;
        facts.uncommitted.store(publishes, Ordering::Relaxed);
        facts.uncommitted_acks.store(acks, Ordering::Relaxed);
    }

    /// Handles `tx.commit`: executes the buffered publishes and settlements, and returns true when
    /// they are all safe. Returns false if a message is parked for its queue. In that case
    /// [`Outgoing::CommitOk`](crate::Outgoing::CommitOk) is sent later.
    ///
    /// # Errors
    /// The channel is not transactional, or a queue refused a message.
    pub async fn tx_commit(&mut self) -> Result<bool, Refusal> {
        self.mode.check_tx()?;
        let is_free =
            |held: &UncommittedPublish| held.prepared.skips_admission(&self.node, held.body_bytes);
        if !self.transaction.publishes().iter().all(is_free) {
            self.node.flow.check_commit_capacity()?;
        }
        let TransactionParts {
            publishes,
            settlements,
        } = self.transaction.commit();
        self.update_uncommitted_counts();
        let receipt = Arc::new(CommitReceipt::default());
        if let Some(mut store) = self.uncommitted.take() {
            for held in publishes {
                self.commit_publish(held, &mut store, &receipt)?;
                // A transaction can be larger than the limit of the write backlog.
                if self.node.write_backlog.is_high() {
                    self.end_turn();
                    self.node.write_backlog.wait_drained().await;
                }
            }
        }
        if !settlements.is_empty() {
            // rabbitmq: the published messages are in their queues before any message is requeued.
            self.flush_and_wait().await;
        }
        self.state.deliveries.lock().commit();
        for (how, items) in settlements {
            self.settles
                .extend(items.iter().map(|item| (item.queue, item.entry, how)));
        }
        self.flush_and_wait().await;
        let done = receipt.complete_part();
        match done && receipt.was_refused() {
            true => Err(Refusal::PartialTransaction),
            false => Ok(done),
        }
    }

    fn commit_publish(
        &mut self,
        mut held: UncommittedPublish,
        store: &mut TransactionBuffer,
        receipt: &Arc<CommitReceipt>,
    ) -> Result<(), Refusal> {
        held.prepared.remove_deleted_queues(&self.node);
        let content = store.take(held.content)?;
        let (properties, body) = content.split_at(held.property_bytes);
        let publish = Publish {
            exchange: &held.exchange,
            routing_key: &held.routing_key,
            mandatory: held.mandatory,
            immediate: false,
            properties,
            body,
        };
        self.send(&publish, &held.prepared, Some(receipt));
        Ok(())
    }

    /// Handles `tx.rollback`: drops the buffered publishes, and makes the settled deliveries
    /// unacked again.
    ///
    /// # Errors
    /// The channel is not transactional.
    // rabbitmq: nothing is requeued by a rollback.
    pub fn tx_rollback(&mut self) -> Result<(), Refusal> {
        self.mode.check_tx()?;
        self.uncommitted = None;
        let mut deliveries = self.state.deliveries.lock();
        self.transaction.rollback(&mut deliveries.unacked);
        deliveries.uncommitted = Vec::new();
        deliveries.update_quotas();
        drop(deliveries);
        self.update_uncommitted_counts();
        Ok(())
    }
}
