//! Diagnoses one stream.

use broker::admin::StreamView;
use broker_core::metadata::QueueRecord;
use management_api::QueueWhy;
use management_api::text::{bytes, counted};
use serde_json::json;

use super::bottleneck::QueueLoad;

/// Replaces the diagnosis of a queue with that of a stream, whose messages are not a backlog.
pub(super) fn explain_stream(
    record: &QueueRecord,
    view: &StreamView,
    load: &QueueLoad,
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
    let blocked = load.blocked_publishers;
    why.next = None;
    if blocked > 0 {
        findings.push(format!("it is blocking {}", counted(blocked, "publisher")));
    }
    findings.extend(load.refusals.describe());
    if blocked + load.refusals.channels > 0 {
        why.next = Some(
            "find the limit with `sluicectl publisher why`; a lower max-age or max-length-bytes \
             frees disk space"
                .to_owned(),
        );
    }
    if let Some(limit) = load.disk_limit {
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
