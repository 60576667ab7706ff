//! Collects what a user may see of the cluster, and runs the checks for risks on it.
//!
//! The checks are in `management_api::risk_checks`, because `sluicectl` runs them itself for a
//! broker that has no route for them.

use std::cmp::Reverse;
use std::sync::Arc;

use broker_core::desired_state::spent_consents;
use broker_core::metadata::QueueRecord;
use broker_core::password_format::hash_fault;
use broker_core::{VhostName, consequences, unknown_arguments};
use management_api::risk_checks::{BrokerSnapshot, Input, PROBLEMS_MAX, QUEUES_CHECKED_MAX};
use management_api::text::shell_quoted;
use management_api::{Diagnosis, Listener, Risk};
use serde_json::Value;

use super::problems::cluster_list;
use super::{guest_passwords, incidents};
use crate::access::Caller;
use crate::base::blocking::run_blocking;
use crate::cluster::peers::ProblemFilter;
use crate::error::Result;
use crate::http::history_ranges::HistoryRanges;
use crate::render::{self, QueueDetail};
use crate::state::Api;

/// Returns the cluster's problems and risks. `nodes` has all nodes and the listeners of this one, or
/// is `None` if the caller may not see them.
pub(crate) async fn diagnose(
    api: Api,
    caller: Caller,
    nodes: Option<(Vec<Value>, Vec<Listener>)>,
) -> Result<Diagnosis> {
    let filter = ProblemFilter {
        caller: caller.clone(),
        vhost: None,
        queue: None,
    };
    let problems = cluster_list(&api, filter, PROBLEMS_MAX);
    let (problems, ()) = futures::future::join(problems, incidents::refresh(&api)).await;
    let problems = problems?;
    let guest_passwords = guest_passwords::risks(&api).await;
    run_blocking(move || {
        let (queues, queue_count) = longest_queues(&api, &caller);
        let mut seen = BrokerSnapshot {
            problems: Some(problems),
            queues,
            queue_count,
            ..BrokerSnapshot::default()
        };
        match nodes {
            Some((nodes, listeners)) => {
                seen.nodes = Value::Array(nodes);
                seen.listeners = render::json(&listeners);
            }
            None => seen.lacks(Input::Nodes, "the user lacks the tag monitoring"),
        }
        if !caller.is_administrator() {
            seen.lacks(Input::AllVhosts, "the user is not an administrator");
        }
        let mut diagnosis = seen.diagnose();
        let timeouts = incidents::timeout_risks(&api, &caller);
        insert_before_hints(&mut diagnosis.risks, timeouts);
        diagnosis.risks.extend(guest_passwords);
        diagnosis.sort();
        if caller.is_administrator() {
            add_uncheckable_hashes(&api, &mut diagnosis.risks);
        }
        add_unknown_arguments(&api, &caller, &mut diagnosis.risks);
        add_warnings(&api, &caller, &mut diagnosis.risks);
        Ok(diagnosis)
    })
    .await
}

fn insert_before_hints(risks: &mut Vec<Risk>, added: impl IntoIterator<Item = Risk>) {
    let at = risks.partition_point(|risk| [Risk::NOW, Risk::SOON].contains(&risk.grade.as_str()));
    risks.splice(at..at, added);
}

/// The most users with a hash that cannot be checked that a diagnosis lists.
const UNCHECKABLE_HASHES_MAX: usize = 20;

fn add_uncheckable_hashes(api: &Api, risks: &mut Vec<Risk>) {
    let metadata = api.broker().metadata();
    let found = metadata.users().filter_map(|(name, user)| {
        let fault = hash_fault(&user.password_hash, &user.hashing_algorithm)?;
        Some(Risk {
            grade: Risk::SOON.to_owned(),
            risk: format!("user '{name}' cannot log in with a password: its password hash {fault}"),
            next: format!(
                "sluicectl change_password {} PASSWORD",
                shell_quoted(name.as_str())
            ),
            problem: None,
        })
    });
    insert_before_hints(risks, found.take(UNCHECKABLE_HASHES_MAX));
}

