//! Creates the default dead-letter queues, and keeps them apart from the limits of tenants.
//!
//! A queue is one because of its record, not of its name. A queue that an earlier release created
//! with that name keeps its own settings, and receives the dead letters all the same.

use amqp::Table;

use super::event::MetadataEvent;
use super::queue_checks::with_type;
use super::vhost::Vhost;
use super::{ExchangeRecord, Metadata, MetadataChange, QueueDeclaration, QueueId};
use crate::dead_letter::{DEFAULT_DEAD_LETTER_QUEUE, DeadLetterCause, DeadLetterRules};
use crate::names::{QueueName, VhostName};
use crate::refusal::Result;
use crate::settings::QueueKind;

impl MetadataChange {
    /// Returns the change that creates the default dead-letter queue of a vhost.
    pub fn create_default_dead_letter_queue(vhost: VhostName) -> Self {
        Self::CreateDefaultDeadLetterQueue(QueueDeclaration {
            vhost,
            queue: QueueName::new(DEFAULT_DEAD_LETTER_QUEUE),
            server_named: false,
            durable: true,
            exclusive: false,
            auto_delete: false,
            arguments: with_type(&Table::new(), QueueKind::Quorum),
            connection: None,
            user: None,
            node: Default::default(),
            groups: 1,
            group: None,
        })
    }
}

impl Metadata {
    /// Returns the default dead-letter queues of all vhosts.
    pub fn default_dead_letter_queues(&self) -> impl ExactSizeIterator<Item = QueueId> {
        self.default_dead_letter_queues.iter().copied()
    }

    /// Returns whether a vhost exists, but has no queue with the name of the default dead-letter queue.
    pub fn lacks_default_dead_letter_queue(&self, vhost: &VhostName) -> bool {
        let found = self.vhost(vhost);
        found.is_ok_and(|found| found.queue(DEFAULT_DEAD_LETTER_QUEUE).is_none())
    }

    /// Returns whether the due messages of a delayed exchange go to the default dead-letter queue if they
    /// have no route.
    pub fn keeps_unrouted_of(&self, exchange: &ExchangeRecord) -> bool {
        let is_on = self.defaults.quorum.default_dead_letter_queue;
        let rules =
            DeadLetterRules::without_settings(is_on, !exchange.durable || exchange.auto_delete);
        rules.way(DeadLetterCause::DueWithoutRoute).is_kept()
    }

    /// Returns the number of queues that count against a vhost's `max-queues`.
    pub(super) fn limited_queues_of(vhost: &Vhost) -> u64 {
        let named = vhost.queue(DEFAULT_DEAD_LETTER_QUEUE);
        let is_exempt = named.is_some_and(|queue| queue.is_default_dead_letter_queue);
        vhost.queue_count() as u64 - u64::from(is_exempt)
    }

    /// Returns the number of queues that count against the cluster's limit.
    pub(super) fn limited_queues(&self) -> u64 {
        (self.queues.len() - self.default_dead_letter_queues.len()) as u64
    }

    pub(super) fn create_default_dead_letter_queue(
        &mut self,
        wanted: &QueueDeclaration,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        if self
            .vhost(&wanted.vhost)?
            .queue(wanted.queue.as_str())
            .is_none()
        {
            let mut record = self.new_queue_record(wanted, QueueKind::Quorum);
            record.is_default_dead_letter_queue = true;
            self.add_queue(record, events);
        }
        Ok(())
    }
}
