//! A connection with one channel, or with a second one for its publishes. It records what the broker sends at the instant of sending.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use amqp::{Properties, PropertiesBuilder, Table, Value};
use broker::{
    Broker, Channel, MessageView, Outbox, Outgoing, Publish, Session, SessionOptions, Signal,
};
use broker_core::{Refusal, UserName, VhostName};
use futures::future::{join_all, try_join_all};
use tokio::sync::Notify;

use super::body::{body_of, message_of};
use super::{Role, Workload};
use crate::environment::network::address_of;
use crate::environment::scheduler::{current_node, now};
use crate::environment::shared::Shared;
use crate::history::{self, ConnectionId, Event, Incarnation, MessageId, Step};
use crate::node::{has_stopped_waiting, is_stopping};
use crate::pipeline::{DELAY, Entrance, STAGES_MAX, Setting, Site};
use crate::queues::VHOST;
use crate::queues::{EXCHANGE, GROUP_COUNT, GROUP_HEADER, Queue, scheduled_delay};
use broker_core::work_queue::DELIVERY_TIME_HEADER;

pub(super) const USER: &str = "guest";
/// An answer wakes its client, so this only bounds one wait.
const ANSWER_WAIT: Duration = Duration::from_secs(60);
const SECOND_CHANNEL: u16 = 2;
/// How long a client with two channels goes on after the broker has closed the second.
const REACTION_TIME: Duration = Duration::from_millis(400);

/// What the broker has sent and the client has not handled yet.
#[derive(Default)]
pub(super) struct Received {
    /// The messages that await a confirm, by sequence number.
    pub(super) unconfirmed: BTreeMap<u64, MessageId>,
    /// Delivery tags with their messages.
    pub(super) deliveries: Vec<(u64, MessageId)>,
    /// The messages that were nacked or returned and that the client has not handled yet.
    refused: Vec<MessageId>,
    pub(super) is_committed: bool,
    pub(super) is_cancelled: bool,
}

struct Inbox {
    connection: ConnectionId,
    queue: Queue,
    /// The queue that its publishes are recorded for.
    target: Queue,
    /// Whether it only publishes again what it has received, which the history does not show.
    is_worker: bool,
    received: Shared<Received>,
    changed: Notify,
}

impl Inbox {
    fn record(&self, message: MessageId, step: Step) {
        use Step::{Confirmed, Nacked, Plain, Published, ResultOf, Returned};
        let queue = match step {
            ResultOf(_) | Plain | Published | Confirmed | Nacked | Returned => self.target,
            _ => self.queue,
        };
        history::record(Event::Message {
            connection: self.connection,
            queue,
            message,
            step,
        });
    }

    fn deliver(&self, tag: u64, redelivered: bool, view: MessageView<'_>) {
        let properties = Properties::parse(view.properties).ok();
        let count = properties.and_then(|own| own.header("x-delivery-count")?.as_i64());
        let count = count.unwrap_or(0) as u32;
        let message = message_of(view.body);
        if let Some(stage) = properties.and_then(exhausted_stage) {
            self.record(message, Step::Exhausted(stage));
        }
        let offset = properties.and_then(|own| own.header("x-stream-offset")?.as_i64());
        let offset = offset.filter(|_| self.queue.is_stream());
        let step = offset.map_or(Step::Delivered { redelivered, count }, |offset| {
            Step::Read {
                offset: offset as u64,
            }
        });
        self.record(message, step);
        if !self.queue.has_automatic_acks() {
            self.received
                .with(|own| own.deliveries.push((tag, message)));
        }
    }

    fn answer(&self, tag: u64, multiple: bool, step: Step) {
        let tags = if multiple { 0..=tag } else { tag..=tag };
        let answered = self
            .received
            .with(|own| Vec::from_iter(own.unconfirmed.extract_if(tags, |_, _| true)));
        for (_, message) in answered {
            self.record_answer(message, step);
        }
    }

