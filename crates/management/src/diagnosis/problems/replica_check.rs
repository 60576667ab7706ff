//! Checks that this node's replicas have the same messages as those of the other members.

use broker::admin::ReplicaDifference;
use management_api::text::counted;

use super::Check;
use crate::findings::NodeCondition;

/// The maximum number of queues that a problem names.
const DESCRIBED_MAX: usize = 5;

pub(super) fn run(check: &mut Check<'_>) {
    let api = check.api;
    let differences = api.broker().replica_differences();
    if !differences.is_empty() {
        let condition = NodeCondition::ReplicaDiffers(differences);
        super::node_checks::add(check, api.node(), condition);
    }
}

pub(super) fn cause(differences: &[ReplicaDifference]) -> String {
    let mut parts = Vec::from_iter(differences.iter().take(DESCRIBED_MAX).map(|own| {
        let (messages, name, vhost) = (counted(own.messages, "message"), &own.name, &own.vhost);
        if own.is_disputed {
            format!("it keeps {messages} of '{name}' in vhost '{vhost}' that other members may have lost")
        } else {
            format!("it differs from the majority in {messages} of '{name}' in vhost '{vhost}'")
        }
    }));
    if differences.len() > DESCRIBED_MAX {
        let more = counted(differences.len() - DESCRIBED_MAX, "more queue");
        parts.push(format!("and {more}"));
    }
    parts.join("; ")
}

pub(super) fn next_step(differences: &[ReplicaDifference]) -> &'static str {
    if differences.iter().any(|own| own.is_disputed) {
        "keep this node's data, and start all members; if the problem stays, make this node the \
         queue's leader with `sluicectl transfer_leadership`, and consume or purge the messages"
    } else {
        "start all members and check this node's disk; it repairs its replica by itself, and does \
         not lead it until then"
    }
}
