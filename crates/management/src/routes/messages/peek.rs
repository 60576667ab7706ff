//! Routes that inspect a queue's messages, including unacked ones, without consuming them.

use axum::extract::State;
use axum::response::Response;
use broker::admin::{MessageReader, MessageState, MessageStateFilter};
use broker_core::metadata::QueueId;
use management_api::{MessageSelector, QueuedMessage};

use super::death::render_death;
use super::filter::{
    self, LastDeath, filter_from_query, matches, matches_everything, matches_state, state_name,
};
use super::forward;
use super::{RESPONSE_COPIES, content, rendered_bytes};
use crate::access::Caller;
use crate::base::blocking::run_blocking;
use crate::base::time::{to_wall_ms, wall_ms};
use crate::cluster::peers::{QueueOperation, QueueOperationKind};
use crate::error::{ApiError, Result};
use crate::http::list::ListQuery;
use crate::http::methods::get;
use crate::http::operation_spec::QueryParameter;
use crate::http::path_params::Path;
use crate::render;
use crate::routes::RouteTable;
use crate::state::Api;
use crate::state::memory_budget::Reservation;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/queues/{vhost}/{queue}/peek",
            get(peek)
                .with_query(PEEK_QUERY)
                .returns_list::<QueuedMessage>(),
        )
        .route(
            "/queues/{vhost}/{queue}/unacked",
            get(unacked)
                .with_query(PEEK_QUERY)
                .returns_list::<QueuedMessage>(),
        )
}

/// The default and the maximum number of messages per peek.
pub(super) const PEEK_COUNT_DEFAULT: usize = 10;
pub(super) const PEEK_COUNT_MAX: usize = 1_000;
/// The maximum number of messages that a filtered peek examines.
const SCANNED_MAX: usize = 100_000;
/// The default number of bytes returned of each message body.
pub(super) const PEEK_TRUNCATE_DEFAULT: usize = 64 << 10;

/// The parameters that select a page of messages.
pub(super) const PAGE_QUERY: &[QueryParameter] = PEEK_QUERY.split_at(3).0;
/// The parameters that select messages by their state or content.
pub(super) const SELECTION_QUERY: &[QueryParameter] = PEEK_QUERY.split_at(5).1;

const PEEK_QUERY: &[QueryParameter] = &[
    QueryParameter {
        name: "count",
        json_type: "integer",
        description: "Number of messages: 10 by default, at most 1000.",
    },
    QueryParameter {
        name: "offset",
        json_type: "integer",
        description: "Skip this many messages. In a stream, start at this offset; `first`, `last` \
                      and an age such as `15m` also work there.",
    },
    QueryParameter {
        name: "truncate",
        json_type: "integer",
        description: "Return at most this many bytes of each body.",
    },
    QueryParameter {
        name: "after",
        json_type: "integer",
        description: "Start after the message with this `entry`.",
    },
    QueryParameter {
        name: "time",
        json_type: "string",
        description: "In a stream, start at this time of arrival: RFC 3339, or milliseconds since \
                      the epoch.",
    },
    QueryParameter {
        name: "state",
        json_type: "string",
        description: "Only `ready`, `unacked`, `delayed` or `dead-lettering` messages.",
    },
    QueryParameter {
        name: "reason",
        json_type: "string",
        description: "Only messages that were last dead-lettered for this reason.",
    },
    QueryParameter {
        name: "died_in",
        json_type: "string",
        description: "Only messages that were last dead-lettered from this queue.",
    },
    QueryParameter {
        name: "application_reason",
        json_type: "string",
        description: "Only dead letters whose application's reason contains this text.",
    },
    QueryParameter {
        name: "exact_application_reason",
        json_type: "string",
        description: "Only messages with exactly this application's reason, or with none if it is \
                      empty.",
    },
    QueryParameter {
        name: "header",
        json_type: "string",
        description: "`NAME=VALUE`: only messages with this header. May be repeated.",
    },
    QueryParameter {
        name: "older_than_ms",
        json_type: "integer",
        description: "Only messages dead-lettered, or published, at least this long ago.",
    },
    QueryParameter {
        name: "newer_than_ms",
        json_type: "integer",
        description: "Only messages dead-lettered, or published, at most this long ago.",
    },
    QueryParameter {
        name: "message_id",
        json_type: "string",
        description: "Only messages with this `message_id` property.",
    },
    QueryParameter {
        name: "correlation_id",
        json_type: "string",
        description: "Only messages with this `correlation_id` property.",
    },
    QueryParameter {
        name: "priority",
        json_type: "integer",
        description: "Only messages with this `priority` property, from 0 to 255.",
    },
    QueryParameter {
        name: "type",
        json_type: "string",
        description: "Only messages with this `type` property.",
    },
    QueryParameter {
        name: "routing_key",
        json_type: "string",
        description: "Only messages with this routing key. For a dead letter, it is the one from \
                      before it was last dead-lettered.",
    },
];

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

/// Selects the messages of one response.
pub(super) struct PeekOptions {
    first_entry: u64,
    offset: usize,
    count: usize,
    truncate: usize,
    filter: MessageSelector,
}

impl PeekOptions {
    pub(super) fn parse(query: &ListQuery) -> Result<Self> {
        if query.get("time").is_some() {
            return Err(ApiError::bad_request(
                "only a stream can be read from a time",
            ));
        }
        let filter = filter_from_query(query)?;
        filter::check(&filter)?;
        let after: Option<u64> = query.number("after")?;
        let count: usize = query.number("count")?.unwrap_or(PEEK_COUNT_DEFAULT);
        Ok(Self {
            first_entry: after.map_or(0, |after| after.saturating_add(1)),
            offset: query.number("offset")?.unwrap_or(0),
            count: count.min(PEEK_COUNT_MAX),
            truncate: query.number("truncate")?.unwrap_or(PEEK_TRUNCATE_DEFAULT),
            filter,
        })
    }
}

