//! Decides which queues can be converted, and what they become.

use std::borrow::Cow;
use std::sync::Arc;

use amqp::Table;

use super::{ConversionPhase, QueueCopy};
use crate::arguments::{
    QUEUE_LEADER_LOCATOR, QUEUE_MASTER_LOCATOR, check_queue_arguments, queue_argument_names,
};
use crate::ids::QueueId;
use crate::internal_purpose::INTERNAL_PURPOSE;
use crate::metadata::exchange::RESERVED_PREFIX;
use crate::metadata::queue_checks::with_type;
use crate::metadata::{EARLIER_ARGUMENTS_MAX, Metadata, QueueRecord};
use crate::names::{QueueName, VhostName};
use crate::refusal::{Refusal, Result};
use crate::settings::{QueueKind, QueueSettings};

const NEW_QUEUE_STEP: &str =
    "declare a quorum queue with another name, and point the clients at it";

impl Metadata {
    /// Checks that a queue can be converted to a quorum queue.
    ///
    /// # Errors
    /// `Conversion` with the reason, `QueueNotFound` and `VhostNotFound`.
    pub fn check_conversion(&self, vhost: &VhostName, queue: &QueueName) -> Result<()> {
        self.check_can_convert()?;
        match self.vhost(vhost)?.queue(queue.as_str()) {
            Some(record) => self.check_convertible(record),
            None => Err(Refusal::QueueNotFound {
                queue: queue.clone(),
                vhost: vhost.clone(),
            }),
        }
    }

    pub(super) fn check_convertible(&self, record: &QueueRecord) -> Result<()> {
        let (queue, vhost) = (&record.name, &record.vhost);
        let work = record.settings.work.as_deref();
        let lacks =
            |what: &str| format!("{what}, which a quorum queue cannot be; {NEW_QUEUE_STEP}");
        let why = if record.kind != QueueKind::Classic {
            let kind = record.kind.name();
            format!("its type is {kind}, and only a classic queue can be converted")
        } else if record.exclusive_owner.is_some() {
            lacks("it is exclusive")
        } else if record.auto_delete {
            lacks("it is auto-delete")
        } else if !record.durable {
            lacks("it is transient")
        } else if queue.as_str().starts_with(RESERVED_PREFIX) {
            lacks("it is named by the broker")
        } else if record.is_default_dead_letter_queue
            || record.arguments.contains_key(INTERNAL_PURPOSE)
        {
            "the broker manages this queue; change the settings from which it was made".to_owned()
        } else if work.is_some_and(|work| work.groups.is_some() || work.deduplication.is_some()) {
            format!(
                "its message groups or deduplication keys would be lost; remove those settings \
                 for the conversion, or {NEW_QUEUE_STEP}"
            )
        } else {
            let arguments = self.converted_arguments(record);
            match check_queue_arguments(QueueKind::Quorum, &arguments, queue, vhost) {
                Ok(()) => return Ok(()),
                Err(refusal) => format!("{refusal}; change that argument first"),
            }
        };
        Err(Refusal::Conversion {
            queue: queue.clone(),
            vhost: vhost.clone(),
            why: why.into(),
        })
    }

    /// Returns the arguments that a classic queue has after its conversion. Those that only classic queues
    /// have are left out.
    pub fn converted_arguments(&self, source: &QueueRecord) -> Table {
        let mut arguments = with_type(&source.arguments, QueueKind::Quorum);
        if let Some(locator) = arguments.remove(QUEUE_MASTER_LOCATOR)
            && !arguments.contains_key(QUEUE_LEADER_LOCATOR)
        {
            arguments.insert(QUEUE_LEADER_LOCATOR, locator);
        }
        for name in queue_argument_names(QueueKind::Classic) {
            if queue_argument_names(QueueKind::Quorum).all(|other| other != name) {
                arguments.remove(name);
            }
        }
        arguments
    }

    /// Returns the record that replaces the source at the switch.
    pub(super) fn converted_record(&self, source: &QueueRecord, copy: QueueCopy) -> QueueRecord {
        let mut earlier = source.earlier_arguments.to_vec();
        earlier.push(source.arguments.clone());
        self.with_queue_settings(QueueRecord {
            id: copy.id,
            kind: QueueKind::Quorum,
            group: copy.group,
            arguments: self.converted_arguments(source).into(),
            earlier_arguments: earlier[earlier.len().saturating_sub(EARLIER_ARGUMENTS_MAX)..]
                .into(),
            ..source.clone()
        })
    }

    /// Returns the record of a copy. It has no rule by which a message could leave it.
    pub(super) fn copy_record(&self, source: &QueueRecord, copy: QueueCopy) -> QueueRecord {
        let settings = QueueSettings {
            paused: true,
            is_being_converted: true,
            // A queue reads this only when it is created.
            single_active_consumer: source.settings.single_active_consumer,
            ..QueueSettings::default()
        };
        QueueRecord {
            id: copy.id,
            kind: QueueKind::Quorum,
            group: copy.group,
            settings: Arc::new(settings),
            ..source.clone()
        }
    }

    /// Returns a queue's settings with the effect of its conversion.
    pub(in crate::metadata) fn with_conversion_phase(
        &self,
        queue: QueueId,
        settings: Arc<QueueSettings>,
    ) -> Arc<QueueSettings> {
        match self.conversion_of(queue).map(|conversion| conversion.phase) {
            Some(phase) if phase.pauses_deliveries() => Arc::new(QueueSettings {
                paused: true,
                is_being_converted: phase == ConversionPhase::Sealed,
                ..QueueSettings::clone(&settings)
            }),
            _ => settings,
        }
    }

    /// Returns the record of a classic queue as it would be after a switch now, but with the same id.
    pub fn as_converted(&self, source: &QueueRecord) -> QueueRecord {
        let (id, group) = (source.id, 0);
        self.converted_record(source, QueueCopy { id, group })
    }

    /// Returns the queues whose conversion has been requested since `before`.
    pub(crate) fn requested_since(&self, before: &Self) -> Vec<Arc<QueueRecord>> {
        let is_active = |metadata: &Self, source: QueueId| {
            let conversion = metadata.conversion_of(source);
            conversion.is_some_and(|conversion| conversion.phase != ConversionPhase::Failed)
        };
        let sources = self.conversions().map(|(source, _)| source);
        let new = sources.filter(|source| is_active(self, *source) && !is_active(before, *source));
        Vec::from_iter(new.filter_map(|source| self.queues.get(&source).cloned()))
    }

    /// Returns this metadata with those queues as quorum queues. It serves only to compare outcomes.
    pub(crate) fn with_requested_as_converted(&self, before: &Self) -> Cow<'_, Self> {
        let mut result = Cow::Borrowed(self);
        for source in self.requested_since(before) {
            let record = Arc::new(self.as_converted(&source));
            result.to_mut().put_record(record);
        }
        result
    }
}
