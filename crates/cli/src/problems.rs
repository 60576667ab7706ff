//! Fetches and formats the broker's list of current problems, for `status` and `doctor`.

use management_api::{Client, ClientError, Problem, Problems};

use crate::output::{count_of, duration_ms};
use crate::terminal::print_error;

/// Returns at most `limit` problems, or `None` if the broker does not list them, as release 0.1.0.
/// After any other failure it prints a warning and returns `None` too.
pub(crate) fn fetch(client: &Client, limit: usize) -> Option<Problems> {
    match client.get_as(&format!("/api/problems?limit={limit}")) {
        Ok(problems) => Some(problems),
        Err(ClientError::Refused { status: 404, .. }) => None,
        Err(error) => {
            print_error(&format!("warning: failed to list the problems: {error}"));
            None
        }
    }
}

/// Returns whether the list has a problem of this kind with the node or vhost of this name.
pub(crate) fn is_listed(problems: Option<&Problems>, kind: &str, name: &str) -> bool {
    let mut items = problems.into_iter().flat_map(|list| &list.items);
    items.any(|problem| problem.kind == kind && problem.object.name == name)
}

/// Returns what is wrong, since when and why.
pub(crate) fn description(problem: &Problem) -> String {
    let age = duration_ms(problem.duration_ms);
    format!("{} (for {age}): {}", problem.summary, problem.cause)
}

pub(crate) fn next_step(problem: &Problem) -> String {
    match &problem.command {
        Some(command) => format!("{}; see {command}", problem.next),
        None => problem.next.clone(),
    }
}

/// Says what the list leaves out, each with the next step.
pub(crate) fn omissions(problems: &Problems) -> Vec<(String, &'static str)> {
    let mut omissions = Vec::new();
    let unlisted = problems.total.saturating_sub(problems.items.len() as u64);
    if unlisted > 0 {
        let what = format!("{} not shown", count_of(unlisted, "more problems"));
        omissions.push((what, "GET /api/problems?limit=500 lists more"));
    }
    for node in &problems.unreported_nodes {
        let what = format!("node {node} did not report its problems");
        omissions.push((what, "check its log, or finish the upgrade"));
    }
    omissions
}