    fn record_answer(&self, message: MessageId, step: Step) {
        if step != Step::Confirmed {
            self.received.with(|own| own.refused.push(message));
        }
        if !self.is_worker {
            self.record(message, step);
        } else if step == Step::Returned {
            self.record(message, Step::Unroutable);
        }
    }
}

/// Returns the stage whose delivery limit a dead letter has exceeded last.
fn exhausted_stage(properties: Properties<'_>) -> Option<u8> {
    let is = |key, text: &str| properties.header(key) == Some(Value::from(text));
    let mut stages = 0..STAGES_MAX as u8;
    let stage = stages.find(|stage| is("x-last-death-queue", Queue::Stage(*stage).name()));
    // Only the first stage can be a federated exchange.
    let queue = properties.header("x-last-death-queue");
    let is_buffer = queue.is_some_and(|own| {
        own.as_str()
            .is_some_and(|name| name.starts_with("federation"))
    });
    let stage = stage.or(is_buffer.then_some(0));
    stage.filter(|_| is("x-last-death-reason", "delivery_limit"))
}

impl Outbox for Inbox {
    fn push(&self, _channel: u16, out: &[Outgoing<'_>]) -> usize {
        for outgoing in out {
            match *outgoing {
                Outgoing::Deliver {
                    delivery_tag,
                    redelivered,
                    message,
                    ..
                } => {
                    self.deliver(delivery_tag, redelivered, message);
                }
                Outgoing::Ack {
                    delivery_tag,
                    multiple,
                } => {
                    self.answer(delivery_tag, multiple, Step::Confirmed);
                }
                Outgoing::Nack {
                    delivery_tag,
                    multiple,
                } => {
                    self.answer(delivery_tag, multiple, Step::Nacked);
                }
                // A nack or a failed close must follow.
                Outgoing::ReturnFull { .. } => {}
                Outgoing::Return { message } => {
                    self.record_answer(message_of(message.body), Step::Returned);
                }
                Outgoing::CommitOk => self.received.with(|own| own.is_committed = true),
                Outgoing::CancelConsumer { .. } => {
                    history::record(Event::Cancelled(self.connection));
                    self.received.with(|own| own.is_cancelled = true)
                }
            }
            self.changed.notify_one();
        }
        0
    }
}

/// How a channel learns that its publishes are accepted.
enum Mode {
    /// By its close. It has published these messages.
    Plain(Vec<MessageId>),
    Confirms,
    Transactions,
}

pub(super) struct Connection {
    pub(super) id: ConnectionId,
    pub(super) broker: Broker,
    session: Session,
    channel: Channel,
    /// The channel of its publishes, if that is another one.
    second: Option<Channel>,
    /// When the client learns that a hold timeout has closed that channel, and the error.
    second_closed: Option<(Duration, Refusal)>,
    inbox: Arc<Inbox>,
    /// The exchange and the routing key of its publishes.
    route: (String, String),
    is_route_delayed: bool,
    /// Whether its messages get delivery times.
    schedules: bool,
    /// The `message_id` of the next publish, if that is not the message's own id.
    pub(super) next_message_id: Option<MessageId>,
    /// The job whose result the next publish is.
    pub(super) next_job: Option<MessageId>,
    mode: Mode,
    last_sequence: u64,
    last_publish: Duration,
    is_closing: bool,
    /// Whether it sometimes ends without closing its channel. A script leaves nothing to chance.
    may_drop: bool,
    /// Whether it certainly ends that way.
    pub(super) has_crashed: bool,
}

fn session_options(vhost: &str, inbox: &Arc<Inbox>) -> SessionOptions {
    let capabilities = Table::from_iter([("consumer_cancel_notify", Value::Bool(true))]);
    SessionOptions {
        user: UserName::new(USER),
        vhost: VhostName::new(vhost),
        peer: address_of(0),
        local: address_of(current_node()),
        client_properties: Table::from_iter([("capabilities", Value::Table(capabilities))]),
        outbox: inbox.clone(),
        channel_max: 2047,
        frame_max: 131_072,
        heartbeat_s: 0,
        mechanism: "PLAIN".into(),
        tls: None,
    }
}

impl Connection {
    pub(super) fn open(broker: &Broker, workload: &Workload, role: Role) -> Result<Self, Refusal> {
        let (id, queue, node) = (workload.next_id(), role.queue(), current_node());
        let is_worker = matches!(role, Role::Worker(_));
        let results = queue
            .result_queue()
            .filter(|_| role == Role::Consumer(queue));
        let inbox = Arc::new(Inbox {
            connection: id,
            queue,
            target: results.unwrap_or(queue),
            is_worker,
            received: Shared::default(),
            changed: Notify::new(),
        });
        let target = workload.plan.pipeline.as_ref().and_then(|pipeline| {
            if is_worker {
                pipeline.after(queue)
            } else {
                Some((queue, pipeline.stage(queue)?))
            }
        });
        let vhost = role.site(&workload.plan).map_or(VHOST, Site::vhost);
        let session = broker.open_session(session_options(vhost, &inbox))?;
        // Checked last, so that a stop closes every session that passes.
        if is_stopping(node) {
            return Err(Refusal::Shutdown);
        }
        history::record(Event::Connected {
            connection: id,
            node,
            role,
        });
        let (exchange, routing_key) = target
            .map_or((String::new(), inbox.target.name()), |(to, stage)| {
                stage.route(to)
            });
        Ok(Self {
            id,
            broker: broker.clone(),
            channel: session.open_channel(1)?,
            second: None,
            second_closed: None,
            session,
            inbox,
            route: (exchange, routing_key.to_owned()),
            schedules: role == Role::Publisher(Queue::Scheduled)
                || matches!(role, Role::Publisher(_))
                    && workload
                        .plan
                        .pipeline
                        .as_ref()
                        .and_then(|own| own.stage(queue))
                        .is_some_and(|stage| stage.has(Setting::Scheduled)),
            is_route_delayed: target
                .is_some_and(|(_, own)| own.entrance == Entrance::DelayedExchange),
            next_message_id: None,
            next_job: None,
            mode: Mode::Plain(Vec::new()),
            last_sequence: 0,
            last_publish: now(),
            is_closing: false,
            may_drop: !workload.plan.is_script(),
            has_crashed: false,
        })
    }

