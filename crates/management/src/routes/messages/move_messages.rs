//! Routes that move messages to another queue or exchange, or redrive dead letters to their origin.
//!
//! One request handles a bounded part of the queue, and the client continues from the `last_entry`
//! and the `cursor` of the report. A move goes in the queue's order and a redrive by priority, as
//! [`Walk`] describes.
//!
//! A message is first held in its source queue, so that no consumer can receive it. A copy is then
//! published, and the original is removed only after every target has confirmed the copy. The
//! message is therefore never lost, and it is duplicated only if the node fails between the two
//! steps. A message that no queue accepts stays in the source queue. So does one that only some
//! targets accept, and a repeated move then publishes it only to the remaining targets.
//!
//! Each batch is previewed first, and is not moved if it pushes messages out of a target without consent.

use axum::Json;
use axum::extract::State;
use axum::response::Response;
use broker::admin::{AuditScope, MessageState, QueuedMessage};
use broker_core::audit::Action;
use broker_core::consequences::Consent;
use broker_core::metadata::{QueueId, QueueRecord};
use broker_core::moves::{self, Arrival, Batch, Origin, Tally, Visit, Walk};
use broker_core::{QueueName, VhostName};
use management_api::{MoveBatch, MoveReport, MoveSample, MoveTarget, MovedAddress};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::filter::{LastDeath, matches, original_key};
use super::forward;
use super::move_forecast::{self, OrStays, Permissions};
use super::selection::{self, DURATION_MAX, MESSAGES_MAX};
use crate::access::Caller;
use crate::base::blocking::run_blocking;
use crate::base::time::wall_ms;
use crate::cluster::peers::{QueueOperation, QueueOperationKind};
use crate::error::{ApiError, Result};
use crate::http::flags::{ACCEPT_LOSS, DRY_RUN, Flags};
use crate::http::json_body::Body;
use crate::http::list::ListQuery;
use crate::http::methods::post;
use crate::http::path_params::Path;
use crate::routes::RouteTable;
use crate::routes::change::{LISTED_DEFAULT, preview_of, refusal};
use crate::routes::internal_client::{Address, InternalClient, MessageCopy, why_not_moved};
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/queues/{vhost}/{queue}/move",
            post(move_messages)
                .without_general_record()
                .accepts::<MoveBatch>()
                .returns::<MoveReport>(),
        )
        .route(
            "/queues/{vhost}/{queue}/redrive",
            post(redrive)
                .without_general_record()
                .accepts::<MoveBatch>()
                .returns::<MoveReport>(),
        )
}

/// Bytes of messages that are read and moved together.
const BATCH_BYTES: usize = 4 << 20;
/// A message is in memory three times: as it was read, as a copy, and on its way to its target.
const BATCH_COPIES: usize = 3;
/// The time after which a request lists no further messages.
const LISTING_TIME_MAX: Duration = Duration::from_secs(5);
/// The maximum number of sample messages in a dry run's report.
const SAMPLES_MAX: usize = 20;
const IN_PROGRESS: &str = "messages that are unacknowledged, wait for a delayed retry or are being \
                           dead-lettered are not moved";

async fn move_messages(
    caller: Caller,
    path: Path<(String, String)>,
    State(api): State<Api>,
    flags: Flags,
    body: Body,
) -> Result<Response> {
    let request = parse_request(&flags, body)?;
    if request.to.is_none() {
        return Err(ApiError::missing_keys(&["to"]));
    }
    if request.cursor.is_some() {
        return Err(ApiError::bad_request(
            "'cursor' applies only to a redrive; continue a move with 'after'",
        ));
    }
    run_on_leader(caller, path, api, flags.consent, request).await
}

async fn redrive(
    caller: Caller,
    path: Path<(String, String)>,
    State(api): State<Api>,
    flags: Flags,
    body: Body,
) -> Result<Response> {
    let mut request = parse_request(&flags, body)?;
    let is_first_batch = request.after.is_none() && request.cursor.is_none();
    // Messages of one priority need one pass.
    if is_first_batch && request.filter.priority.is_none() {
        request.cursor = Walk::by_priority().cursor();
    }
    run_on_leader(caller, path, api, flags.consent, request).await
}

