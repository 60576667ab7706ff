//! An operator who keeps changing the TTL of [`Queue::Backlog`], whichever members are down or behind.
//!
//! The TTLs are whole days, so no message expires in a run, and each expiry tells which TTL it got.

use std::time::Duration;

use broker::Broker;
use broker_core::policy::{PolicyForm, PolicyScope};
use broker_core::{MetadataChange, VhostName};

use super::{Workload, around};
use crate::environment::scheduler::now;
use crate::environment::shared::Shared;
use crate::history;
use crate::pipeline::map_of;
use crate::queues::{Queue, VHOST};

pub(crate) const DAY_MS: u64 = 86_400_000;

const POLICY: &str = "backlog-ttl";
const ARGUMENT: &str = "x-message-ttl";
const INTERVAL: Duration = Duration::from_millis(700);

/// A request to change the TTL. A queue with a TTL by policy and by argument has the shorter one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TtlChange {
    pub(crate) is_policy: bool,
    /// `None` removes the TTL.
    pub(crate) days: Option<u64>,
    pub(crate) requested_at: Duration,
    /// `None` if it has failed, and so may take effect at any time.
    pub(crate) acknowledged_at: Option<Duration>,
}

static CHANGES: Shared<Vec<TtlChange>> = Shared::new(Vec::new());

/// Returns the changes in the order of their requests.
pub(crate) fn all() -> Vec<TtlChange> {
    CHANGES.with(|changes| changes.clone())
}

/// Waits for a while, and makes one change.
pub(super) async fn make_one(broker: &Broker, workload: &Workload) {
    workload.sleep(around(workload.stretch(INTERVAL))).await;
    let change = TtlChange {
        is_policy: rand::random(),
        days: Some(rand::random_range(0..4_u64)).filter(|days| *days > 0),
        requested_at: now(),
        acknowledged_at: None,
    };
    let at = CHANGES.with(|changes| {
        changes.push(change);
        changes.len() - 1
    });
    history::note(format!("the operator requests {change:?}"));
    if broker.apply(&to_metadata_change(change)).await.is_ok() {
        let answered_at = now();
        CHANGES.with(|changes| changes[at].acknowledged_at = Some(answered_at));
    }
}

fn to_metadata_change(change: TtlChange) -> MetadataChange {
    let (vhost, scope) = (VhostName::new(VHOST), PolicyScope::User);
    let name = Queue::Backlog.name();
    let ttl_ms = change.days.map(|days| (days * DAY_MS).cast_signed());
    if !change.is_policy {
        let mut arguments = Queue::Backlog.arguments();
        if let Some(ttl_ms) = ttl_ms {
            arguments.insert(ARGUMENT, ttl_ms);
        }
        return MetadataChange::SetQueueArguments {
            vhost,
            queue: name.into(),
            arguments,
        };
    }
    let Some(ttl_ms) = ttl_ms else {
        let name = POLICY.into();
        return MetadataChange::DeletePolicy { vhost, scope, name };
    };
    let policy = PolicyForm {
        name: POLICY.into(),
        pattern: Some(format!("^{name}$").as_str().into()),
        apply_to: Some("queues".into()),
        definition: Some(map_of([("message-ttl", ttl_ms.into())])),
        ..PolicyForm::default()
    };
    MetadataChange::SetPolicy {
        vhost,
        scope,
        policy,
    }
}
