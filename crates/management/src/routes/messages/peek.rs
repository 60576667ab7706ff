//! Routes that inspect a queue's messages, including unacked ones, without consuming them.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use broker::observe::{MessageState, MessageStateFilter};
use broker_core::metadata::{QueueId, QueueRecord};
use management_api::{MessageFilter, QueuedMessage};
use serde_json::json;

use super::filter::{LastDeath, filter_from_query, matches, matches_everything};
use super::forward;
use super::{RESPONSE_COPIES, content, rendered_bytes};
use crate::access::Caller;
use crate::blocking::run_blocking;
use crate::error::{ApiError, Result};
use crate::list::ListQuery;
use crate::memory_budget::Reservation;
use crate::methods::get;
use crate::path_params::Path;
use crate::peers::{QueueOperation, QueueOperationKind};
use crate::render;
use crate::routes::RouteTable;
use crate::state::Api;
use crate::time::now_ms;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/queues/{vhost}/{queue}/peek",
            get(peek).returns_list::<QueuedMessage>(),
        )
        .route(
            "/queues/{vhost}/{queue}/unacked",
            get(unacked).returns_list::<QueuedMessage>(),
        )
}

/// The default and the maximum number of messages per peek.
const PEEK_COUNT_DEFAULT: usize = 10;
const PEEK_COUNT_MAX: usize = 1_000;
/// The maximum number of messages that a filtered peek examines.
const SCANNED_MAX: usize = 100_000;
/// The default number of bytes returned of each message body.
const PEEK_TRUNCATE_DEFAULT: usize = 64 << 10;

/// Lists messages without delivering, counting or moving them.
async fn peek(
    caller: Caller,
    path: Path<(String, String)>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let operation = QueueOperation::new(caller, path, QueueOperationKind::Peek);
    forward::run(operation, api, query).await
}

/// Lists unacked messages, each with its consumer and delivery time.
async fn unacked(
    caller: Caller,
    path: Path<(String, String)>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let operation = QueueOperation::new(caller, path, QueueOperationKind::Unacked);
    forward::run(operation, api, query).await
}

pub(super) async fn peek_locally(
    record: Arc<QueueRecord>,
    query: ListQuery,
    api: Api,
    which: MessageStateFilter,
    memory: Reservation,
) -> Result<Response> {
    let number = |key, default| match query.get(key) {
        None => Ok(default),
        Some(digits) => digits
            .parse::<usize>()
            .map_err(|_| ApiError::bad_request(json!(["not_integer", key, digits]))),
    };
    let offset = number("offset", 0)?;
    let count = number("count", PEEK_COUNT_DEFAULT)?.min(PEEK_COUNT_MAX);
    let truncate = number("truncate", PEEK_TRUNCATE_DEFAULT)?;
    let filter = filter_from_query(&query)?;
    // This reads from disk and has to skip the messages before the offset.
    run_blocking(move || {
        let mut page = PeekPage {
            api: &api,
            queue: record.id,
            memory,
            truncate,
            count,
            messages: Vec::new(),
            bytes: 0,
        };
        match matches_everything(&filter) {
            true => page.fill(which, offset)?,
            false => page.fill_filtered(which, &filter, offset)?,
        }
        Ok(query.respond_unpaged(page.messages, render::json))
    })
    .await
}

/// The messages of one response. They are read one at a time, and only the truncated form is kept.
struct PeekPage<'a> {
    api: &'a Api,
    queue: QueueId,
    memory: Reservation,
    truncate: usize,
    count: usize,
    messages: Vec<QueuedMessage>,
    bytes: usize,
}

impl PeekPage<'_> {
    fn fill(&mut self, which: MessageStateFilter, offset: usize) -> Result<()> {
        let broker = self.api.broker();
        for listed in broker.list_messages(self.queue, which, 0, offset, self.count) {
            if self.is_full() {
                break;
            }
            self.add(&self.load(listed)?);
        }
        Ok(())
    }

    /// Adds the messages that match the filter, after the first `offset` of them.
    fn fill_filtered(
        &mut self,
        which: MessageStateFilter,
        filter: &MessageFilter,
        mut offset: usize,
    ) -> Result<()> {
        let (broker, now_ms) = (self.api.broker(), now_ms());
        let mut first = 0;
        for _ in 0..SCANNED_MAX / PEEK_COUNT_MAX {
            let part = broker.list_messages(self.queue, which, first, 0, PEEK_COUNT_MAX);
            let Some(last) = part.last() else { break };
            first = last.entry + 1;
            for listed in part {
                if self.is_full() {
                    return Ok(());
                }
                let message = self.load(listed)?;
                let is_wanted = message.with_view(|view| {
                    let properties = amqp::Properties::trusted(view.properties);
                    matches(
                        filter,
                        &properties,
                        LastDeath::of(&properties).as_ref(),
                        now_ms,
                    )
                });
                match (is_wanted, offset) {
                    (Some(true), 0) => self.add(&message),
                    (Some(true), _) => offset -= 1,
                    _ => {}
                }
            }
        }
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.messages.len() >= self.count || self.bytes >= self.api.memory().message_bytes_max()
    }

    fn load(
        &self,
        listed: broker::observe::QueuedMessage,
    ) -> Result<broker::observe::QueuedMessage> {
        let size = listed.bytes as usize;
        let needed = RESPONSE_COPIES * (self.bytes + size.min(self.truncate)) + size;
        if !self.memory.try_resize(needed) {
            tokio::runtime::Handle::current().block_on(self.memory.resize(needed))?;
        }
        Ok(self.api.broker().load_message(self.queue, listed))
    }

    fn add(&mut self, message: &broker::observe::QueuedMessage) {
        let bytes = message.with_view(|view| rendered_bytes(&view, self.truncate));
        self.bytes += bytes.unwrap_or(0);
        self.messages
            .push(render_message(message, self.truncate, self.api.node()));
    }
}

fn render_message(
    message: &broker::observe::QueuedMessage,
    truncate: usize,
    node: &str,
) -> QueuedMessage {
    let (state, holder) = match &message.state {
        MessageState::Ready => ("ready", None),
        MessageState::Delayed { .. } => ("delayed", None),
        MessageState::DeadLettering { .. } => ("dead-lettering", None),
        MessageState::Unacked {
            channel,
            consumer,
            since_ms,
        } => ("unacked", Some((channel, consumer, *since_ms))),
    };
    QueuedMessage {
        entry: message.entry,
        state: state.to_owned(),
        bytes: message.bytes,
        priority: message.priority,
        persistent: message.persistent,
        expires_at: message.expires_at_ms,
        delivery_count: message.delivery_count,
        acquired_count: message.acquired_count,
        consumer_tag: holder
            .and_then(|(_, consumer, _)| consumer.as_ref())
            .map(ToString::to_string),
        channel_details: holder
            .and_then(|(channel, _, _)| channel.as_ref())
            .map(|channel| render::channel_details(channel, node)),
        unacked_since: holder.map(|(_, _, since_ms)| since_ms),
        delayed_until: match message.state {
            MessageState::Delayed { until_ms } => Some(until_ms),
            _ => None,
        },
        message: message.with_view(|view| content(&view, truncate, false)),
    }
}