async fn run_on_leader(
    caller: Caller,
    path: Path<(String, String)>,
    api: Api,
    consent: Consent,
    mut request: MoveBatch,
) -> Result<Response> {
    // These travel beside the batch between nodes.
    let (address, tally) = (request.address.take(), request.tally.take());
    let tally = tally.map(|text| serde_json::from_str::<Tally>(&text));
    let tally = tally.transpose().map_err(|_| {
        ApiError::bad_request("invalid 'tally'; pass that of the previous response")
    })?;
    let operation = QueueOperation {
        address,
        consent,
        tally: tally.unwrap_or_default(),
        ..QueueOperation::new(caller, path, QueueOperationKind::Move(request.into()))
    };
    forward::run(operation, api, ListQuery::default()).await
}

fn parse_request(flags: &Flags, mut body: Body) -> Result<MoveBatch> {
    body.0.remove(ACCEPT_LOSS.name);
    body.0
        .insert(DRY_RUN.name.into(), flags.has(DRY_RUN).into());
    // Taken out first, so that its error names it.
    let address = body.0.remove("address").unwrap_or_default();
    let address: Option<MovedAddress> = serde_json::from_value(address)
        .map_err(|_| ApiError::bad_request("'address' must be \"own\" or \"queue\""))?;
    let request: MoveBatch = serde_json::from_value(body.0.into())
        .map_err(|error| ApiError::bad_request(error.to_string()))?;
    if let Some(MoveTarget {
        queue, exchange, ..
    }) = &request.to
        && queue.is_some() == exchange.is_some()
    {
        return Err(ApiError::bad_request(
            "'to' must name either a queue or an exchange",
        ));
    }
    selection::check(&request)?;
    if address.is_some() && request.to.as_ref().is_none_or(|to| to.queue.is_none()) {
        return Err(ApiError::bad_request(
            "'address' applies only to a move to a queue; name one in 'to', or leave 'address' out",
        ));
    }
    Ok(MoveBatch { address, ..request })
}

pub(super) async fn run_move(
    operation: QueueOperation,
    record: Arc<QueueRecord>,
    api: Api,
    request: MoveBatch,
) -> Result<Json<MoveReport>> {
    let QueueOperation {
        caller,
        address,
        consent,
        tally,
        ..
    } = operation;
    let vhost = record.vhost.clone();
    check_target(&api, &caller, &vhost, request.to.as_ref()).await?;
    let part = MoveJob {
        api,
        vhost,
        record,
        request,
        address,
        consent,
        is_by_administrator: caller.is_administrator(),
    };
    // Run in a separate task: held messages must be settled even if the client disconnects.
    let scope = AuditScope::new(AuditScope::current_actor());
    let work = tokio::spawn(scope.run(async move { part.run(&caller, tally).await }));
    match work.await {
        Ok(report) => Ok(Json(report?)),
        Err(error) => Err(ApiError::Internal(format!(
            "failed to move messages: {error}"
        ))),
    }
}

async fn check_target(
    api: &Api,
    caller: &Caller,
    vhost: &VhostName,
    to: Option<&MoveTarget>,
) -> Result<()> {
    let Some(to) = to else {
        return Ok(());
    };
    let exchange = to.exchange.as_deref().unwrap_or_default();
    let key = to.routing_key.as_deref();
    caller.authorize_route(api, vhost, exchange, key).await?;
    let metadata = api.broker().metadata();
    let vhost = metadata.vhost(vhost)?;
    match (&to.queue, &to.exchange) {
        (Some(queue), _) if vhost.queue(queue).is_none() => {
            Err(ApiError::NotFound("queue_not_found".into()))
        }
        (_, Some(exchange)) if vhost.exchange(exchange).is_none() => {
            Err(ApiError::NotFound("exchange_not_found".into()))
        }
        _ => Ok(()),
    }
}

/// The work of one move request.
struct MoveJob {
    api: Api,
    vhost: VhostName,
    record: Arc<QueueRecord>,
    request: MoveBatch,
    address: Option<MovedAddress>,
    consent: Consent,
    is_by_administrator: bool,
}

