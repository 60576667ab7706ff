//! Searches the removal histories, of which every node has a copy.

use std::time::Instant;

use broker::admin::{Removal, RemovalCause, RemovalHistory};
use broker_core::ExchangeName;
use broker_core::queue::RemovalReason;
use management_api::text::duration_ms;
use management_api::{FoundRemoval, SearchReport};

use super::coverage::Gap;
use super::request::{Cursor, Object, RESULTS_MAX, STEP_TIME, Search};
use crate::access::HIDDEN;
use crate::base::time::{now_ms, to_wall_ms};
use crate::error::Result;
use crate::render;

/// Runs a step over the exchanges, from the name `first` on. Call it on the blocking pool.
pub(super) fn of_exchanges(search: &Search, first: &str) -> Result<SearchReport> {
    let broker = search.api.broker();
    let mut names: Vec<ExchangeName> = match &search.only {
        Some(Object::Queue(_)) => Vec::new(),
        Some(Object::Exchange(name)) => vec![name.clone()],
        None => {
            let metadata = broker.metadata();
            let all = metadata.vhost(&search.vhost)?.exchanges();
            all.map(|exchange| exchange.record().name.clone()).collect()
        }
    };
    names.retain(|name| name.as_str() >= first);
    names.sort_unstable();
    let (mut report, started) = (SearchReport::default(), Instant::now());
    for (index, name) in names.into_iter().enumerate() {
        if index > 0 && (report.results() >= RESULTS_MAX || started.elapsed() >= STEP_TIME) {
            report.cursor = Some(Cursor::Exchanges(name.to_string()).encode());
            break;
        }
        let history = broker.exchange_removals(&search.vhost, name.as_str());
        let object = Object::Exchange(name);
        if history.removals.is_empty() || search.may_read(&object) {
            add(search, &object, history, &mut report);
        } else {
            Gap::NoPermission.add_to(&mut report, object);
        }
    }
    Ok(report)
}

/// Adds the entries that match. Those that only may match are listed in the search of one object;
/// in that of a vhost, they would hide the others.
pub(super) fn add(
    search: &Search,
    object: &Object,
    history: RemovalHistory,
    report: &mut SearchReport,
) {
    report.removals_since = report.removals_since.max(Some(to_wall_ms(history.since.0)));
    let (criteria, mut has_omitted, mut latest_mass) = (&search.criteria, false, None);
    if history.has_overflowed && !criteria.is_empty() {
        Gap::HistoryOverflow.add_to(report, object);
    }
    for mut removal in history.removals {
        let has_ids = criteria.accepts_ids(
            removal.message_id.as_deref().map(str::as_bytes),
            removal.correlation_id.as_deref().map(str::as_bytes),
        );
        if removal.is_identified && !has_ids {
            continue;
        }
        let is_certain = has_ids && criteria.headers.is_empty();
        // The history does not have the user of a publisher, so only monitors may know its name.
        if !removal.cause.is_by_consumer()
            && !search.caller.is_monitor()
            && removal
                .client
                .as_deref()
                .is_some_and(|own| !is_own_request(search, removal.cause, own))
        {
            removal.client = Some(HIDDEN.to_owned());
        }
        if is_certain || search.only.is_some() {
            report
                .removals
                .push(render_removal(object, removal, is_certain));
        } else if removal.messages > 1 {
            latest_mass.get_or_insert(removal);
        } else {
            has_omitted = true;
        }
    }
    if let Some(removal) = latest_mass {
        let age = duration_ms(now_ms().saturating_sub(removal.at.0));
        let FoundRemoval { text, messages, .. } = render_removal(object, removal, false);
        Gap::MassRemoval.add_to(
            report,
            format!("{object}, {age} ago: {messages} messages {text}"),
        );
    }
    if has_omitted {
        Gap::UnidentifiedRemovals.add_to(report, object);
    }
}

/// Returns whether the caller has requested a purge or a discard, whose entry names a user. That
/// entry tells a namesake nothing but its own name.
fn is_own_request(search: &Search, cause: RemovalCause, user: &str) -> bool {
    let is_request = matches!(
        cause.reason(),
        Some(RemovalReason::Purged | RemovalReason::DiscardedByOperator)
    );
    is_request && search.caller.user.as_str() == user
}

fn render_removal(object: &Object, removal: Removal, is_certain: bool) -> FoundRemoval {
    let text = match removal.cause {
        RemovalCause::Removed(reason) | RemovalCause::Died(_, reason) => {
            render::removal_text(reason)
        }
        RemovalCause::Unroutable { is_returned: true } => "unroutable, returned to the publisher",
        RemovalCause::Unroutable { is_returned: false } => "unroutable, dropped",
    };
    FoundRemoval {
        object: object.kind().to_owned(),
        name: object.name().to_owned(),
        certain: is_certain,
        time: to_wall_ms(removal.at.0),
        messages: removal.messages,
        reason: removal.cause.name().to_owned(),
        text: text.to_owned(),
        rule: removal.cause.rule().map(str::to_owned),
        client: removal.client,
        message_id: removal.message_id,
        correlation_id: removal.correlation_id,
        routing_key: removal.routing_key,
        destinations: removal.destinations,
    }
}