    /// Makes the later publishes use a channel of their own.
    pub(super) fn open_second_channel(&mut self) -> Result<(), Refusal> {
        self.second = Some(self.session.open_channel(SECOND_CHANNEL)?);
        Ok(())
    }

    fn publishing_channel(&mut self) -> &mut Channel {
        self.second.as_mut().unwrap_or(&mut self.channel)
    }

    fn end_turn(&mut self) {
        self.second.iter_mut().for_each(Channel::end_turn);
        self.channel.end_turn();
    }

    /// Returns the channel for `basic.ack` and `end_turn`, which never wait for the metadata.
    pub(super) fn channel_now(&mut self) -> &mut Channel {
        &mut self.channel
    }

    /// Returns the channel for any other method, once the node's metadata is up to date.
    pub(super) async fn channel(&mut self) -> &mut Channel {
        if self.session.is_catching_up() {
            self.end_turn();
            self.session.caught_up().await;
        }
        &mut self.channel
    }

    /// Waits until the node would read a publish.
    ///
    /// # Errors
    /// The broker closes the channel or the connection.
    pub(super) async fn wait_until_read(&mut self) -> Result<(), Refusal> {
        loop {
            self.channel().await;
            let has_room = !self.session.has_no_room();
            if !has_room {
                self.end_turn();
            }
            // A stopping node reads nothing more, however long the client has ignored its signals.
            let signal = tokio::select! {
                biased;
                signal = self.session.next_signal() => signal,
                () = std::future::ready(()), if has_room => return Ok(()),
                () = self.session.wait_for_room(), if !has_room => continue,
            };
            self.handle(signal).await?;
        }
    }

