//! Serves a peek at a stream. Every node can read a stream, so it is not forwarded to the leader.

use axum::response::Response;
use broker::MessageView;
use broker::admin::{BrowseFrom, StreamMessage};
use broker_core::metadata::QueueId;
use broker_core::stream::StreamStart;
use management_api::QueuedMessage;

use super::death::render_death;
use super::peek::{PEEK_COUNT_DEFAULT, PEEK_COUNT_MAX, PEEK_TRUNCATE_DEFAULT, SELECTION_QUERY};
use super::{RESPONSE_COPIES, content, rendered_bytes};
use crate::base::blocking::run_blocking;
use crate::base::time::{date_of, from_wall_ms, now_ms, parse_time};
use crate::error::{ApiError, Result};
use crate::http::list::ListQuery;
use crate::render;
use crate::state::Api;

pub(super) async fn browse(api: Api, stream: QueueId, query: ListQuery) -> Result<Response> {
    check_no_selection(&query)?;
    let count: usize = query.number("count")?.unwrap_or(PEEK_COUNT_DEFAULT);
    let count = count.min(PEEK_COUNT_MAX);
    let truncate = query.number("truncate")?.unwrap_or(PEEK_TRUNCATE_DEFAULT);
    let from = start(&query, count)?;
    let found = api.broker().browse_stream(stream, from, count).await?;
    run_blocking(move || {
        let memory = query.reservation(api.memory());
        let (mut messages, mut bytes) = (Vec::new(), 0);
        for message in found {
            if bytes >= api.memory().message_bytes_max() {
                break;
            }
            let size = message.with_view(|view| rendered_bytes(&view, truncate));
            bytes += size.unwrap_or(0);
            memory.resize_blocking(RESPONSE_COPIES * bytes)?;
            messages.push(render_message(&message, truncate).ok_or_else(|| {
                ApiError::Internal(format!("offset {} of a stream is corrupt", message.offset))
            })?);
        }
        Ok(query.respond_unpaged(messages, render::json))
    })
    .await
}

fn check_no_selection(query: &ListQuery) -> Result<()> {
    let mut selections = SELECTION_QUERY.iter().map(|parameter| parameter.name);
    if let Some(name) = selections.find(|name| query.get(name).is_some()) {
        return Err(ApiError::bad_request(format!(
            "the messages of a stream cannot be selected by '{name}'; use 'offset' or 'time'"
        )));
    }
    Ok(())
}

/// Returns where the page of `count` messages starts.
fn start(query: &ListQuery, count: usize) -> Result<BrowseFrom> {
    let after: Option<u64> = query.number("after")?;
    match (query.get("offset"), query.get("time"), after) {
        (None, None, None) => Ok(BrowseFrom::Offset(0)),
        (None, None, Some(after)) => Ok(BrowseFrom::Offset(after.saturating_add(1))),
        (None, Some(time), None) => parse_time(time).map(from_wall_ms).map(BrowseFrom::Time).ok_or_else(|| {
            ApiError::bad_request(format!(
                "invalid time '{time}'; expected one like 2026-01-31T08:00:00Z, or milliseconds \
                 since the epoch"
            ))
        }),
        (Some(offset), None, None) => parse_offset(offset, count).ok_or_else(|| {
            ApiError::bad_request(format!(
                "invalid offset '{offset}'; expected a number, first, last, or an age such as 15m"
            ))
        }),
        _ => Err(ApiError::bad_request(
            "give only one of 'offset', 'after' and 'time'",
        )),
    }
}

/// Parses an offset as a consumer would give it, except that `last` is the last page.
fn parse_offset(text: &str, count: usize) -> Option<BrowseFrom> {
    if let Ok(offset) = text.parse() {
        return Some(BrowseFrom::Offset(offset));
    }
    match StreamStart::from_word(text)? {
        StreamStart::First => Some(BrowseFrom::Offset(0)),
        StreamStart::Last => Some(BrowseFrom::Newest(count as u64)),
        StreamStart::Age(age) => Some(BrowseFrom::Time(now_ms().saturating_sub(age.0))),
        StreamStart::Next | StreamStart::Offset(_) | StreamStart::Time(_) => None,
    }
}

/// Returns `None` if the stored message is damaged.
pub(super) fn render_message(message: &StreamMessage, truncate: usize) -> Option<QueuedMessage> {
    message.with_view(|view| QueuedMessage {
        arrived: Some(date_of(message.timestamp_ms)),
        ..render_view(&view, message.offset, "retained", truncate)
    })
}

/// Renders a message that has no delivery state.
pub(super) fn render_view(
    view: &MessageView<'_>,
    entry: u64,
    state: &str,
    truncate: usize,
) -> QueuedMessage {
    let properties = amqp::Properties::trusted(view.properties);
    QueuedMessage {
        entry,
        state: state.to_owned(),
        arrived: None,
        bytes: u32::try_from(view.body.len()).unwrap_or(u32::MAX),
        priority: 0,
        persistent: properties.delivery_mode() == Some(2),
        expires_at: None,
        delivery_count: 0,
        acquired_count: 0,
        last_requeue: None,
        failure_reason: None,
        next_attempt: None,
        consumer_tag: None,
        channel_details: None,
        unacked_since: None,
        delayed_until: None,
        message: Some(content(view, truncate, false)),
        death: render_death(&properties),
        node: None,
    }
}
