//! Changes the arguments of an existing queue, and keeps the earlier ones so that applications which
//! still declare those go on working.

use std::sync::Arc;

use amqp::{Table, TableIndex, Value};

use super::Metadata;
use super::event::MetadataEvent;
use super::queue_checks::with_type;
use super::record::QueueRecord;
use crate::arguments::{
    MAX_CONSUMERS, MAX_WAIT, QUEUE_TYPE, check_dead_letter_exchange, check_positive,
    check_queue_arguments, is_same_argument, queue_argument_names,
};
use crate::internal_purpose::INTERNAL_PURPOSE;
use crate::names::{QueueName, VhostName};
use crate::refusal::{Refusal, Result};
use crate::setting_table::{self, rows};
use crate::settings::QueueKind;
use crate::spelling::nearest_word;

/// The most earlier sets of arguments that a queue accepts. A further change ends the oldest.
pub const EARLIER_ARGUMENTS_MAX: usize = 8;

const NEW_QUEUE_STEP: &str = "declare a new queue, bind it, point the clients at it, and move the \
     messages with `sluicectl move`";

impl Metadata {
    /// Returns the record of a queue after its arguments have been replaced.
    pub(super) fn with_arguments(
        &self,
        vhost: &VhostName,
        queue: &QueueName,
        arguments: &Table,
    ) -> Result<QueueRecord> {
        let current = self.usable_queue(vhost, queue.as_str(), None)?;
        let mut record = QueueRecord::clone(current);
        let arguments = if arguments.contains_key(QUEUE_TYPE) {
            arguments.clone()
        } else {
            with_type(arguments, current.kind)
        };
        let changed = differing_names(&current.arguments, &arguments);
        if changed.is_empty() {
            return Ok(record);
        }
        check_not_managed(current)?;
        let index = TableIndex::new(&arguments);
        for name in changed {
            let is_set = index.get(&name).is_some();
            if is_set && name == MAX_WAIT {
                self.check_can_set_max_wait()?;
            }
            check_changeable(current, &name, is_set, &arguments)?;
        }
        check_dead_letter_exchange(&arguments, queue, vhost)?;
        check_queue_arguments(current.kind, &arguments, queue, vhost)?;
        check_positive(MAX_CONSUMERS, &arguments, queue, vhost)?;
        let mut earlier = current.earlier_arguments.to_vec();
        earlier.retain(|own| !differing_names(own, &arguments).is_empty());
        earlier.push(current.arguments.clone());
        record.earlier_arguments =
            earlier[earlier.len().saturating_sub(EARLIER_ARGUMENTS_MAX)..].into();
        record.arguments = arguments.into();
        Ok(record)
    }

    /// Returns the record of a queue after its earlier arguments have been replaced.
    pub(super) fn with_earlier_arguments(
        &self,
        vhost: &VhostName,
        queue: &QueueName,
        sets: &[Table],
    ) -> Result<QueueRecord> {
        let current = self.usable_queue(vhost, queue.as_str(), None)?;
        if sets.len() > EARLIER_ARGUMENTS_MAX {
            let why = format!(
                "a queue accepts at most {EARLIER_ARGUMENTS_MAX} earlier sets; remove the oldest"
            );
            return Err(refusal(current, why));
        }
        // A converted queue accepts the sets that it had as a classic one.
        let kind_of = |set: &Table| match set.get(QUEUE_TYPE).and_then(Value::as_str) {
            Some("classic") if current.kind == QueueKind::Quorum => QueueKind::Classic,
            _ => current.kind,
        };
        let typed = sets.iter().map(|set| with_type(set, kind_of(set)).into());
        Ok(QueueRecord {
            earlier_arguments: typed.collect(),
            ..QueueRecord::clone(current)
        })
    }

