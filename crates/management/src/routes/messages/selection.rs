//! Lists the messages that a move or a discard examines.

use std::ops::RangeInclusive;
use std::time::Duration;

use broker::admin::{MessageStateFilter, QueuedMessage};
use broker_core::metadata::QueueId;
use management_api::MoveBatch;

use crate::error::{ApiError, Result};
use crate::state::Api;

/// The maximum number of messages that are listed at once, and that one request takes.
pub(super) const MESSAGES_MAX: usize = 1_000;
/// The longest time that a rate limit may make one request take.
pub(super) const DURATION_MAX: Duration = Duration::from_secs(20);

/// The next messages to examine.
pub(super) struct Candidates {
    pub(super) messages: Vec<QueuedMessage>,
    pub(super) newest_entry: Option<u64>,
    /// Whether further messages may follow them.
    pub(super) is_partial: bool,
}

/// Checks the bounds of a request.
pub(super) fn check(request: &MoveBatch) -> Result<()> {
    if request
        .rate
        .is_some_and(|rate| !(rate.is_finite() && rate > 0.0))
    {
        return Err(ApiError::bad_request(
            "'rate' must be greater than 0 messages per second",
        ));
    }
    if request.entries.as_ref().map_or(0, Vec::len) > MESSAGES_MAX {
        return Err(ApiError::bad_request(format!(
            "'entries' may name at most {MESSAGES_MAX} messages"
        )));
    }
    Ok(())
}

/// Returns how many messages one request may take. With a rate limit, they fit into [`DURATION_MAX`].
pub(super) fn messages_max(request: &MoveBatch) -> usize {
    let paced = request.rate.map_or(MESSAGES_MAX, |rate| {
        (rate * DURATION_MAX.as_secs_f64()).ceil() as usize
    });
    paced.clamp(1, MESSAGES_MAX)
}

/// Lists up to `count` messages that are `within` these entries and those of the request, without
/// their content. Call it on the blocking pool.
pub(super) fn candidates(
    api: &Api,
    queue: QueueId,
    request: &MoveBatch,
    within: RangeInclusive<u64>,
    count: usize,
) -> Result<Candidates> {
    let (broker, (first, last)) = (api.broker(), entry_range(request));
    let (first, last) = (first.max(*within.start()), last.min(*within.end()));
    let newest_entry = broker.queue_id_range(queue).map(|range| range.newest);
    let mut messages = match &request.filter.deduplication_key {
        None => broker.list_messages(queue, MessageStateFilter::All, first, 0, count),
        Some(key) => broker.list_messages_with_key(queue, key.as_bytes(), first, count).ok_or_else(|| {
            ApiError::bad_request("'deduplication_key' needs a queue with message-deduplication; filter by a header \
                 or by 'message_id' instead")
        })?,
    };
    messages.retain(|message| message.entry <= last);
    Ok(Candidates {
        is_partial: messages.len() == count,
        messages,
        newest_entry,
    })
}

/// Waits until this many messages are within the request's rate.
pub(super) async fn pace(request: &MoveBatch, begun: tokio::time::Instant, messages: u64) {
    if let Some(rate) = request.rate {
        let seconds = (messages as f64 / rate).min(DURATION_MAX.as_secs_f64());
        tokio::time::sleep_until(begun + Duration::from_secs_f64(seconds)).await;
    }
}

/// Returns the first and the last entry that a request may examine.
fn entry_range(request: &MoveBatch) -> (u64, u64) {
    let first = request.after.map_or(0, |after| after.saturating_add(1));
    let last = request.until.unwrap_or(u64::MAX);
    let Some(entries) = &request.entries else {
        return (first, last);
    };
    let lowest = entries.iter().copied().min().unwrap_or(u64::MAX);
    let highest = entries.iter().copied().max().unwrap_or(0);
    (first.max(lowest), last.min(highest))
}
