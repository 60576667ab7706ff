//! Checks a node's limits on the disk space that messages use.

use serde_json::Value;

use super::LOW_FRACTION;
use super::problem_text::is_listed;
use crate::text::usage;
use crate::{NodeUsage, Problems, Risk};

/// Reports the limits that are close, and those that are reached and not among the problems.
pub(super) fn check(
    node: &Value,
    problems: Option<&Problems>,
    add: &mut impl FnMut(&str, String, &str),
) {
    let Ok(found) = serde_json::from_value::<NodeUsage>(node["usage"].clone()) else {
        return;
    };
    let name = node["name"].as_str().unwrap_or_default();
    let of_node = [
        ("storage.store_limit", found.store, "store-limit"),
        ("storage.temp_limit", found.temp, "temp-limit"),
    ]
    .map(|(limit, used, kind)| (limit.to_owned(), used, is_listed(problems, kind, name)));
    let of_vhosts = found.vhosts.iter().map(|(vhost, used)| {
        let is_problem = is_listed(problems, "vhost-disk-limit", vhost);
        (format!("max-disk of vhost {vhost}"), used.disk, is_problem)
    });
    for (limit, used, is_problem) in of_node.into_iter().chain(of_vhosts) {
        let (severity, state) = match used.percent {
            _ if is_problem => continue,
            _ if used.reached => (Risk::NOW, "is blocking publishers at"),
            Some(percent) if percent > 100.0 * (1.0 - LOW_FRACTION) => (Risk::SOON, "is close to"),
            _ => continue,
        };
        let what = format!("node {name} {state} {limit}: {}", usage(&used));
        add(severity, what, "sluicectl top --once --by bytes");
    }
}
