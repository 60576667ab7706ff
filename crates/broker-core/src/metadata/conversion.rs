//! The steps by which a durable classic queue becomes a quorum queue.
//!
//! The classic queue is the *source*. Its home fills a *copy*, a quorum queue with an id of its own that
//! clients cannot see. One change, the *switch*, then gives the copy the source's name and bindings, and ends
//! the source. So every state of the log has a queue that is wholly of one type. `crates/broker/conversion.md`
//! describes the whole.

mod target;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::event::MetadataEvent;
use super::file_objects::as_pairs;
use super::record::QueueRecord;
use super::{Metadata, check_capacity};
use crate::ids::QueueId;
use crate::names::{QueueName, VhostName};
use crate::refusal::{Refusal, Result};

/// The most conversions that wait, run or have failed.
pub const CONVERSIONS_MAX: usize = 10_000;

/// How far a conversion is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConversionPhase {
    /// It has no copy yet.
    Waiting,
    /// The copy is being filled, and clients notice nothing.
    Copying,
    /// Deliveries are paused, so that consumers can settle what they hold.
    Draining,
    /// Publishes wait too, and no message expires. Only this phase can end with the switch.
    Sealed,
    /// It has been undone.
    Failed,
}

impl ConversionPhase {
    /// Returns its name in the HTTP API and in logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Copying => "copying",
            Self::Draining => "draining",
            Self::Sealed => "sealed",
            Self::Failed => "failed",
        }
    }

    /// Returns whether the source delivers nothing.
    pub fn pauses_deliveries(self) -> bool {
        matches!(self, Self::Draining | Self::Sealed)
    }
}

/// The copy of one attempt. Its id is never used again, so a step that names it is void in another attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueCopy {
    /// The id that the queue has after the switch.
    pub id: QueueId,
    /// As in [`QueueRecord::group`].
    pub group: u32,
}

/// A conversion that has been requested, and has been neither completed nor cancelled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conversion {
    /// How far it is.
    pub phase: ConversionPhase,
    /// `None` while it waits, and after it has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<QueueCopy>,
    /// Why it has failed, and the next step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<Box<str>>,
}

impl Conversion {
    const WAITING: Self = Self {
        phase: ConversionPhase::Waiting,
        copy: None,
        failure: None,
    };

    /// Returns the id of its copy.
    pub fn copy_id(&self) -> Option<QueueId> {
        self.copy.map(|copy| copy.id)
    }
}

/// A step of a conversion. Operators take the first two, and the source's home takes the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the variant says what its fields are")]
pub enum ConversionStep {
    /// Requests the conversion of all these queues, or of none.
    Request {
        vhost: VhostName,
        queues: Vec<QueueName>,
    },
    /// Undoes a conversion, or forgets one that has failed.
    Cancel { vhost: VhostName, queue: QueueName },
    /// Creates the copy of a conversion that waits.
    Begin { source: QueueId, group: u32 },
    /// Enters another of the phases that have a copy.
    Enter {
        source: QueueId,
        copy: QueueId,
        phase: ConversionPhase,
    },
    /// Replaces a sealed source by its copy.
    Switch { source: QueueId, copy: QueueId },
    /// Drops the copy. The conversion then waits again, unless there is a `failure`.
    Undo {
        source: QueueId,
        copy: Option<QueueId>,
        failure: Option<Box<str>>,
    },
}

/// What has happened to a conversion.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the variant says what its fields are")]
pub enum ConversionEvent {
    /// It was requested.
    Requested,
    /// Its copy was created.
    CopyCreated { copy: Arc<QueueRecord> },
    /// It has entered another of the phases that have a copy.
    Entered {
        copy: QueueId,
        phase: ConversionPhase,
    },
    /// Its copy was dropped.
    CopyDropped { copy: QueueId },
    /// An operator has cancelled it.
    Cancelled,
    /// It has failed, and has been undone.
    Failed { why: Box<str> },
    /// The event's record has replaced this queue. Its `QueueReconfigured` follows.
    Switched { source: QueueId },
}

/// The part of the metadata that concerns conversions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Conversions {
    #[serde(with = "as_pairs")]
    by_source: BTreeMap<QueueId, Conversion>,
    /// The id of each converted queue, by its earlier one. A node that was cut off may still use that.
    #[serde(with = "as_pairs")]
    converted: BTreeMap<QueueId, QueueId>,
}

impl Conversions {
    pub(super) fn is_unused(&self) -> bool {
        self.by_source.is_empty() && self.converted.is_empty()
    }
}

impl Metadata {
    /// Returns the conversion of a classic queue.
    pub fn conversion_of(&self, source: QueueId) -> Option<&Conversion> {
        self.conversions.by_source.get(&source)
    }

    /// Returns all conversions, each with its source.
    pub fn conversions(&self) -> impl Iterator<Item = (QueueId, &Conversion)> {
        let all = self.conversions.by_source.iter();
        all.map(|(source, conversion)| (*source, conversion))
    }