    /// Stores the result of one of the functions above.
    pub(super) fn replace_arguments(
        &mut self,
        record: QueueRecord,
        events: &mut Vec<MetadataEvent>,
    ) {
        let Some(earlier) = self
            .queues
            .get(&record.id)
            .filter(|own| ***own != record)
            .cloned()
        else {
            return;
        };
        let record = Arc::new(self.with_queue_settings(record));
        self.queues.insert(record.id, record.clone());
        self.queues_by_group.put(&record, Some(&earlier));
        if let Some(vhost) = self.vhosts.get_mut(&record.vhost) {
            vhost.replace_queue(&earlier, record.clone());
        }
        self.update_topology_bytes(&record.vhost);
        if record.arguments == earlier.arguments {
            events.push(MetadataEvent::EarlierArgumentsChanged { record });
            return;
        }
        events.push(MetadataEvent::QueueReconfigured {
            record: record.clone(),
        });
        events.push(MetadataEvent::QueueArgumentsChanged { record });
    }
}

impl QueueRecord {
    /// Returns whether these are the queue's arguments, or one of its earlier sets.
    pub(crate) fn accepts_arguments(&self, arguments: &Table) -> bool {
        let mut sets = self.earlier_arguments.iter().chain([&self.arguments]);
        sets.any(|own| differing_names(own, arguments).is_empty())
    }
}

/// Returns the names of the arguments that only one table has, or that have different values.
fn differing_names(one: &Table, other: &Table) -> Vec<String> {
    let is_same = |own: &Value, found: Option<&Value>| {
        found.is_some_and(|found| is_same_argument(own, found))
    };
    let (in_one, in_other) = (TableIndex::new(one), TableIndex::new(other));
    let changed = one
        .iter()
        .filter(|(name, own)| !is_same(own, in_other.get(name.as_bytes())));
    let added = other
        .iter()
        .filter(|(name, _)| in_one.get(name.as_bytes()).is_none());
    let names = changed.chain(added).map(|(name, _)| name.as_bytes());
    Vec::from_iter(names.map(|name| String::from_utf8_lossy(name).into_owned()))
}

fn check_not_managed(queue: &QueueRecord) -> Result<()> {
    if queue.is_default_dead_letter_queue || queue.arguments.contains_key(INTERNAL_PURPOSE) {
        let why = "the broker manages this queue; change the settings from which it was made";
        return Err(refusal(queue, why.to_owned()));
    }
    Ok(())
}

/// Refuses to give a queue the value that `arguments` has for a name, or to remove it unless `is_set`.
fn check_changeable(
    queue: &QueueRecord,
    name: &str,
    is_set: bool,
    arguments: &Table,
) -> Result<()> {
    let setting = setting_table::find_argument(name);
    let is_only_for_new_queues = |key: &str| {
        [
            rows::QUEUE_LEADER_LOCATOR.key,
            rows::INITIAL_CLUSTER_SIZE.key,
        ]
        .contains(&key)
    };
    let why = match setting {
        Some(_) if name == "x-queue-type" => format!(
            "{name} is fixed when a queue is declared; `sluicectl queue convert` turns a classic \
             queue into a quorum queue. For another type, {NEW_QUEUE_STEP}"
        ),
        Some(own) if own.policy.is_none() || is_only_for_new_queues(own.key) => {
            format!("{name} is fixed when a queue is declared; {NEW_QUEUE_STEP}")
        }
        _ if !is_set => return Ok(()),
        Some(own)
            if !own
                .argument_names()
                .any(|(own, kinds)| own == name && kinds.contains(&queue.kind)) =>
        {
            format!(
                "the type {} does not support {name}; remove it",
                queue.kind.name()
            )
        }
        Some(own) if own.valid_argument(arguments).is_none() => {
            format!(
                "the value of {name} is invalid; expected {}",
                own.values.describe()
            )
        }
        Some(_) => return Ok(()),
        None => match nearest_word(name, queue_argument_names(queue.kind)) {
            Some(nearest) => format!("{name} is unknown; did you mean {nearest}?"),
            None => format!("{name} is unknown; remove it"),
        },
    };
    Err(refusal(queue, why))
}

fn refusal(queue: &QueueRecord, why: String) -> Refusal {
    Refusal::ArgumentChange {
        queue: queue.name.clone(),
        vhost: queue.vhost.clone(),
        why: why.into(),
    }
}