    /// Returns the queue that the node knows by this name now. Its id is 0 if there is none.
    pub(super) fn resolve(&self, queue: Queue) -> Incarnation {
        let metadata = self.broker.metadata();
        let vhost = metadata.vhost(self.session.identity().1).ok();
        let record = vhost.and_then(|vhost| vhost.queue(queue.name()));
        let id = record.map_or(0, |record| record.id.0);
        Incarnation { queue, id }
    }

    /// Opens a second session as the AMQP listener does, and closes it.
    pub(super) async fn open_and_close_another(&mut self) -> Result<(), Refusal> {
        let options = session_options(VHOST, &self.inbox);
        let session = self.broker.open_client_session(options).await?;
        session.close().await;
        Ok(())
    }

    pub(super) fn set_routing_key(&mut self, key: String) {
        self.route.1 = key;
    }

    pub(super) fn record(&self, message: MessageId, step: Step) {
        self.inbox.record(message, step);
    }

    pub(super) fn received<T>(&self, work: impl FnOnce(&mut Received) -> T) -> T {
        self.inbox.received.with(work)
    }

    /// Returns whether the node would not read a publisher's socket.
    pub(super) fn is_blocked(&self) -> bool {
        self.session.is_blocked() || self.session.is_backlog_high()
    }

    pub(super) async fn confirm_select(&mut self) -> Result<(), Refusal> {
        self.mode = Mode::Confirms;
        self.channel().await;
        self.publishing_channel().confirm_select()
    }

    pub(super) async fn tx_select(&mut self) -> Result<(), Refusal> {
        self.mode = Mode::Transactions;
        self.channel().await.tx_select()
    }

    pub(super) fn is_transactional(&self) -> bool {
        matches!(self.mode, Mode::Transactions)
    }

    /// Publishes by the connection's route, or with `key` to the exchange.
    pub(super) async fn publish(
        &mut self,
        message: MessageId,
        body_bytes: usize,
        key: Option<u64>,
    ) -> Result<(), Refusal> {
        let (exchange, routing_key) = match key {
            Some(key) => (EXCHANGE.to_owned(), key.to_string()),
            None => self.route.clone(),
        };
        self.wait_until_read().await?;
        // A turn has only the frames that had arrived when it began.
        if std::mem::replace(&mut self.last_publish, now()) != self.last_publish {
            self.end_turn();
        }
        if let Some(key) = key {
            self.record(message, Step::Keyed(key));
        }
        if let Some(job) = self.next_job.take() {
            self.record(message, Step::ResultOf(job));
        }
        match &mut self.mode {
            Mode::Plain(published) => {
                published.push(message);
                self.record(message, Step::Plain);
            }
            Mode::Confirms => self.expect_confirm(message),
            Mode::Transactions => {}
        }
        match self.mode {
            _ if self.inbox.is_worker => {}
            Mode::Transactions => self.record(message, Step::Buffered),
            _ => self.record(message, Step::Published),
        }
        let mut properties = PropertiesBuilder::new().delivery_mode(2);
        if self.inbox.queue.is_in_pipeline() {
            properties = properties.priority(rand::random_range(0..8));
        }
        let mut headers = Table::new();
        if self.is_route_delayed {
            headers.push("x-delay", Value::I64(DELAY.as_millis() as i64));
        }
        if self.inbox.queue.is_in_pipeline() || self.inbox.queue.is_work_queue() {
            let message_id = self.next_message_id.take().unwrap_or(message);
            properties = properties.message_id(message_id.to_string());
            headers.push(GROUP_HEADER, Value::I64((message % GROUP_COUNT) as i64));
        }
        // Replies with and without a copy must keep their order.
        if self.inbox.queue == Queue::Replies && message.is_multiple_of(2) {
            headers.push("BCC", Value::Array(vec![Value::from("nobody")]));
        }
        if self.schedules {
            let due = SystemTime::now() + scheduled_delay(message);
            let due_ms = due
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default()
                .as_millis();
            headers.push(DELIVERY_TIME_HEADER, Value::I64(due_ms as i64));
        }
        if !headers.is_empty() {
            properties = properties.headers(&headers);
        }
        let mandatory = !self.is_route_delayed;
        self.publishing_channel().publish(Publish {
            exchange: &exchange,
            routing_key: routing_key.as_bytes(),
            mandatory,
            immediate: false,
            properties: &properties.build(),
            body: &body_of(message, body_bytes),
        })
    }