pub(super) async fn peek_locally(
    queue: QueueId,
    query: ListQuery,
    api: Api,
    which: MessageStateFilter,
    memory: Reservation,
) -> Result<Response> {
    let options = PeekOptions::parse(&query)?;
    run_blocking(move || {
        let messages = read_page(&api, queue, which, &options, &memory)?;
        Ok(query.respond_unpaged(messages, render::json))
    })
    .await
}

/// Reads the selected messages. Call it on the blocking pool: it reads from disk, and has to skip
/// the messages before the offset.
pub(super) fn read_page(
    api: &Api,
    queue: QueueId,
    which: MessageStateFilter,
    options: &PeekOptions,
    memory: &Reservation,
) -> Result<Vec<QueuedMessage>> {
    let mut page = PeekPage {
        api,
        queue,
        reader: api.broker().message_reader(queue),
        memory,
        options,
        messages: Vec::new(),
        bytes: 0,
    };
    if matches_everything(&options.filter) {
        page.fill(which)?
    } else {
        page.fill_filtered(which)?
    }
    Ok(page.messages)
}

/// The messages of one response. They are read one at a time, and only the truncated form is kept.
struct PeekPage<'a> {
    api: &'a Api,
    queue: QueueId,
    reader: MessageReader<'a>,
    memory: &'a Reservation,
    options: &'a PeekOptions,
    messages: Vec<QueuedMessage>,
    bytes: usize,
}

impl PeekPage<'_> {
    fn fill(&mut self, which: MessageStateFilter) -> Result<()> {
        let (broker, options) = (self.api.broker(), self.options);
        let (first, offset) = (options.first_entry, options.offset);
        for listed in broker.list_messages(self.queue, which, first, offset, options.count) {
            if self.is_full() {
                break;
            }
            let message = self.load(listed)?;
            self.add(&message);
        }
        Ok(())
    }

    /// Adds the messages that match the filter, after the first `offset` of them.
    fn fill_filtered(&mut self, which: MessageStateFilter) -> Result<()> {
        let (broker, options, now_ms) = (self.api.broker(), self.options, wall_ms());
        let (mut first, mut offset) = (options.first_entry, options.offset);
        for _ in 0..SCANNED_MAX / PEEK_COUNT_MAX {
            let part = broker.list_messages(self.queue, which, first, 0, PEEK_COUNT_MAX);
            let Some(last) = part.last() else { break };
            first = last.entry + 1;
            for listed in part {
                if self.is_full() {
                    return Ok(());
                }
                if !matches_state(&options.filter, &listed.state) {
                    continue;
                }
                let message = self.load(listed)?;
                let is_wanted = message.with_view(|view| {
                    let properties = amqp::Properties::trusted(view.properties);
                    let death = LastDeath::of(&properties);
                    matches(
                        &options.filter,
                        &message.state,
                        &properties,
                        view.routing_key,
                        death.as_ref(),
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
        self.messages.len() >= self.options.count
            || self.bytes >= self.api.memory().message_bytes_max()
    }

    fn load(
        &mut self,
        listed: broker::admin::QueuedMessage,
    ) -> Result<broker::admin::QueuedMessage> {
        let size = listed.bytes as usize;
        let needed = RESPONSE_COPIES * (self.bytes + size.min(self.options.truncate)) + size;
        self.memory.resize_blocking(needed)?;
        Ok(self.reader.load(listed))
    }

    fn add(&mut self, message: &broker::admin::QueuedMessage) {
        let bytes = message.with_view(|view| rendered_bytes(&view, self.options.truncate));
        self.bytes += bytes.unwrap_or(0);
        self.messages.push(render_message(
            message,
            self.options.truncate,
            self.api.node(),
        ));
    }
}

pub(super) fn render_message(
    message: &broker::admin::QueuedMessage,
    truncate: usize,
    node: &str,
) -> QueuedMessage {
    let holder = match &message.state {
        MessageState::Unacked {
            channel,
            consumer,
            since_ms,
        } => Some((channel, consumer, *since_ms)),
        _ => None,
    };
    let failure = message.failure.as_ref();
    let death = message.with_view(|view| render_death(&amqp::Properties::trusted(view.properties)));
    QueuedMessage {
        entry: message.entry,
        state: state_name(&message.state).to_owned(),
        arrived: None,
        bytes: message.bytes,
        priority: message.priority,
        persistent: message.persistent,
        expires_at: message.expires_at_ms.map(to_wall_ms),
        delivery_count: message.delivery_count,
        acquired_count: message.acquired_count,
        last_requeue: failure.map(|failure| failure.outcome.name().to_owned()),
        failure_reason: failure.and_then(|failure| Some(failure.reason.as_deref()?.to_owned())),
        next_attempt: match message.state {
            MessageState::Delayed { until_ms } => Some(to_wall_ms(until_ms)),
            _ => failure.and_then(|failure| Some(to_wall_ms(failure.waits_until?.0))),
        },
        consumer_tag: holder
            .and_then(|(_, consumer, _)| consumer.as_ref())
            .map(ToString::to_string),
        channel_details: holder
            .and_then(|(channel, _, _)| channel.as_ref())
            .map(|channel| render::channel_details(channel, node)),
        unacked_since: holder.map(|(_, _, since_ms)| to_wall_ms(since_ms)),
        delayed_until: match message.state {
            MessageState::Delayed { until_ms } | MessageState::Scheduled { until_ms } => {
                Some(to_wall_ms(until_ms))
            }
            _ => None,
        },
        message: message.with_view(|view| content(&view, truncate, false)),
        death: death.flatten(),
        node: None,
    }
}
