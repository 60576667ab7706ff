//! Routes for publishing and getting individual messages, intended for troubleshooting. Submodules
//! add peeking, searching, moving, and views of dead letters and delayed messages.

mod browse;
mod death;
mod death_summary;
pub(crate) mod delayed;
mod discard;
mod filter;
pub(crate) mod forward;
mod groups;
mod move_forecast;
mod move_messages;
mod peek;
mod properties;
pub(crate) mod search;
mod selection;

use axum::Json;
use axum::extract::State;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use broker::MessageView;
use broker_core::permission::Operation;
use broker_core::{QueueName, Refusal, VhostName};
use management_api::{GetRequest, GotMessage, Health, MessageContent, PublishRequest, Routed};
use serde_json::{Value, json};

use super::RouteTable;
use crate::access::Caller;
use crate::error::{ApiError, Result};
use crate::http::json_body::{Body, decode_base64};
use crate::http::methods::{get, post};
use crate::http::path_params::Path;
use crate::http::paths::exchange_name;
use crate::http::raw_body::{DEFAULT_BYTES_MAX, LARGE_BYTES_MAX, RequestBody};
use crate::routes::internal_client::{InternalClient, get_error};
use crate::state::Api;
use crate::state::memory_budget::Reservation;

pub(super) fn paths() -> RouteTable {
    peek::paths()
        .merge(move_messages::paths())
        .merge(death_summary::paths())
        .merge(delayed::paths())
        .merge(discard::paths())
        .merge(groups::paths())
        .merge(search::paths())
        .route(
            "/exchanges/{vhost}/{exchange}/publish",
            post(publish)
                .without_general_record()
                .accepts::<PublishRequest>()
                .returns::<Routed>(),
        )
        .route(
            "/queues/{vhost}/{queue}/get",
            post(get_messages)
                .without_general_record()
                .accepts::<GetRequest>()
                .returns_list::<GotMessage>(),
        )
        .route("/aliveness-test/{vhost}", get(aliveness))
}

async fn publish(
    caller: Caller,
    Path((vhost, exchange)): Path<(String, String)>,
    State(api): State<Api>,
    body: RequestBody,
) -> Result<Json<Routed>> {
    let vhost = check_session_access(&api, &caller, &vhost)?;
    let exchange = exchange_name(&exchange);
    if api
        .broker()
        .metadata()
        .vhost(&vhost)?
        .exchange(exchange)
        .is_none()
    {
        return Err(ApiError::NotFound("exchange_not_found".into()));
    }
    // Without write permission, the refusal below needs no large body.
    let may_publish = caller
        .authorize(&api, &vhost, &Operation::Publish { exchange })
        .await
        .is_ok();
    let bytes_max = if may_publish {
        LARGE_BYTES_MAX
    } else {
        DEFAULT_BYTES_MAX
    };
    let mut body = Body::parse(&body.read(bytes_max).await?)?;
    body.require(&["routing_key", "properties", "payload", "payload_encoding"])?;
    let properties = properties::encode(body.get("properties"))?;
    let key = body.required_text("routing_key")?;
    let payload = take_payload(&mut body)?;
    let mut client = InternalClient::open(api.broker(), &caller, &vhost).await?;
    let routed = client.publish(exchange, &key, &properties, &payload).await;
    client.close().await;
    Ok(Json(Routed { routed: routed? }))
}

/// Checks that the vhost exists and that the caller may open a session in it. Returns its name.
fn check_session_access(api: &Api, caller: &Caller, vhost: &str) -> Result<VhostName> {
    let vhost = VhostName::new(vhost);
    let metadata = api.broker().metadata();
    metadata.vhost(&vhost)?;
    if !caller.is_operator && !caller.has_vhost(&metadata, &vhost) {
        return Err(if caller.is_administrator() {
            ApiError::NotAuthorised(crate::error::ACCESS_REFUSED)
        } else {
            ApiError::hidden()
        });
    }
    Ok(vhost)
}