    /// Notes that the channel's next publish is this message.
    pub(super) fn expect_confirm(&mut self, message: MessageId) {
        self.last_sequence += 1;
        self.received(|own| own.unconfirmed.insert(self.last_sequence, message));
    }

    /// Waits until all publishes are answered. Returns the messages that were nacked or returned.
    pub(super) async fn await_answers(&mut self) -> Result<Vec<MessageId>, Refusal> {
        while self.received(|own| !own.unconfirmed.is_empty()) {
            self.wait(ANSWER_WAIT).await?;
        }
        Ok(self.take_refused())
    }

    /// Returns the messages that were nacked or returned since the last call.
    pub(super) fn take_refused(&self) -> Vec<MessageId> {
        self.received(|own| std::mem::take(&mut own.refused))
    }

    /// Fetches a message with `basic.get`. It is then among the received deliveries. Returns whether
    /// there was one.
    pub(super) async fn get(&mut self) -> Result<bool, Refusal> {
        let queue = self.inbox.queue.name().into();
        let no_ack = self.inbox.queue.has_automatic_acks();
        let got = self.channel().await.get(queue, no_ack).await?;
        if let Some(got) = &got {
            got.with_view(|view| self.inbox.deliver(got.delivery_tag, got.redelivered, view));
        }
        Ok(got.is_some())
    }

    /// Commits, and waits for `commit-ok`.
    pub(super) async fn commit(&mut self) -> Result<(), Refusal> {
        let mut is_committed = self.channel().await.tx_commit().await?;
        while !is_committed {
            self.wait(ANSWER_WAIT).await?;
            is_committed = self.received(|own| std::mem::take(&mut own.is_committed));
        }
        Ok(())
    }

    /// Ends the turn, and waits until something is received or the time has passed.
    ///
    /// # Errors
    /// The broker closes the channel or the connection.
    pub(super) async fn wait(&mut self, time: Duration) -> Result<(), Refusal> {
        self.end_turn();
        let time = match &self.second_closed {
            Some((at, refusal)) if *at <= now() => return Err(refusal.clone()),
            Some(_) => time.min(REACTION_TIME),
            None => time,
        };
        let signal = tokio::select! {
            signal = self.session.next_signal() => signal,
            () = self.inbox.changed.notified() => return Ok(()),
            () = tokio::time::sleep(time) => return Ok(()),
        };
        self.handle(signal).await
    }

