//! Names the state of a found message. It is finer than that of `peek`, whose values are released.

use broker::MessageView;
use broker::admin::{MessageState, ParkedEntry, QueuedMessage, StreamMessage};
use broker_core::metadata::QueueId;
use management_api::FoundMessage;
use management_api::text::{counted, duration_ms};

use crate::access::{Caller, HIDDEN};
use crate::base::time::{from_wall_ms, now_ms};
use crate::render;
use crate::routes::messages::browse;
use crate::routes::messages::peek::{self, PEEK_TRUNCATE_DEFAULT};
use crate::state::Api;

/// Describes a message of a queue, or of the store of a delayed exchange.
pub(super) fn queued(api: &Api, queue: QueueId, message: &QueuedMessage) -> FoundMessage {
    let (broker, now_ms) = (api.broker(), now_ms());
    let due = |at_ms: u64| format!("due in {}", duration_ms(at_ms.saturating_sub(now_ms)));
    let mut details = peek::render_message(message, PEEK_TRUNCATE_DEFAULT, api.node());
    let is_paused = broker
        .metadata()
        .queue_by_id(queue)
        .map(|record| record.paused);
    let Some(is_paused) = is_paused else {
        // A store has no record, and its messages expire when they are due.
        "delayed".clone_into(&mut details.state);
        details.delayed_until = details.expires_at.take();
        let text = due(details.delayed_until.map_or(now_ms, from_wall_ms));
        return FoundMessage::new("scheduled", text, details);
    };
    let mut client = None;
    let (state, mut text) = match &message.state {
        MessageState::Ready if is_paused => ("blocked", "the queue is paused".to_owned()),
        MessageState::Ready if broker.is_in_blocked_group(queue, message.entry) => (
            "blocked",
            "waits for an earlier message of its group".to_owned(),
        ),
        MessageState::Ready => match details.next_attempt.map(from_wall_ms) {
            Some(at_ms) => ("retrying", format!("its next attempt is {}", due(at_ms))),
            None => ("ready", "waits for a consumer".to_owned()),
        },
        MessageState::Scheduled { until_ms } => ("scheduled", due(*until_ms)),
        MessageState::Delayed { until_ms } => {
            ("retrying", format!("its retry is {}", due(*until_ms)))
        }
        MessageState::DeadLettering { .. } => (
            "dead-lettering",
            "waits for its dead-letter queue to accept it".to_owned(),
        ),
        MessageState::Unacked {
            channel,
            consumer,
            since_ms,
        } => {
            client = channel
                .as_ref()
                .map(broker::admin::ChannelView::client_name);
            let holder = match consumer {
                Some(tag) => format!("consumer '{tag}'"),
                None => "a channel".to_owned(),
            };
            let of = client
                .as_ref()
                .map(|name| format!(" of client '{name}'"))
                .unwrap_or_default();
            let age = duration_ms(now_ms.saturating_sub(*since_ms));
            ("unacked", format!("held by {holder}{of} for {age}"))
        }
    };
    // A restart can raise the count of a message that was only about to be delivered.
    if details.last_requeue.is_some() || details.acquired_count > 1 {
        text += &format!("; {}", counted(details.acquired_count, "requeue"));
    }
    if let Some(cause) = &details.last_requeue {
        text += &format!(", the last by {cause}");
    }
    if let Some(reason) = &details.failure_reason {
        text += &format!("; last reason: {reason}");
    }
    // Of another node's channel, the leader knows only the client's name.
    details.channel_details = details
        .channel_details
        .filter(|channel| !channel.user.is_empty());
    let mut found = FoundMessage::new(state, text, details);
    found.client = client;
    found
}

/// Describes a message of a blocked publisher.
pub(super) fn parked(api: &Api, entry: &ParkedEntry, view: &MessageView<'_>) -> FoundMessage {
    let (client, node) = (entry.channel.connection().client_name(), api.node());
    let age = duration_ms(now_ms().saturating_sub(entry.since_ms));
    let text = format!(
        "published {age} ago by client '{client}' on node {node}; not enqueued yet, because the \
         queue blocks publishers at {}",
        entry.limit
    );
    // It has no entry id yet, and its ticket could be mistaken for that of another message.
    let mut details = browse::render_view(view, 0, "blocked", PEEK_TRUNCATE_DEFAULT);
    details.channel_details = Some(render::channel_details(&entry.channel, node));
    let mut found = FoundMessage::new("blocked", text, details);
    found.client = Some(client);
    found
}

/// Removes the names of a blocked publisher that the caller may not see.
pub(super) fn hide_publisher(caller: &Caller, found: &mut FoundMessage) {
    let channel = &mut found.details.channel_details;
    if found.state == "blocked"
        && channel
            .take_if(|own| !caller.sees_clients_of(own.user_backend.as_deref(), &own.user))
            .is_some()
        && let Some(client) = found.client.replace(HIDDEN.to_owned())
    {
        found.text = found
            .text
            .replacen(&format!("client '{client}'"), "another user's client", 1);
    }
}

/// Describes a message of a stream. Returns `None` if it is damaged.
pub(super) fn retained(message: &StreamMessage) -> Option<FoundMessage> {
    let details = browse::render_message(message, PEEK_TRUNCATE_DEFAULT)?;
    let text = format!("at offset {}", message.offset);
    Some(FoundMessage::new("retained", text, details))
}