fn take_payload(body: &mut Body) -> Result<Vec<u8>> {
    let payload = match body.0.remove("payload") {
        Some(Value::String(payload)) => payload,
        _ => return Err(ApiError::bad_request("payload_not_string")),
    };
    match body.text("payload_encoding")? {
        Some("string") => Ok(payload.into_bytes()),
        Some("base64") => decode_base64(&payload),
        other => Err(ApiError::bad_request(json!([
            "unsupported_encoding",
            other
        ]))),
    }
}

/// How a fetched message is settled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AckMode {
    Ack,
    Nack,
    Reject,
    Discard,
}

impl AckMode {
    fn parse(mode: Option<&str>) -> Result<Self> {
        match mode {
            Some("ack_requeue_false") => Ok(Self::Ack),
            Some("ack_requeue_true") => Ok(Self::Nack),
            Some("reject_requeue_true") => Ok(Self::Reject),
            Some("reject_requeue_false") => Ok(Self::Discard),
            other => Err(ApiError::bad_request(format!(
                "Invalid ackmode value: {}. Valid values are: ack_requeue_true, ack_requeue_false, \
                 reject_requeue_true, reject_requeue_false",
                other.unwrap_or_default()
            ))),
        }
    }
}

/// The maximum number of messages per request. The whole response is built in memory.
const GET_COUNT_MAX: u64 = 10_000;
/// A message in a response exists as its content, as a JSON value and as text.
const RESPONSE_COPIES: usize = 3;

/// Estimates the size of a message in a response. Properties grow when they are parsed.
fn rendered_bytes(view: &MessageView<'_>, truncate: usize) -> usize {
    const PROPERTY_GROWTH: usize = 8;
    view.body.len().min(truncate) + PROPERTY_GROWTH * view.properties.len()
}

/// The parsed body of a get request.
struct GetOptions {
    count: u64,
    mode: AckMode,
    as_base64: bool,
    truncate: usize,
}

impl GetOptions {
    fn of(body: &Body) -> Result<Self> {
        body.require(&["ackmode", "count", "encoding"])?;
        let as_base64 = match body.text("encoding")? {
            Some("auto") => false,
            Some("base64") => true,
            _ => {
                return Err(ApiError::bad_request(
                    "Unsupported encoding. Please use auto or base64.",
                ));
            }
        };
        Ok(Self {
            count: if is_negative(body.get("count")) {
                // rabbitmq: a negative count never reaches zero, so it fetches until the queue is
                // empty
                GET_COUNT_MAX
            } else {
                number(body, "count")?
                    .unwrap_or_default()
                    .min(GET_COUNT_MAX)
            },
            mode: AckMode::parse(body.text("ackmode")?)?,
            as_base64,
            truncate: number(body, "truncate")?.map_or(usize::MAX, |bytes| {
                usize::try_from(bytes).unwrap_or(usize::MAX)
            }),
        })
    }
}

fn is_negative(number: Option<&Value>) -> bool {
    let number = match number {
        Some(Value::String(digits)) => digits.parse().ok(),
        other => other.and_then(Value::as_i64),
    };
    number.is_some_and(|number: i64| number < 0)
}

/// Returns an integer field, which may also be written as a string of digits.
fn number(body: &Body, key: &str) -> Result<Option<u64>> {
    let number = match body.get(key) {
        None => return Ok(None),
        Some(Value::String(digits)) => digits.parse().ok(),
        Some(other) => other.as_u64(),
    };
    match number {
        Some(number) => Ok(Some(number)),
        None => Err(ApiError::bad_request(json!(["not_integer", body.get(key)]))),
    }
}

