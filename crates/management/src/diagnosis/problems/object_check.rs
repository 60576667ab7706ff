//! Reports the vhosts that are close to their object memory limit, or have reached it.

use broker::admin::{ObjectMemoryView, ObjectOwner};
use management_api::Problem;
use management_api::text::{bytes, counted};

use super::Check;
use super::describe::{Audience, vhost_object};
use crate::findings::{Condition, Tracked};

/// A vhost is reported from this percentage of its limit.
const WARNING_PERCENT: u64 = 80;

pub(super) fn run(check: &mut Check<'_>) {
    let api = check.api;
    for view in api.broker().vhosts_near_object_limit(WARNING_PERCENT) {
        let tracked = Tracked::ObjectMemory(view.vhost.clone());
        let since_ms = check.onsets.observe(tracked, check.now_ms);
        check.add(Condition::ObjectMemory(Box::new(view)), since_ms);
    }
}

pub(super) fn problem(view: &ObjectMemoryView, audience: &Audience<'_>) -> Problem {
    let (vhost, kind) = (view.vhost.as_str(), view.kind.name());
    let state = if view.is_reached() {
        "has reached"
    } else {
        "is close to"
    };
    let owner = match &view.owner {
        Some(ObjectOwner::Exchange(name)) => format!("; exchange '{name}' has the most"),
        Some(ObjectOwner::User(user)) if audience.is_monitor => {
            format!("; user '{user}' has declared the most")
        }
        Some(ObjectOwner::Connection(name, user)) if audience.is_monitor => {
            format!("; connection '{name}' of user '{user}' has the most")
        }
        _ => String::new(),
    };
    Problem {
        object: vhost_object(vhost),
        summary: format!("vhost '{vhost}' {state} its object memory limit"),
        cause: format!(
            "its objects use {} of {} on node {}, mainly for {}{owner}",
            bytes(view.used_bytes),
            bytes(view.limit_bytes),
            audience.node,
            counted(view.count, kind)
        ),
        next: format!(
            "remove unused {kind}s and fix the application that leaves them, or raise \
             memory.high_watermark"
        ),
        ..Problem::default()
    }
}
