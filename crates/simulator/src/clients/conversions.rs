//! An operator who converts [`Queue::Converted`] to a quorum queue, and sometimes cancels that.

use std::time::Duration;

use broker::Broker;
use broker_core::consequences::{Consent, ConversionPlan};
use broker_core::metadata::ConversionPhase;
use broker_core::policy::{PolicyForm, PolicyScope};
use broker_core::policy_value::PolicyValue;
use broker_core::settings::QueueKind;
use broker_core::{MetadataChange, QueueName, Refusal, VhostName};

use super::{Workload, around};
use crate::history;
use crate::pipeline::map_of;
use crate::queues::{Queue, VHOST};

const INTERVAL: Duration = Duration::from_millis(400);
/// The chance to request the conversion in one turn. It is small, so that the faults have often begun.
const REQUEST_CHANCE: f64 = 0.2;
/// The chance to cancel in one turn. It is large, so that a run has several attempts.
const CANCEL_CHANCE: f64 = 0.3;

/// The type of a queue, and the phase of its conversion.
pub(crate) type State = (QueueKind, Option<ConversionPhase>);

/// Returns the state of the queue as this node knows it.
pub(crate) fn state_of(broker: &Broker, queue: Queue) -> Option<State> {
    let metadata = broker.metadata();
    let vhost = metadata.vhost(&VhostName::new(VHOST)).ok()?;
    let record = vhost.queue(queue.name())?;
    let conversion = metadata.conversion_of(record.id);
    Some((record.kind, conversion.map(|conversion| conversion.phase)))
}

/// Waits for a while, and may request or cancel the conversion.
pub(super) async fn take_turn(broker: &Broker, workload: &Workload) {
    workload.sleep(around(workload.stretch(INTERVAL))).await;
    let queue = Queue::Converted;
    let Some((QueueKind::Classic, phase)) = state_of(broker, queue) else {
        return;
    };
    let is_open = phase.is_some_and(|phase| phase != ConversionPhase::Failed);
    let result = if is_open && rand::random_bool(CANCEL_CHANCE) {
        cancel(broker, queue).await
    } else if !is_open && rand::random_bool(REQUEST_CHANCE) {
        request(broker, queue).await
    } else {
        return;
    };
    history::note(format!("the operator gets the answer {result:?}"));
}

pub(super) async fn request(broker: &Broker, queue: Queue) -> Result<(), Refusal> {
    history::note(format!("the operator converts {}", queue.name()));
    broker.apply(&policy_for(queue)).await?;
    let (vhost, name) = (VhostName::new(VHOST), QueueName::new(queue.name()));
    let plan = ConversionPlan::new(&broker.metadata(), &vhost, &[name]);
    for planned in plan.planned() {
        planned.outcome.as_ref().map_err(Refusal::clone)?;
    }
    let decision = broker.convert_queues(&plan, Some(&Consent::Withheld)).await;
    decision.committed.expect("this conversion loses nothing")
}

pub(super) async fn cancel(broker: &Broker, queue: Queue) -> Result<(), Refusal> {
    history::note(format!("the operator stops converting {}", queue.name()));
    let (vhost, name) = (VhostName::new(VHOST), QueueName::new(queue.name()));
    broker.cancel_conversion(&vhost, &name).await
}

/// Returns a policy that begins to apply at the switch. With it, requeues have no limit afterwards either.
fn policy_for(queue: Queue) -> MetadataChange {
    let definition = map_of([("delivery-limit", PolicyValue::from(-1_i64))]);
    MetadataChange::SetPolicy {
        vhost: VhostName::new(VHOST),
        scope: PolicyScope::User,
        policy: PolicyForm {
            name: queue.name().into(),
            pattern: Some(format!("^{}$", queue.name()).as_str().into()),
            apply_to: Some("quorum_queues".into()),
            definition: Some(definition),
            ..PolicyForm::default()
        },
    }
}
