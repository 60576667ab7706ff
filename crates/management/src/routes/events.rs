//! The route that streams broker events as server-sent events.
// whatwg html: server-sent events

use std::sync::Arc;
use std::time::{Duration, Instant};

use auth::backend::Login;
use axum::extract::{Extension, State};
use axum::response::sse::{Event as Message, KeepAlive, Sse};
use broker::admin::{Event, EventListener, ReceivedEvent};
use futures::Stream;
use management_api::EventShape;
use management_api::text::counted;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

use super::RouteTable;
use crate::access::{Caller, RequestLogin};
use crate::base::time::{date_of, now_ms};
use crate::error::ApiError;
use crate::http::list::ListQuery;
use crate::http::methods::get;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new().route("/events", get(events).returns::<EventShape>())
}

/// The interval of keep-alive comments, which stop proxies from closing an idle stream.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// How often an idle stream checks that its user still exists and has the same password.
const USER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How often the login of an external user is repeated.
const LOGIN_INTERVAL: Duration = Duration::from_secs(60);

/// One client's event stream, with its caller and its event type filter.
struct EventStream {
    api: Api,
    caller: Caller,
    /// The credentials of an external user.
    login: Option<Login>,
    logged_in_at: Instant,
    /// The stream ends when this changes.
    password_hash: Option<Box<str>>,
    prefix: String,
    listener: EventListener,
    shutdown: CancellationToken,
    _place: OwnedSemaphorePermit,
}

async fn events(
    caller: Caller,
    RequestLogin(login): RequestLogin,
    query: ListQuery,
    State(api): State<Api>,
    Extension(shutdown): Extension<CancellationToken>,
) -> Result<Sse<impl Stream<Item = Result<Message, !>>>, ApiError> {
    let Ok(place) = Arc::clone(api.event_streams()).try_acquire_owned() else {
        let limit = api.options().connections_max.div_ceil(2);
        let why = format!("the limit of {limit} event streams is reached; close one first");
        return Err(ApiError::Unavailable(why));
    };
    let listening = EventStream {
        _place: place,
        password_hash: password_hash_of(&api, &caller),
        listener: api.broker().subscribe_events(),
        api,
        login: login.filter(|_| !caller.is_internal()),
        logged_in_at: Instant::now(),
        caller,
        prefix: query.get("type").unwrap_or_default().to_owned(),
        shutdown,
    };
    let stream = futures::stream::unfold(listening, |mut listening| async move {
        let event = listening.next().await?;
        Some((Ok(message(&event)), listening))
    });
    Ok(Sse::new(stream).keep_alive(KeepAlive::new().interval(KEEP_ALIVE_INTERVAL)))
}

impl EventStream {
    /// Returns the next event for this caller. `None` ends the stream.
    async fn next(&mut self) -> Option<EventShape> {
        loop {
            let received = tokio::select! {
                received = self.listener.next() => Some(received?),
                () = tokio::time::sleep(USER_CHECK_INTERVAL) => None,
                () = self.shutdown.cancelled() => return None,
            };
            if let Some(login) = &self.login
                && self.logged_in_at.elapsed() >= LOGIN_INTERVAL
            {
                if !self.caller.log_in_again(&self.api, login).await {
                    return None;
                }
                self.logged_in_at = Instant::now();
            }
            if !self.caller.refresh(&self.api.broker().metadata()) {
                return None;
            }
            if password_hash_of(&self.api, &self.caller) != self.password_hash {
                return None;
            }
            let Some(received) = received else { continue };
            match received {
                ReceivedEvent::Event(event) if self.is_for_caller(&event) => {
                    return Some(render_event(event, &self.caller));
                }
                ReceivedEvent::Event(_) => {}
                ReceivedEvent::Lost(count) => {
                    return Some(EventShape {
                        event: "lost".into(),
                        time: date_of(now_ms()),
                        vhost: None,
                        about: format!(
                            "{} dropped: the client is reading too slowly",
                            counted(count, "event")
                        ),
                        ..EventShape::default()
                    });
                }
            }
        }
    }

    fn is_for_caller(&self, event: &Event) -> bool {
        event.name.starts_with(&self.prefix)
            && !is_of_hidden_connection(event, &self.caller)
            && match &event.vhost {
                None => self.caller.is_monitor(),
                Some(vhost) => self
                    .caller
                    .can_see_vhost(&self.api.broker().metadata(), vhost),
            }
    }
}

/// Returns the current password hash of a caller that the internal back end has accepted.
fn password_hash_of(api: &Api, caller: &Caller) -> Option<Box<str>> {
    if caller.is_operator || !caller.is_internal() {
        return None;
    }
    let metadata = api.broker().metadata();
    Some(metadata.user(&caller.user)?.password_hash.clone())
}

/// Returns whether the event concerns a connection that the caller's list of connections leaves out.
fn is_of_hidden_connection(event: &Event, caller: &Caller) -> bool {
    let is_own = || {
        let owner = event.owner.as_ref();
        owner.is_some_and(|(backend, user)| caller.is_user(Some(*backend), user.as_str()))
    };
    event.name.starts_with("connection.") && !caller.is_monitor() && !is_own()
}

fn render_event(event: Event, caller: &Caller) -> EventShape {
    // Other users may not see each other's connections either.
    let actor = event.actor.as_ref().filter(|_| caller.is_monitor());
    EventShape {
        event: event.name.to_owned(),
        time: date_of(event.at_ms),
        vhost: event.vhost.map(|vhost| vhost.to_string()),
        about: event.about,
        user: actor.and_then(|actor| Some(actor.user.as_ref()?.to_string())),
        address: actor.and_then(|actor| Some(actor.address?.to_string())),
        interface: actor.map(|actor| actor.interface.name().to_owned()),
    }
}

fn message(event: &EventShape) -> Message {
    let message = Message::default().event(&event.event);
    message
        .json_data(event)
        // An event has string keys and infallible fields, so serialization cannot fail.
        .unwrap_or_default()
}