/// What a request has done so far.
#[derive(Clone)]
struct Progress {
    walk: Walk,
    report: MoveReport,
    /// It includes the earlier requests.
    tally: Tally,
    /// The most messages that the request may take.
    limit: u64,
}

impl Progress {
    fn is_at_limit(&self) -> bool {
        self.report.matched >= self.limit
    }
}

/// A message that matched the filter, with the copy to publish.
struct SelectedMessage {
    entry: u64,
    death: Option<LastDeath>,
    copy: MessageCopy,
    /// Where the copy would arrive.
    route: OrStays<Arrival>,
}

impl MoveJob {
    /// Moves the next messages, until the walk ends or the request reaches one of its bounds.
    async fn run(self, caller: &Caller, tally: Tally) -> Result<MoveReport> {
        let (part, begun) = (Arc::new(self), tokio::time::Instant::now());
        let (request, queue) = (&part.request, part.record.id);
        let walk = request
            .cursor
            .as_deref()
            .map_or(Some(Walk::default()), Walk::from_cursor);
        let limit = request.limit.unwrap_or(u64::MAX);
        let mut progress = Progress {
            walk: walk.ok_or_else(|| {
                ApiError::bad_request("invalid 'cursor'; pass that of the previous response")
            })?,
            report: MoveReport {
                dry_run: request.dry_run,
                ..MoveReport::default()
            },
            tally,
            limit: limit.min(selection::messages_max(request) as u64),
        };
        let more = 'walk: loop {
            // A later pass must not find the messages that were dead-lettered again meanwhile.
            let newest_entry = progress.report.newest_entry;
            let within = progress.walk.next_entry()..=newest_entry.unwrap_or(u64::MAX);
            let job = part.clone();
            let found = run_blocking(move || {
                selection::candidates(&job.api, queue, &job.request, within, MESSAGES_MAX)
            })
            .await?;
            progress.report.newest_entry = newest_entry.or(found.newest_entry);
            let last_listed = found.messages.last().map(|message| message.entry);
            let mut listed = VecDeque::from(found.messages);
            while !listed.is_empty() && !progress.is_at_limit() && begun.elapsed() < DURATION_MAX {
                match Self::run_batch(&part, caller, &mut listed, progress.clone()).await {
                    Ok(further) => progress = further,
                    // What has been moved must be reported, so the refusal is left to the next request.
                    Err(ApiError::NeedsConsent { .. } | ApiError::Unavailable(_))
                        if progress.report.moved > 0 =>
                    {
                        break 'walk true;
                    }
                    Err(error) => return Err(error),
                }
            }
            let is_pass_over = !found.is_partial
                && last_listed.is_none_or(|last| last < progress.walk.next_entry());
            if is_pass_over && !progress.walk.begin_next_pass() {
                break false;
            }
            if progress.is_at_limit() || begun.elapsed() >= LISTING_TIME_MAX {
                break true;
            }
        };
        selection::pace(request, begun, progress.report.moved).await;
        let found = progress.tally.consequences(&part.vhost);
        let is_needed = more && !progress.tally.is_empty();
        Ok(MoveReport {
            tally: is_needed.then(|| crate::render::json(&progress.tally).to_string()),
            preview: preview_of(&found, &[], LISTED_DEFAULT),
            more,
            last_entry: progress.walk.last_finished_entry(),
            cursor: progress.walk.cursor().filter(|_| more),
            ..progress.report
        })
    }

    /// Reads the next of the listed messages, up to a number of bytes, and moves those whose turn it is.
    async fn run_batch(
        part: &Arc<Self>,
        caller: &Caller,
        listed: &mut VecDeque<QueuedMessage>,
        progress: Progress,
    ) -> Result<Progress> {
        let (batch, bytes) = next_batch(listed);
        let memory = part.api.memory().reservation();
        memory.resize(BATCH_COPIES * bytes).await?;
        let job = part.clone();
        let (mut progress, chosen) =
            run_blocking(move || Ok(job.select_batch(batch, progress))).await?;
        if chosen.is_empty() {
            return Ok(progress);
        }
        let routes = part.permitted_routes(caller, &chosen).await?;
        let arrivals = Vec::from_iter(routes.iter().flatten().cloned());
        let batch = Batch {
            vhost: &part.vhost,
            earlier: &progress.tally,
            arrivals: &arrivals,
        };
        let consent = (!part.request.dry_run).then_some(&part.consent);
        let commit = part.commit(caller, &chosen, &mut progress.report);
        let decision = part.api.broker().change(&batch, consent, commit).await;
        let (mut tally, refusals) = batch.forecast(&decision.preview.contents);
        match decision.committed {
            Some(result) => {
                result?;
                tally.mark_sent();
            }
            None if part.request.dry_run => {
                report_dry_run(&chosen, routes, refusals, &mut progress.report);
            }
            None => return Err(refusal(&decision.preview.consequences, &part.consent)),
        }
        progress.tally = tally;
        Ok(progress)
    }

    /// Returns the route of each message, unless the caller may not publish it.
    async fn permitted_routes(
        &self,
        caller: &Caller,
        chosen: &[SelectedMessage],
    ) -> Result<Vec<OrStays<Arrival>>> {
        let (mut permissions, mut routes) = (Permissions::default(), Vec::new());
        for message in chosen {
            let mut route = message.route.clone();
            // A real move needs to know in advance only what could push messages out.
            if self.request.dry_run || route.as_ref().is_ok_and(Arrival::meets_limit) {
                let check = permissions.check(&self.api, caller, &self.record, &message.copy.to);
                route = check.await?.and(route);
            }
            routes.push(route);
        }
        Ok(routes)
    }

    async fn commit(
        &self,
        caller: &Caller,
        chosen: &[SelectedMessage],
        outcome: &mut MoveReport,
    ) -> Result<()> {
        let mut client = InternalClient::open(self.api.broker(), caller, &self.vhost).await?;
        let moved = move_selected(&mut client, self.record.id, chosen, outcome).await;
        client.close().await;
        self.audit(moved?);
        Ok(())
    }

    /// Records a batch that was moved. Each has its own record, because a later one may fail.
    fn audit(&self, moved: u64) {
        if moved == 0 {
            return;
        }
        let to = self.request.to.as_ref();
        let name = to.map_or("queue.messages.redriven", |_| "queue.messages.moved");
        let mut action =
            Action::named(name, Some(&self.vhost), &self.record.name).number("messages", moved);
        if let Some(queue) = to.and_then(|to| to.queue.as_ref()) {
            action = action.text("to_queue", queue);
        }
        if let Some(exchange) = to.and_then(|to| to.exchange.as_ref()) {
            action = action.text("to_exchange", exchange);
        }
        self.api.broker().audit(action);
    }

    /// Reads a batch and selects the ready and scheduled messages that match the filter, and whose
    /// turn it is.
    fn select_batch(
        &self,
        batch: Vec<QueuedMessage>,
        mut progress: Progress,
    ) -> (Progress, Vec<SelectedMessage>) {
        let (mut chosen, now_ms) = (Vec::new(), wall_ms());
        let mut reader = self.api.broker().message_reader(self.record.id);
        for mut message in batch {
            if progress.is_at_limit() {
                break;
            }
            let entries = self.request.entries.as_ref();
            let priority = if entries.is_none_or(|entries| entries.contains(&message.entry)) {
                message = reader.load(message);
                self.priority_if_selected(&message, now_ms)
            } else {
                None
            };
            let visit = progress.walk.visit(message.entry, priority);
            let outcome = &mut progress.report;
            outcome.examined += u64::from(visit != Visit::Skip);
            if visit != Visit::Take {
                continue;
            }
            if !matches!(
                message.state,
                MessageState::Ready | MessageState::Scheduled { .. }
            ) {
                outcome.add_reason(IN_PROGRESS);
                continue;
            }
            let Some(selected) = self.select(&message) else {
                continue;
            };
            outcome.matched += 1;
            match selected {
                Ok(one) => chosen.push(one),
                Err(reason) => {
                    outcome.refused += 1;
                    outcome.add_reason(&reason);
                }
            }
        }
        (progress, chosen)
    }

    /// Returns the priority of a message, or `None` if it has no destination or does not match.
    fn priority_if_selected(&self, message: &QueuedMessage, now_ms: u64) -> Option<u8> {
        message.with_view(|view| {
            let properties = amqp::Properties::trusted(view.properties);
            let death = LastDeath::of(&properties);
            let filter = &self.request.filter;
            if !matches(
                filter,
                &message.state,
                &properties,
                view.routing_key,
                death.as_ref(),
                now_ms,
            ) {
                return None;
            }
            let target = match &self.request.to {
                Some(to) => to.queue.as_deref(),
                None => Some(death.as_ref()?.queue.as_str()),
            };
            Some(moves::redrive_priority(properties.priority(), || {
                let metadata = self.api.broker().metadata();
                let record = metadata.vhost(&self.vhost).ok()?.queue(target?)?;
                Some(record.kind)
            }))
        })?
    }

    /// Returns the copy to publish, or the reason why the message must stay. Returns `None` if it has
    /// no destination.
    fn select(&self, message: &QueuedMessage) -> Option<OrStays<SelectedMessage>> {
        message.with_view(|view| {
            let properties = amqp::Properties::trusted(view.properties);
            let death = LastDeath::of(&properties);
            let (to, shown) = match &self.request.to {
                Some(to) => self.target(
                    to,
                    &properties,
                    (view.exchange.to_owned(), view.routing_key.bytes().to_vec()),
                ),
                None => {
                    let is_trusted = self.is_by_administrator || message.is_dead_letter();
                    match self.redrive_target(
                        death.as_ref()?,
                        &properties,
                        view.routing_key,
                        is_trusted,
                    ) {
                        Ok(target) => target,
                        Err(reason) => return Some(Err(reason)),
                    }
                }
            };
            let copy = MessageCopy {
                to,
                shown,
                properties: view.properties.to_vec(),
                body: view.body.to_vec(),
            };
            Some(Ok(SelectedMessage {
                entry: message.entry,
                death,
                route: move_forecast::route(&self.api, &self.record, &copy),
                copy,
            }))
        })?
    }

    /// Returns where a message with the address `own` is moved to, and the address that it arrives with.
    fn target(
        &self,
        to: &MoveTarget,
        properties: &amqp::Properties<'_>,
        own: Address,
    ) -> (Address, Address) {
        let Some(queue) = &to.queue else {
            let key = to.routing_key.clone().map_or(own.1, String::into_bytes);
            let address = (to.exchange.clone().unwrap_or_default(), key);
            return (address.clone(), address);
        };
        let is_readdressed = match self.address {
            Some(address) => address == MovedAddress::Queue,
            None => self
                .api
                .broker()
                .metadata()
                .vhost(&self.vhost)
                .is_ok_and(|vhost| {
                    let headers = properties.headers().ok().flatten().unwrap_or_default();
                    moves::needs_queue_address(vhost, queue, &own.1, headers)
                }),
        };
        let by_name = (String::new(), queue.clone().into_bytes());
        (by_name.clone(), if is_readdressed { by_name } else { own })
    }

    /// Returns where a dead letter is redriven to and the address that it arrives with, or why it
    /// stays. The target is only its [`Origin`].
    ///
    /// The original address is restored only from a trusted `x-death` header. A publisher could
    /// otherwise make a message appear to come from an exchange that it may not write to.
    fn redrive_target(
        &self,
        death: &LastDeath,
        properties: &amqp::Properties<'_>,
        own_key: broker::RoutingKey<'_>,
        is_trusted: bool,
    ) -> OrStays<(Address, Address)> {
        let metadata = self.api.broker().metadata();
        let vhost = metadata.vhost(&self.vhost).ok();
        let queue = &death.queue;
        let origin = vhost.and_then(|own| moves::origin(own, queue, &death.exchange, properties));
        let key = original_key(own_key, Some(death));
        let original = (death.exchange.clone(), key.into_owned());
        let to = match origin {
            Some(Origin::DelayedExchange) => (queue.clone(), original.1.clone()),
            Some(Origin::Queue) if queue == self.record.name.as_str() => {
                return Err(format!(
                    "messages that were dead-lettered from queue '{queue}' are back in it; \
                     use move to send them elsewhere"
                ));
            }
            Some(Origin::Queue) => (String::new(), queue.clone().into_bytes()),
            None => {
                return Err(format!(
                    "messages came from queue '{queue}', which does not exist; declare it and \
                     redrive again, or use move to send them elsewhere"
                ));
            }
        };
        let shown = if is_trusted { original } else { to.clone() };
        Ok((to, shown))
    }
}