async fn get_messages(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    State(api): State<Api>,
    memory: Reservation,
    body: RequestBody,
) -> Result<Json<Vec<GotMessage>>> {
    let vhost = check_session_access(&api, &caller, &vhost)?;
    let record = api
        .broker()
        .metadata()
        .vhost(&vhost)?
        .queue(&queue)
        .cloned();
    let record = record.ok_or_else(|| ApiError::NotFound("queue_not_found".into()))?;
    let wanted = GetOptions::of(&Body::parse(&body.read(DEFAULT_BYTES_MAX).await?)?)?;
    api.broker().require_queue_up(&record)?;
    let _turn = api.get_permits().acquire().await;
    let mut client = InternalClient::open(api.broker(), &caller, &vhost).await?;
    let bytes_max = api.memory().message_bytes_max();
    let messages = fetch_messages(
        &mut client,
        &QueueName::new(queue),
        &wanted,
        &memory,
        bytes_max,
    )
    .await;
    client.close().await;
    Ok(Json(messages?))
}

/// Fetches all messages before it settles any, so that a requeued message is not fetched twice.
async fn fetch_messages(
    client: &mut InternalClient,
    queue: &QueueName,
    wanted: &GetOptions,
    memory: &Reservation,
    bytes_max: usize,
) -> Result<Vec<GotMessage>> {
    let mut messages = Vec::new();
    let mut tags = Vec::new();
    let mut bytes = 0;
    for _ in 0..wanted.count {
        let got = client
            .channel()
            .get(queue.clone(), wanted.mode == AckMode::Ack)
            .await;
        let Some(got) = got.map_err(get_error)? else {
            break;
        };
        if wanted.mode != AckMode::Ack {
            tags.push(got.delivery_tag);
        }
        bytes += got
            .with_view(|view| rendered_bytes(&view, wanted.truncate))
            .unwrap_or(0);
        // The message may be acknowledged already, so it is returned even without a reservation.
        let has_memory = memory.resize(RESPONSE_COPIES * bytes).await.is_ok();
        let rendered = got.with_view(|view| content(&view, wanted.truncate, wanted.as_base64));
        let content =
            rendered.ok_or_else(|| ApiError::Internal("a stored message is corrupt".into()))?;
        messages.push(GotMessage {
            redelivered: got.redelivered,
            message_count: got.message_count,
            content,
        });
        if bytes >= bytes_max || !has_memory {
            break;
        }
    }
    settle(client, &tags, wanted.mode)?;
    Ok(messages)
}

/// Settles in delivery order, because quorum queues keep requeued messages in the order in which
/// they are requeued.
fn settle(client: &mut InternalClient, tags: &[u64], mode: AckMode) -> Result<(), Refusal> {
    let channel = client.channel();
    for tag in tags {
        match mode {
            AckMode::Ack => {}
            AckMode::Nack => channel.put_back(*tag)?,
            AckMode::Reject => channel.reject(*tag, true)?,
            AckMode::Discard => channel.reject(*tag, false)?,
        }
    }
    channel.end_turn();
    Ok(())
}

fn content(view: &MessageView<'_>, truncate: usize, as_base64: bool) -> MessageContent {
    let body = &view.body[..view.body.len().min(truncate)];
    let (payload, payload_encoding) = match std::str::from_utf8(body) {
        Ok(text) if !as_base64 => (text.to_owned(), "string"),
        _ => (BASE64_STANDARD.encode(body), "base64"),
    };
    MessageContent {
        payload_bytes: view.body.len(),
        exchange: view.exchange.to_owned(),
        routing_key: crate::render::text(&view.routing_key.bytes()),
        properties: properties::to_json(view.properties),
        payload,
        payload_encoding: payload_encoding.to_owned(),
    }
}

/// Serves the aliveness test. It declares nothing, because an application may use the queue name of
/// the original test.
// rabbitmq: aliveness-test only checks that the vhost exists
async fn aliveness(Path(vhost): Path<String>, State(api): State<Api>) -> Result<Json<Health>> {
    let metadata = api.broker().metadata();
    metadata
        .vhost(&VhostName::new(vhost))
        .map_err(|_| ApiError::ObjectNotFound)?;
    if api.broker().is_out_of_service() {
        return Err(ApiError::Unavailable(
            super::health::OUT_OF_SERVICE.to_owned(),
        ));
    }
    Ok(Json(Health::ok()))
}
