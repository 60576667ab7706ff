//! Finds the queues that have fewer replicas than they ask for. Only a group's leader reports them,
//! because the members that another node knows may be outdated.

use broker_core::metadata::GroupId;

use super::Check;
use crate::cluster::group_queues::queues_in_groups;
use crate::findings::{Condition, QueueCondition, Tracked};

/// The time that a group has to add members by itself, as after a declaration or when a node joins.
const GROWTH_MS: u64 = 10_000;

pub(super) fn run(check: &mut Check<'_>) {
    let api = check.api;
    let broker = api.broker();
    let mut led = broker.queue_groups();
    led.retain(|view| view.leader == broker.cluster_node() && view.has_majority());
    let demands = Vec::from_iter(broker.metadata().group_demands());
    for demand in demands {
        let group = GroupId::from_index(demand.group).0;
        let Some(view) = led.iter().find(|view| view.group == group) else {
            continue;
        };
        let replicas = view.members.len();
        let mut sizes = demand.sizes.iter();
        if sizes.all(|size| broker.wanted_replicas(*size) <= replicas) {
            continue;
        }
        let since_ms = check
            .onsets
            .observe(Tracked::SmallGroup(group), check.now_ms);
        if check.elapsed_ms(since_ms) < GROWTH_MS {
            continue;
        }
        for record in queues_in_groups(api, |of| of.group == group) {
            let wanted = broker.wanted_replicas(record.settings.initial_group_size);
            if replicas < wanted {
                let condition = QueueCondition::TooFewReplicas { replicas, wanted };
                check.add(Condition::Queue(record, condition), since_ms);
            }
        }
    }
}
