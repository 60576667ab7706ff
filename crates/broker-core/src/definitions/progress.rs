//! Follows an import change by change: decides what is skipped, and builds the report.
//!
//! The caller passes every change to [`ImportProgress::simulate`], which applies it to a copy of the
//! metadata.

use std::collections::BTreeSet;

use super::report::{ImportError, ImportReport, ImportedObject};
use crate::dead_letter::DEFAULT_DEAD_LETTER_QUEUE;
use crate::metadata::{
    Destination, Limits, Metadata, MetadataChange, MetadataEvent, MetadataOutcome, ParameterAuthor,
    PauseCause, PermissionRecord, TopicPermissionRecord, UserRecord, VhostRecord,
};
use crate::names::{QueueName, VhostName};
use crate::policy::{Definition, Policy};
use crate::policy_value::PolicyValue;
use crate::refusal::Refusal;
use crate::value_checks;

/// The state of an import in progress.
#[derive(Debug)]
pub struct ImportProgress {
    report: ImportReport,
    skipped_queues: BTreeSet<(VhostName, QueueName)>,
}

/// A change that is being applied, with the value that its object had before.
struct PendingChange<'a> {
    change: &'a MetadataChange,
    before: Option<ReplaceableValue>,
}

impl ImportProgress {
    /// Continues the report of an [`ImportPlan`](super::ImportPlan).
    pub fn new(report: ImportReport) -> Self {
        Self {
            report,
            skipped_queues: BTreeSet::new(),
        }
    }

    /// Applies a change to a copy of the metadata, with the checks that a broker makes before it
    /// proposes one. This can be slow, because new patterns are tried on the existing names.
    /// Returns the events, unless the change has left everything as it was.
    ///
    /// # Errors
    /// The change was refused, other than for a feature that is not supported.
    pub fn simulate(
        &mut self,
        change: &MetadataChange,
        metadata: &mut Metadata,
    ) -> Result<Option<Vec<MetadataEvent>>, Box<ImportError>> {
        let Some(pending) = self.begin(change, metadata) else {
            return Ok(None);
        };
        let checked = metadata.new_patterns(change).check();
        let applied = checked
            .and_then(|()| value_checks::check_change(change))
            .and_then(|()| create_default_queue_first(change, metadata))
            .and_then(|()| metadata.apply(change));
        let events = applied.as_ref().map(|outcome| outcome.events.clone());
        let events = events.unwrap_or_default();
        let effects = |report: &ImportReport| report.created.len() + report.changed.len();
        let before = effects(&self.report);
        self.finish(pending, applied, metadata)?;
        let has_effect = match ImportedObject::of(change) {
            Some(_) => effects(&self.report) > before,
            None => !events.is_empty(),
        };
        Ok(has_effect.then_some(events))
    }

    /// Returns whether a change sets a policy or a pause whose end is not after `now_ms`, and reports it
    /// as skipped if so. The policy would drop messages in the moment before it is deleted, and the pause
    /// would end one that the queue has now.
    pub fn skip_if_ended(&mut self, change: &MetadataChange, now_ms: u64) -> bool {
        let until_ms = match change {
            MetadataChange::SetPolicy { policy, .. } => {
                let until_ms = policy.until_ms.as_ref().and_then(PolicyValue::as_integer);
                until_ms.and_then(|at| u64::try_from(at).ok())
            }
            MetadataChange::SetNamedQueuePaused { until_ms, .. } => *until_ms,
            _ => None,
        };
        let has_ended = until_ms.is_some_and(|at| at <= now_ms);
        if has_ended && let Some(object) = ImportedObject::of(change) {
            self.report.skip(object, "its end time has passed");
        }
        has_ended
    }

    /// Returns `None` if the change must not be applied, because it binds a skipped queue.
    fn begin<'a>(
        &mut self,
        change: &'a MetadataChange,
        metadata: &Metadata,
    ) -> Option<PendingChange<'a>> {
        if let MetadataChange::Bind {
            vhost,
            destination: Destination::Queue(queue),
            ..
        } = change
            && self
                .skipped_queues
                .contains(&(vhost.clone(), queue.clone()))
            && let Some(object) = ImportedObject::of(change)
        {
            self.report
                .skip_unsupported(object, "its queue was skipped");
            return None;
        }
        let before = ReplaceableValue::find(change, metadata);
        Some(PendingChange { change, before })
    }

    /// Records the result of applying a change. `metadata` is the state after it.
    fn finish(
        &mut self,
        pending: PendingChange<'_>,
        applied: Result<MetadataOutcome, Refusal>,
        metadata: &Metadata,
    ) -> Result<(), Box<ImportError>> {
        let PendingChange { change, before } = pending;
        let outcome = match applied {
            Ok(outcome) => outcome,
            Err(refusal) => return self.skip_or_fail(change, refusal),
        };
        let Some(object) = ImportedObject::of(change) else {
            return Ok(());
        };
        let is_limits = matches!(
            change,
            MetadataChange::SetUserLimits { .. } | MetadataChange::SetVhostLimits { .. }
        );
        match (before, ReplaceableValue::find(change, metadata)) {
            // Exports contain an empty set of limits for every user and virtual host.
            (None, None) if is_limits => {}
            (None, None) if outcome.created() => self.report.created.push(object),
            (None, Some(_)) => self.report.created.push(object),
            (before, after) if before != after => self.report.changed.push(object),
            _ => self.report.unchanged += 1,
        }
        Ok(())
    }

    fn skip_or_fail(
        &mut self,
        change: &MetadataChange,
        refusal: Refusal,
    ) -> Result<(), Box<ImportError>> {
        // Only one vhost has the event exchange.
        if change.event_exchange_vhost().is_some()
            && matches!(refusal, Refusal::ExchangeNotFound { .. })
            && let Some(object) = ImportedObject::of(change)
        {
            self.report.skip_unsupported(object, refusal.to_string());
            return Ok(());
        }
        let reason = match &refusal {
            Refusal::DeprecatedFeature { feature } => {
                Some(format!("it uses the retired feature {feature}"))
            }
            _ => None,
        };
        match (
            change.queue_declaration(),
            ImportedObject::of(change),
            reason,
        ) {
            (Some(wanted), Some(object), Some(reason)) => {
                let queue = (wanted.vhost.clone(), wanted.queue.clone());
                self.skipped_queues.insert(queue.clone());
                self.report.unsupported_queues.push(queue);
                self.report.skip_unsupported(object, reason);
                Ok(())
            }
            (_, object, _) => Err(Box::new(ImportError { object, refusal })),
        }
    }

    /// Returns the report of the changes so far.
    pub fn into_report(self) -> ImportReport {
        self.report
    }
}