/// The most unknown arguments that a diagnosis lists.
const UNKNOWN_ARGUMENTS_MAX: usize = 20;

fn add_unknown_arguments(api: &Api, caller: &Caller, risks: &mut Vec<Risk>) {
    let metadata = api.broker().metadata();
    let mut found = Vec::new();
    for vhost in metadata
        .vhosts()
        .filter(|vhost| caller.can_access_vhost(&metadata, vhost.name()))
    {
        let queues = vhost.queues().map(|record| {
            (
                "queue",
                record.name.as_str(),
                unknown_arguments::of_queue(record),
            )
        });
        let exchanges = vhost
            .exchanges()
            .map(|exchange| exchange.record())
            .map(|record| {
                (
                    "exchange",
                    record.name.as_str(),
                    unknown_arguments::of_exchange(record),
                )
            });
        let all = queues.chain(exchanges).flat_map(|(kind, name, arguments)| {
            arguments.into_iter().map(move |argument| Risk {
                grade: Risk::SOON.to_owned(),
                risk: format!(
                    "{kind} '{name}' in vhost '{}' has the argument '{}', which has no effect",
                    vhost.name(),
                    argument.name
                ),
                next: argument.next_step(),
                problem: None,
            })
        });
        found.extend(all.take(UNKNOWN_ARGUMENTS_MAX - found.len()));
    }
    insert_before_hints(risks, found);
}

/// The most warnings about policies and routes that a diagnosis lists.
const WARNINGS_MAX: usize = 50;

fn add_warnings(api: &Api, caller: &Caller, risks: &mut Vec<Risk>) {
    // The analysis matches patterns, which must not hold up changes of the metadata.
    let metadata = api.broker().metadata().clone();
    let may_see = |vhost: &VhostName| caller.can_access_vhost(&metadata, vhost);
    let risk = |grade: &str, risk, next| Risk {
        grade: grade.to_owned(),
        risk,
        next,
        problem: None,
    };
    let warnings = consequences::warnings(&metadata).into_iter();
    let warnings = warnings.filter(|own| own.object.vhost.as_ref().is_some_and(may_see));
    let warnings = warnings.map(|own| risk(Risk::HINT, own.sentence(), own.next));
    let spent = spent_consents(&metadata).into_iter();
    let spent = spent
        .filter(|(vhost, _)| may_see(&VhostName::new(vhost)))
        .map(|(_, loss)| {
            let text =
                format!("the consent to the loss in {loss} is spent, and permits nothing more");
            risk(
                Risk::HINT,
                text,
                "remove the entry from `accept_loss`".to_owned(),
            )
        });
    insert_before_hints(risks, warnings.chain(spent).take(WARNINGS_MAX));
}

/// Renders the caller's queues with the most ready messages. Also returns the number of all.
fn longest_queues(api: &Api, caller: &Caller) -> (Value, u64) {
    let broker = api.broker();
    let mut records: Vec<Arc<QueueRecord>> = {
        let metadata = broker.metadata();
        let seen = metadata
            .vhosts()
            .filter(|vhost| caller.can_access_vhost(&metadata, vhost.name()));
        seen.flat_map(|vhost| vhost.queues()).cloned().collect()
    };
    records.sort_by_cached_key(|record| {
        let ready = broker
            .known_queue_counts(record.id)
            .map(|counts| counts.ready);
        (Reverse(ready), record.vhost.clone(), record.name.clone())
    });
    let mut rows = Vec::new();
    for record in records.iter().take(QUEUES_CHECKED_MAX) {
        let view = broker.queue_view(record);
        let metadata = broker.metadata();
        let (detail, histories) = (QueueDetail::Listed, HistoryRanges::default());
        let rendered = render::queue(api, &metadata, record, view.as_ref(), detail, histories);
        rows.push(render::json(&rendered));
    }
    (Value::Array(rows), records.len() as u64)
}
