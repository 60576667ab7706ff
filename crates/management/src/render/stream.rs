//! Renders the state of streams.

use broker::observe::{self, StreamView};
use broker_core::flow::DiskLimit;
use broker_core::metadata::QueueRecord;
use management_api::text::{bytes, counted};
use management_api::{NamedOffset, QueueFigures, QueueWhy};
use serde_json::json;

use crate::state::Api;

pub(crate) fn named_offset(offset: &observe::NamedOffset) -> NamedOffset {
    NamedOffset {
        name: offset.name.clone(),
        next_offset: offset.next_offset,
        lag: offset.lag,
    }
}

/// Adds what only a stream has to a queue's statistics.
pub(super) fn add_to_stats(api: &Api, view: &StreamView, figures: &mut QueueFigures) {
    let node_name = |node: u64| match node {
        0 => api.node().to_owned(),
        node => api.node_name(node),
    };
    let readers = view.readers.iter();
    let readers = readers.map(|(node, count)| (node_name(*node), *count));
    figures.readers = Some(readers.collect());
    figures.segments = Some(view.segments);
    figures.first_offset = Some(view.first_offset);
    figures.next_offset = Some(view.next_offset);
    // rabbitmq: 0 if it is not known
    figures.first_timestamp = Some(view.first_timestamp_ms.unwrap_or(0));
    figures.last_timestamp = view.last_timestamp_ms;
}

/// Replaces the diagnosis of a queue with that of a stream, whose messages are not a backlog.
/// `disk_limit` is the limit that blocks its publishers, on any node.
pub(crate) fn explain_stream(
    record: &QueueRecord,
    view: &StreamView,
    disk_limit: Option<DiskLimit>,
    why: &mut QueueWhy,
) {
    let consumers: u64 = view.readers.values().sum();
    let mut findings = vec![format!(
        "the stream retains {} ({}) and has {}",
        counted(view.messages(), "message"),
        bytes(view.bytes),
        counted(consumers, "consumer"),
    )];
    let slowest = view.named_offsets.iter().max_by_key(|offset| offset.lag);
    if let Some(offset) = slowest.filter(|offset| offset.lag > 0) {
        let lag = counted(offset.lag, "message");
        findings.push(format!("the offset '{}' lags most, by {lag}", offset.name));
    }
    let settings = &record.settings;
    if settings.max_length_bytes.is_none() && settings.max_age_ms.is_none() {
        findings.push("without max-age or max-length-bytes, it keeps every message".to_owned());
    }
    let blocked = why.flow.as_ref().map_or(0, |flow| flow.held_channels_total);
    why.next = None;
    if blocked > 0 {
        findings.push(format!("it is blocking {}", counted(blocked, "publisher")));
        why.next = Some(
            "find the limit with `sluicectl publisher why`; a lower max-age or max-length-bytes \
             frees disk space"
                .to_owned(),
        );
    }
    if let Some(limit) = disk_limit {
        findings.insert(0, format!("{limit} is reached: publishers are blocked"));
        why.next = Some(format!(
            "see what uses the space with `sluicectl disk`; if it is this stream, set a policy with \
             a max-length-bytes below 90 % of {limit} or a shorter max-age, or raise the limit"
        ));
    }
    "stream".clone_into(&mut why.verdict);
    why.text = findings.join("; ");
    why.figures
        .retain(|name, _| name != "ready" && name != "unacked");
    let figures = [
        ("retained", view.messages()),
        ("consumers", consumers),
        ("first_offset", view.first_offset),
        ("next_offset", view.next_offset),
    ];
    let figures = figures.map(|(name, value)| (name.to_owned(), json!(value)));
    why.figures.extend(figures);
}
