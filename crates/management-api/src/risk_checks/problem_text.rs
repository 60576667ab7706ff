//! Reads and words the list of current problems.

use crate::text::{counted, duration_ms};
use crate::{Problem, Problems};

/// Returns whether the list has a problem of this kind with the node or vhost of this name.
pub(super) fn is_listed(problems: Option<&Problems>, kind: &str, name: &str) -> bool {
    let mut items = problems.into_iter().flat_map(|list| &list.items);
    items.any(|problem| problem.kind == kind && problem.object.name == name)
}

/// Returns what is wrong, since when and why.
pub fn description(problem: &Problem) -> String {
    let age = duration_ms(problem.duration_ms);
    format!("{} (for {age}): {}", problem.summary, problem.cause)
}

/// Returns the next step with its command.
pub fn next_step(problem: &Problem) -> String {
    match &problem.command {
        Some(command) => format!("{}; see {command}", problem.next),
        None => problem.next.clone(),
    }
}

/// Says what the list leaves out, each with the next step.
pub fn omissions(problems: &Problems) -> Vec<(String, &'static str)> {
    let mut omissions = Vec::new();
    let unlisted = problems.total.saturating_sub(problems.items.len() as u64);
    if unlisted > 0 {
        let what = format!("{} not shown", counted(unlisted, "more problem"));
        omissions.push((what, "GET /api/problems?limit=500 lists more"));
    }
    for node in &problems.unreported_nodes {
        let what = format!("node {node} did not report its problems");
        omissions.push((what, "check its log, and try again"));
    }
    omissions
}