    async fn handle(&mut self, signal: Signal) -> Result<(), Refusal> {
        match signal {
            Signal::CloseChannel {
                number: SECOND_CHANNEL,
                refusal: refusal @ Refusal::HeldTooLong { .. },
            } => {
                self.second_closed
                    .get_or_insert((now() + REACTION_TIME, refusal));
                self.publishing_channel().stop().await;
                Ok(())
            }
            Signal::CloseChannel { refusal, .. } | Signal::CloseConnection { refusal } => {
                Err(refusal)
            }
            Signal::Resume { .. } => self.channel.resume().await,
            Signal::ReleaseBuffers => {
                self.channel.release_buffers();
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Like `wait`, but for the whole time.
    pub(super) async fn pause(&mut self, time: Duration) -> Result<(), Refusal> {
        let end = tokio::time::Instant::now() + time;
        while let Some(left) = end.checked_duration_since(tokio::time::Instant::now()) {
            self.wait(left).await?;
        }
        Ok(())
    }

    /// Like `wait`, unless there are deliveries to handle.
    pub(super) async fn wait_for_delivery(&mut self, time: Duration) -> Result<(), Refusal> {
        if self.received(|own| own.deliveries.is_empty()) {
            self.wait(time).await?;
        }
        Ok(())
    }

    /// Like `pause`, but the long pauses of a long run end with its faults.
    pub(super) async fn pause_long(
        &mut self,
        time: Duration,
        workload: &Workload,
    ) -> Result<(), Refusal> {
        let mut end = now() + time;
        while let Some(step) = workload.wait_step(&mut end) {
            self.pause(step).await?;
        }
        Ok(())
    }

    /// Records that the client gives up its deliveries and its consumer.
    pub(super) fn begin_closing(&mut self) {
        if !std::mem::replace(&mut self.is_closing, true) {
            history::record(Event::Closing(self.id));
        }
    }

    /// Records why the client has ended, and closes.
    pub(super) async fn end(self, ended: &Result<(), Refusal>) {
        if let Err(refusal) = ended {
            record_failure(self.id, refusal);
        }
        self.shut_down(ended.is_ok()).await;
    }

    pub(super) async fn close(self) {
        self.shut_down(true).await;
    }

    /// Closes the channels and the connection, or sometimes just drops the connection.
    async fn shut_down(mut self, is_by_client: bool) {
        self.begin_closing();
        self.end_turn();
        let Self {
            id,
            broker,
            session,
            channel,
            second,
            inbox,
            mode,
            ..
        } = self;
        let channels = Vec::from_iter(second.into_iter().chain([channel]));
        if self.has_crashed || self.may_drop && rand::random_bool(0.2) {
            return session.close().await;
        }
        if is_by_client {
            match close_for_client(&session, channels).await {
                Ok(()) => {
                    history::record(Event::Closed(id));
                    // `close-ok` confirms what was published without confirms.
                    if let Mode::Plain(published) = mode {
                        published
                            .into_iter()
                            .for_each(|message| inbox.record(message, Step::Confirmed));
                    }
                }
                Err(CloseFailure::Lost(refusal)) => {
                    history::note(format!("c{id} fails to close: {refusal}"))
                }
                Err(CloseFailure::Interrupted(refusal)) => record_failure(id, &refusal),
            }
        } else {
            join_all(channels.into_iter().map(Channel::close)).await;
            // A node that closes a connection keeps its acks only for as long as it waits for it.
            if broker.fatal_error().is_none() && !has_stopped_waiting(current_node()) {
                history::record(Event::Closed(id));
            }
        }
        session.close().await;
    }
}

/// Why a client gets no `close-ok`.
enum CloseFailure {
    /// A publish or an ack may be lost.
    Lost(Refusal),
    /// The broker has closed the connection first.
    Interrupted(Refusal),
}

async fn close_for_client(session: &Session, channels: Vec<Channel>) -> Result<(), CloseFailure> {
    let waits = session.close_for_client(channels).await;
    let interruption = async {
        loop {
            if let Signal::CloseConnection { refusal } = session.next_signal().await {
                return refusal;
            }
        }
    };
    tokio::select! {
        biased;
        stored = try_join_all(waits.into_iter().map(|(_, wait)| wait)) => stored.map(drop).map_err(CloseFailure::Lost),
        refusal = interruption => Err(CloseFailure::Interrupted(refusal)),
    }
}

fn record_failure(connection: ConnectionId, refusal: &Refusal) {
    history::record(Event::Failed(connection));
    history::note(format!("c{connection} is closed by its node: {refusal}"));
    if matches!(refusal, Refusal::ClosedByOperator { .. }) {
        history::record(Event::ClosedByOperator(connection));
    }
}