/// Takes messages up to [`BATCH_BYTES`], and at least one. Returns them with their size.
fn next_batch(listed: &mut VecDeque<QueuedMessage>) -> (Vec<QueuedMessage>, usize) {
    /// Classic queues do not count properties in a message's size.
    const PROPERTY_BYTES: usize = 8 << 10;
    let (mut batch, mut bytes) = (Vec::new(), 0);
    while let Some(message) =
        listed.pop_front_if(|next| bytes == 0 || bytes + next.bytes as usize <= BATCH_BYTES)
    {
        bytes += message.bytes as usize + PROPERTY_BYTES;
        batch.push(message);
    }
    (batch, bytes)
}

/// Adds to `outcome` what would become of the messages. `refusals` has an entry for each that has a route.
fn report_dry_run(
    chosen: &[SelectedMessage],
    routes: Vec<OrStays<Arrival>>,
    refusals: Vec<Option<QueueName>>,
    outcome: &mut MoveReport,
) {
    let mut refusals = refusals.into_iter();
    for (message, route) in chosen.iter().zip(routes) {
        let stays = route.err().or_else(|| {
            let queue = refusals.next()??;
            Some(why_not_moved(&message.copy.to, Some(&queue)))
        });
        if let Some(reason) = stays {
            outcome.refused += 1;
            outcome.add_reason(&reason);
        } else if outcome.samples.len() < SAMPLES_MAX {
            outcome.samples.push(sample(message));
        }
    }
}