    /// Returns the id of the quorum queue that has replaced this classic one, while it exists.
    pub fn converted_id(&self, source: QueueId) -> Option<QueueId> {
        self.conversions.converted.get(&source).copied()
    }

    /// Returns the records of all copies. They hold messages, but are not among [`Metadata::queues`].
    pub fn conversion_copies(&self) -> impl Iterator<Item = Arc<QueueRecord>> {
        self.conversions().filter_map(|(source, conversion)| {
            let copy = conversion.copy?;
            Some(Arc::new(self.copy_record(self.queues.get(&source)?, copy)))
        })
    }

    /// Returns the record of the queue or the copy with this id.
    pub fn queue_or_copy(&self, id: QueueId) -> Option<Arc<QueueRecord>> {
        let copy = || self.conversion_copies().find(|copy| copy.id == id);
        self.queues.get(&id).cloned().or_else(copy)
    }

    pub(super) fn check_conversion_step(&self, step: &ConversionStep) -> Result<()> {
        match step {
            ConversionStep::Request { vhost, queues } => {
                self.queues_to_convert(vhost, queues).map(drop)
            }
            ConversionStep::Cancel { vhost, queue } => self.queue_to_cancel(vhost, queue).map(drop),
            ConversionStep::Switch { source, copy } => self
                .sealed_source(*source, *copy)
                .map_or(Ok(()), |(record, _)| self.check_convertible(&record)),
            ConversionStep::Begin { .. }
            | ConversionStep::Enter { .. }
            | ConversionStep::Undo { .. } => Ok(()),
        }
    }

    pub(super) fn apply_conversion_step(
        &mut self,
        step: &ConversionStep,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        match step {
            ConversionStep::Request { vhost, queues } => {
                for source in self.queues_to_convert(vhost, queues)? {
                    self.set_conversion(source, Some(Conversion::WAITING), events);
                    self.push_conversion_event(source, ConversionEvent::Requested, events);
                }
            }
            ConversionStep::Cancel { vhost, queue } => {
                let source = self.queue_to_cancel(vhost, queue)?;
                self.set_conversion(source, None, events);
                self.push_conversion_event(source, ConversionEvent::Cancelled, events);
            }
            ConversionStep::Begin { source, group } => self.begin_copy(*source, *group, events),
            ConversionStep::Enter {
                source,
                copy,
                phase,
            } => self.enter_phase(*source, *copy, *phase, events),
            ConversionStep::Switch { source, copy } => {
                if let Some((record, copy)) = self.sealed_source(*source, *copy) {
                    self.check_convertible(&record)?;
                    self.switch(&record, copy, events);
                }
            }
            ConversionStep::Undo {
                source,
                copy,
                failure,
            } => self.undo(*source, *copy, failure.clone(), events),
        }
        Ok(())
    }

    /// Returns those of the queues whose conversion neither waits nor runs.
    fn queues_to_convert(
        &self,
        vhost: &VhostName,
        queues: &[QueueName],
    ) -> Result<BTreeSet<QueueId>> {
        let (mut sources, mut count) = (BTreeSet::new(), self.conversions.by_source.len());
        for queue in queues {
            self.check_conversion(vhost, queue)?;
            let id = self.usable_queue(vhost, queue.as_str(), None)?.id;
            match self.conversion_of(id).map(|conversion| conversion.phase) {
                None if sources.insert(id) => {
                    check_capacity("conversion", count, CONVERSIONS_MAX)?;
                    count += 1;
                }
                Some(ConversionPhase::Failed) => sources.extend([id]),
                None | Some(_) => {}
            }
        }
        Ok(sources)
    }

    fn queue_to_cancel(&self, vhost: &VhostName, queue: &QueueName) -> Result<QueueId> {
        let id = self.usable_queue(vhost, queue.as_str(), None)?.id;
        match self.conversion_of(id) {
            Some(_) => Ok(id),
            None => Err(Refusal::Conversion {
                queue: queue.clone(),
                vhost: vhost.clone(),
                why: "it has no conversion to cancel; one that is complete cannot be undone".into(),
            }),
        }
    }

    fn sealed_source(
        &self,
        source: QueueId,
        copy: QueueId,
    ) -> Option<(Arc<QueueRecord>, QueueCopy)> {
        let conversion = self.conversion_of(source)?;
        let is_sealed = conversion.phase == ConversionPhase::Sealed;
        let copy = conversion
            .copy
            .filter(|current| is_sealed && current.id == copy)?;
        Some((self.queues.get(&source)?.clone(), copy))
    }

    fn begin_copy(&mut self, source: QueueId, group: u32, events: &mut Vec<MetadataEvent>) {
        let waits = self.conversion_of(source) == Some(&Conversion::WAITING);
        let Some(record) = self.queues.get(&source).filter(|_| waits).cloned() else {
            return;
        };
        let id = QueueId(self.next_queue_id);
        self.next_queue_id += 1;
        let copy = QueueCopy { id, group };
        let conversion = Conversion {
            phase: ConversionPhase::Copying,
            copy: Some(copy),
            failure: None,
        };
        self.set_conversion(source, Some(conversion), events);
        let copy = Arc::new(self.copy_record(&record, copy));
        self.push_conversion_event(source, ConversionEvent::CopyCreated { copy }, events);
    }