/// The stored value of an object that an import can replace. Queues, exchanges and bindings are
/// never replaced, so they have no variant.
#[derive(PartialEq)]
enum ReplaceableValue {
    User(UserRecord),
    Vhost(VhostRecord),
    Limits(Limits),
    Permission(Box<PermissionRecord>),
    TopicPermission(Box<TopicPermissionRecord>),
    Policy(Box<Policy>),
    Parameter(PolicyValue, ParameterAuthor, bool),
    Defaults(Definition),
    LinkPause(Option<PauseCause>),
    /// Has the end time.
    QueuePause(Option<u64>),
    GlobalParameter(PolicyValue),
}

impl ReplaceableValue {
    fn find(change: &MetadataChange, metadata: &Metadata) -> Option<Self> {
        use MetadataChange as C;
        let limits = |limits: &Limits| (!limits.is_empty()).then(|| Self::Limits(limits.clone()));
        Some(match change {
            C::PutUser { user, .. } => Self::User(metadata.user(user)?.clone()),
            C::SetUserLimits { user, .. } => limits(metadata.user_limits(user)?)?,
            C::PutVhost { vhost, .. } => Self::Vhost(metadata.vhost(vhost).ok()?.record().clone()),
            C::SetVhostLimits { vhost, .. } => limits(metadata.vhost(vhost).ok()?.limits())?,
            C::SetPermission { user, vhost, .. } => {
                Self::Permission(Box::new(metadata.permission(user, vhost)?.clone()))
            }
            C::SetTopicPermission {
                user,
                vhost,
                exchange,
                ..
            } => {
                let record = metadata.topic_permission(user, vhost, exchange.as_str())?;
                Self::TopicPermission(Box::new(record.clone()))
            }
            C::SetPolicy {
                vhost,
                scope,
                policy,
            } => {
                let policies = metadata.vhost(vhost).ok()?.policies(*scope);
                Self::Policy(Box::new(policies.find(&policy.name)?.clone()))
            }
            C::SetParameter {
                component,
                vhost,
                name,
                ..
            } => {
                let stored = metadata.parameter(component, vhost, name)?;
                Self::Parameter(
                    stored.value.clone(),
                    stored.author.clone(),
                    stored.hides_passwords,
                )
            }
            C::SetVhostDefaults { vhost, .. } => {
                let defaults = metadata.vhost(vhost).ok()?.defaults();
                (!defaults.is_empty()).then(|| Self::Defaults(defaults.clone()))?
            }
            C::SetParameterPaused {
                component,
                vhost,
                name,
                ..
            } => {
                let stored = metadata.parameter(component, vhost, name)?;
                stored
                    .paused
                    .then_some(Self::LinkPause(stored.pause_cause))?
            }
            C::SetNamedQueuePaused { vhost, queue, .. } => {
                let stored = metadata.vhost(vhost).ok()?.queue(queue.as_str())?;
                stored
                    .paused
                    .then_some(Self::QueuePause(stored.paused_until_ms))?
            }
            C::SetGlobalParameter { name, .. } => {
                let mut all = metadata.global_parameters();
                Self::GlobalParameter(all.find(|(stored, _)| *stored == &**name)?.1.clone())
            }
            _ => return None,
        })
    }
}

/// Returns the change that must precede a declaration of the default dead-letter queue. An ordinary
/// queue would count against the limits on queues.
pub(super) fn default_queue_creation(
    change: &MetadataChange,
    metadata: &Metadata,
) -> Option<MetadataChange> {
    let MetadataChange::DeclareQueue(wanted) = change else {
        return None;
    };
    let is_due = wanted.queue.as_str() == DEFAULT_DEAD_LETTER_QUEUE
        && metadata.lacks_default_dead_letter_queue(&wanted.vhost);
    is_due.then(|| MetadataChange::create_default_dead_letter_queue(wanted.vhost.clone()))
}

fn create_default_queue_first(
    change: &MetadataChange,
    metadata: &mut Metadata,
) -> Result<(), Refusal> {
    if let Some(creation) = default_queue_creation(change, metadata) {
        metadata.apply(&creation)?;
    }
    Ok(())
}