fn sample(chosen: &SelectedMessage) -> MoveSample {
    let death = chosen.death.as_ref();
    MoveSample {
        entry: chosen.entry,
        reason: death.map(|death| death.reason.clone()),
        died_in: death.map(|death| death.queue.clone()),
        to_exchange: chosen.copy.to.0.clone(),
        to_routing_key: crate::render::text(&chosen.copy.to.1),
    }
}

/// Moves the messages and adds the results to `outcome`. Returns how many were moved.
async fn move_selected(
    client: &mut InternalClient,
    queue: QueueId,
    chosen: &[SelectedMessage],
    outcome: &mut MoveReport,
) -> Result<u64> {
    let entries: Vec<u64> = chosen.iter().map(|chosen| chosen.entry).collect();
    let held = client.channel().reserve_messages(queue, &entries)?;
    // Skip messages that were delivered to a consumer in the meantime.
    let ours: Vec<&SelectedMessage> = chosen
        .iter()
        .filter(|chosen| held.binary_search(&chosen.entry).is_ok())
        .collect();
    let copies: Vec<(u64, &MessageCopy)> = ours
        .iter()
        .map(|chosen| (chosen.entry, &chosen.copy))
        .collect();
    let taken = client.move_all(queue, &copies).await?;
    let mut moved = Vec::new();
    let mut refused = Vec::new();
    for (chosen, taken) in ours.iter().zip(taken) {
        match taken {
            Ok(()) => moved.push(chosen.entry),
            Err(reason) => {
                refused.push(chosen.entry);
                outcome.add_reason(&reason);
            }
        }
    }
    let channel = client.channel();
    channel.settle_reserved(queue, &moved, true);
    channel.settle_reserved(queue, &refused, false);
    channel.end_turn();
    outcome.moved += moved.len() as u64;
    outcome.refused += refused.len() as u64;
    Ok(moved.len() as u64)
}
