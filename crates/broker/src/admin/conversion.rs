//! Starts, shows and cancels the conversions of classic queues to quorum queues.

use broker_core::consequences::{Consent, ConversionPlan};
use broker_core::metadata::{ConversionPhase, ConversionStep, MetadataChange, QueueId};
use broker_core::{QueueName, Refusal, VhostName};

use crate::broker::Broker;
use crate::session::change::Decision;

/// A conversion that waits, runs or has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConversionProgress {
    /// The vhost.
    pub vhost: VhostName,
    /// The queue.
    pub queue: QueueName,
    /// How far it is.
    pub phase: ConversionPhase,
    /// Why it has failed, and the next step.
    pub failure: Option<Box<str>>,
    /// The messages in the queue. `None` unless the conversion runs and they could be counted.
    pub messages: Option<u64>,
    /// How many of them the copy has.
    pub copied: Option<u64>,
}

impl Broker {
    /// Previews a plan, and requests its conversions if `consent` covers their losses. Without a `consent`,
    /// this is a dry run. Each node then converts its queues in the background, a few at a time.
    pub async fn convert_queues(
        &self,
        plan: &ConversionPlan,
        consent: Option<&Consent>,
    ) -> Decision<Result<(), Refusal>> {
        let request = async {
            match plan.change() {
                Some(change) => self.apply(&change).await.map(drop),
                None => Ok(()),
            }
        };
        self.change(plan, consent, request).await
    }

    /// Returns the conversions of one vhost or of all, ordered by vhost and queue. One that is complete or
    /// cancelled is not listed.
    pub async fn conversions(&self, vhost: Option<&VhostName>) -> Vec<ConversionProgress> {
        let mut rows = self.listed_conversions(vhost);
        let running = rows.iter().filter_map(|(_, queues)| *queues);
        let queues = Vec::from_iter(running.flatten());
        let counts = self.node().current_queue_counts(&queues).await;
        for (row, queues) in &mut rows {
            if let Some(queues) = *queues {
                let [messages, copied] =
                    queues.map(|queue| counts.get(&queue).map(|counts| counts.messages()));
                // The copy keeps a consumed message for a while.
                row.copied = copied.map(|copied| copied.min(messages.unwrap_or(copied)));
                row.messages = messages;
            }
        }
        let mut rows = Vec::from_iter(rows.into_iter().map(|(row, _)| row));
        rows.sort_by(|one, other| (&one.vhost, &one.queue).cmp(&(&other.vhost, &other.queue)));
        rows
    }

    /// Returns the conversions without their counts, and for each that runs its source and its copy.
    fn listed_conversions(
        &self,
        vhost: Option<&VhostName>,
    ) -> Vec<(ConversionProgress, Option<[QueueId; 2]>)> {
        let metadata = self.metadata();
        let mut rows = Vec::new();
        for (source, conversion) in metadata.conversions() {
            if let Some(record) = metadata.queue_by_id(source)
                && vhost.is_none_or(|vhost| *vhost == record.vhost)
            {
                let row = ConversionProgress {
                    vhost: record.vhost.clone(),
                    queue: record.name.clone(),
                    phase: conversion.phase,
                    failure: conversion.failure.clone(),
                    messages: None,
                    copied: None,
                };
                rows.push((row, conversion.copy_id().map(|copy| [source, copy])));
            }
        }
        rows
    }

    /// Undoes the conversion of a queue, or forgets one that has failed.
    ///
    /// # Errors
    /// `Conversion` if the queue has none, as after the switch. Otherwise those of [`Broker::apply`].
    pub async fn cancel_conversion(
        &self,
        vhost: &VhostName,
        queue: &QueueName,
    ) -> Result<(), Refusal> {
        let step = ConversionStep::Cancel {
            vhost: vhost.clone(),
            queue: queue.clone(),
        };
        let change = MetadataChange::ConvertQueues { step };
        self.apply(&change).await.map(drop)
    }
}
