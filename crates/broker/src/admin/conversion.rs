//! Starts, shows and cancels the conversions of classic queues to quorum queues.

use broker_core::consequences::{Consent, ConversionPlan};
use broker_core::metadata::{ConversionPhase, ConversionStep, Metadata, MetadataChange, QueueId};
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

/// A conversion without its counts, and its source and its copy if it runs.
type Uncounted = (ConversionProgress, Option<[QueueId; 2]>);

fn uncounted(metadata: &Metadata, source: QueueId) -> Option<Uncounted> {
    let (conversion, record) = (
        metadata.conversion_of(source)?,
        metadata.queue_by_id(source)?,
    );
    let row = ConversionProgress {
        vhost: record.vhost.clone(),
        queue: record.name.clone(),
        phase: conversion.phase,
        failure: conversion.failure.clone(),
        messages: None,
        copied: None,
    };
    Some((row, conversion.copy_id().map(|copy| [source, copy])))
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
        let rows = {
            let metadata = self.metadata();
            let all = metadata.conversions();
            let rows = all.filter_map(|(source, _)| uncounted(&metadata, source));
            Vec::from_iter(rows.filter(|(row, _)| vhost.is_none_or(|vhost| *vhost == row.vhost)))
        };
        let mut rows = self.count_conversions(rows).await;
        rows.sort_by(|one, other| (&one.vhost, &one.queue).cmp(&(&other.vhost, &other.queue)));
        rows
    }

    /// Returns the conversion of one queue, unless it is complete or cancelled.
    pub async fn conversion_of(&self, queue: QueueId) -> Option<ConversionProgress> {
        let row = uncounted(&self.metadata(), queue)?;
        self.count_conversions(vec![row]).await.pop()
    }

    async fn count_conversions(&self, mut rows: Vec<Uncounted>) -> Vec<ConversionProgress> {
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
        Vec::from_iter(rows.into_iter().map(|(row, _)| row))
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