    fn enter_phase(
        &mut self,
        source: QueueId,
        copy: QueueId,
        phase: ConversionPhase,
        events: &mut Vec<MetadataEvent>,
    ) {
        let Some(current) = self.conversion_of(source) else {
            return;
        };
        let has_copy = phase == ConversionPhase::Copying || phase.pauses_deliveries();
        if !has_copy || current.copy_id() != Some(copy) || current.phase == phase {
            return;
        }
        let next = Conversion {
            phase,
            ..current.clone()
        };
        self.set_conversion(source, Some(next), events);
        self.push_conversion_event(source, ConversionEvent::Entered { copy, phase }, events);
    }

    fn undo(
        &mut self,
        source: QueueId,
        copy: Option<QueueId>,
        failure: Option<Box<str>>,
        events: &mut Vec<MetadataEvent>,
    ) {
        let is_current = self.conversion_of(source).is_some_and(|current| {
            current.copy_id() == copy && current.phase != ConversionPhase::Failed
        });
        if !is_current {
            return;
        }
        let Some(why) = failure else {
            return self.set_conversion(source, Some(Conversion::WAITING), events);
        };
        let failed = Conversion {
            phase: ConversionPhase::Failed,
            copy: None,
            failure: Some(why.clone()),
        };
        self.set_conversion(source, Some(failed), events);
        self.push_conversion_event(source, ConversionEvent::Failed { why }, events);
    }

    /// Stores or removes a conversion. Drops a copy that it no longer has, and updates the source's settings.
    fn set_conversion(
        &mut self,
        source: QueueId,
        conversion: Option<Conversion>,
        events: &mut Vec<MetadataEvent>,
    ) {
        let kept = conversion.as_ref().and_then(Conversion::copy_id);
        let earlier = match conversion {
            Some(conversion) => self.conversions.by_source.insert(source, conversion),
            None => self.conversions.by_source.remove(&source),
        };
        if let Some(current) = self.queues.get(&source).cloned() {
            let record = Arc::new(self.with_queue_settings(QueueRecord::clone(&current)));
            if record.settings != current.settings {
                self.put_record(record.clone());
                events.push(MetadataEvent::QueueReconfigured { record });
            }
        }
        let dropped = earlier.as_ref().and_then(Conversion::copy_id);
        if let Some(copy) = dropped.filter(|_| dropped != kept) {
            self.push_conversion_event(source, ConversionEvent::CopyDropped { copy }, events);
        }
    }

    /// Replaces the record of a queue by one with the same id and the same route.
    fn put_record(&mut self, record: Arc<QueueRecord>) {
        let Some(earlier) = self.queues.insert(record.id, record.clone()) else {
            return;
        };
        self.queues_by_group.put(&record, Some(&earlier));
        if let Some(vhost) = self.vhosts.get_mut(&record.vhost) {
            vhost.update_queue(record);
        }
    }

    fn push_conversion_event(
        &self,
        queue: QueueId,
        change: ConversionEvent,
        events: &mut Vec<MetadataEvent>,
    ) {
        if let Some(record) = self.queues.get(&queue).cloned() {
            events.push(MetadataEvent::ConversionChanged { record, change });
        }
    }

    fn switch(&mut self, source: &QueueRecord, copy: QueueCopy, events: &mut Vec<MetadataEvent>) {
        self.conversions.by_source.remove(&source.id);
        self.conversions.converted.insert(source.id, copy.id);
        let record = Arc::new(self.converted_record(source, copy));
        self.unindex_queue(source);
        if let Some(vhost) = self.vhosts.get_mut(&source.vhost) {
            vhost.pass_bindings(source, copy.id);
        }
        self.put_queue(record.clone());
        let change = ConversionEvent::Switched { source: source.id };
        self.push_conversion_event(copy.id, change, events);
        events.push(MetadataEvent::QueueReconfigured { record });
    }

    /// Ends the conversions of the queues that these events have deleted.
    pub(super) fn end_conversions_of_deleted(&mut self, events: &mut Vec<MetadataEvent>) {
        if self.conversions.is_unused() {
            return;
        }
        let (mut dropped, mut replicated) = (Vec::new(), BTreeSet::new());
        for event in events.iter() {
            let MetadataEvent::QueueDeleted { record, .. } = event else {
                continue;
            };
            replicated.extend(record.kind.is_replicated().then_some(record.id));
            let ended = self.conversions.by_source.remove(&record.id);
            if let Some(copy) = ended.as_ref().and_then(Conversion::copy_id) {
                dropped.push(MetadataEvent::ConversionChanged {
                    record: record.clone(),
                    change: ConversionEvent::CopyDropped { copy },
                });
            }
        }
        events.extend(dropped);
        if !replicated.is_empty() {
            let converted = &mut self.conversions.converted;
            converted.retain(|_, id| !replicated.contains(id));
        }
    }
}
