//! A client that does only what the director tells it, and otherwise stays connected.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use amqp::{PropertiesBuilder, Table, Value};
use broker::{Broker, Publish};
use broker_core::metadata::{ConversionPhase, QueueId};
use broker_core::{MetadataChange, Refusal, VhostName};
use tokio::sync::Notify;

use super::connection::Connection;
use super::{
    Role, Workload, backup, consumer, conversions, publisher, replies, requests, topology, worker,
};
use crate::environment::shared::Shared;
use crate::history::{self, Check, Event, Request, Step};
use crate::plan::operations::{Act, GROUP, OTHER};
use crate::queues::{PREFETCH, Queue, VHOST};

/// How often an idle client checks whether the run is ending.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const SEAL_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The key that publishers use until the workload sets another.
const KEY: u64 = 0;

/// What a client is to do.
#[derive(Default)]
pub(crate) struct PendingActs {
    /// An act stays here until it has succeeded.
    list: Shared<VecDeque<Act>>,
    added: Notify,
}

impl PendingActs {
    pub(crate) fn push(&self, act: Act) {
        self.list.with(|acts| acts.push_back(act));
    }

    /// Must be called on the client's node.
    pub(crate) fn wake(&self) {
        self.added.notify_one();
    }

    pub(crate) fn has_succeeded(&self) -> bool {
        self.list.with(|acts| acts.is_empty())
    }
}

/// Returns the client that does an act.
pub(crate) fn role_of(act: &Act, queue: Queue) -> Role {
    match act {
        Act::Publish(_) | Act::PublishLarge | Act::Flood => Role::Publisher(queue),
        Act::PublishPlain(_) => Role::PlainPublisher(queue),
        Act::Commit(_) => Role::Committer(queue),
        Act::Get => Role::Poller(queue),
        Act::Consume
        | Act::Settle(_)
        | Act::RequeueAll
        | Act::Annotate
        | Act::Throttle
        | Act::Forward
        | Act::Process
        | Act::ProcessAcrossSeal
        | Act::CommitNextStep
        | Act::Cancel
        | Act::Close => Role::Consumer(queue),
        _ => Role::Purger(queue),
    }
}

/// Runs one connection, until it fails or the workload finishes.
pub(crate) async fn run(
    role: Role,
    pending: Arc<PendingActs>,
    broker: Broker,
    workload: Arc<Workload>,
) {
    if let Ok(mut connection) = Connection::open(&broker, &workload, role) {
        let ended = follow(&mut connection, role, &pending, &workload).await;
        connection.end(&ended).await;
    }
}

async fn follow(
    connection: &mut Connection,
    role: Role,
    pending: &PendingActs,
    workload: &Workload,
) -> Result<(), Refusal> {
    match role {
        Role::Publisher(Queue::Transactions) | Role::Committer(_) => connection.tx_select().await?,
        Role::Publisher(queue) if !queue.has_plain_publishers() => {
            connection.confirm_select().await?
        }
        _ => {}
    }
    while !workload.is_finishing() {
        match pending.list.with(|acts| acts.front().cloned()) {
            Some(act) => {
                perform(connection, &act, role.queue(), workload).await?;
                pending.list.with(VecDeque::pop_front);
                match act {
                    Act::Close => break,
                    Act::Flood => publisher::flood(connection, workload).await?,
                    _ => {}
                }
            }
            None => tokio::select! {
                biased;
                waited = connection.wait(IDLE_INTERVAL) => waited?,
                () = pending.added.notified() => {}
            },
        }
    }
    connection.await_answers().await.map(drop)
}

async fn perform(
    connection: &mut Connection,
    act: &Act,
    queue: Queue,
    workload: &Workload,
) -> Result<(), Refusal> {
    let broker = connection.broker.clone();
    match *act {
        Act::Publish(_) if queue == Queue::Transactions => commit(connection, workload, 1).await?,
        Act::Commit(count) => commit(connection, workload, count).await?,
        Act::Publish(count) | Act::PublishPlain(count) => {
            for _ in 0..count {
                publisher::publish_one(connection, workload, queue).await?;
            }
        }
        Act::PublishLarge => {
            for bytes in [600_000, 1_600_000, 200_000] {
                connection.publish(workload.next_id(), bytes, None).await?;
            }
        }
        Act::Forward => {
            connection.confirm_select().await?;
            for _ in 0..=PREFETCH {
                publisher::publish_one(connection, workload, queue).await?;
            }
        }
        Act::Get => {
            if !connection.get().await? {
                report_no_message(act, workload);
            }
        }
        Act::Consume => {
            if queue.is_temporary() {
                topology::declare(connection, queue).await?;
            }
            consumer::subscribe(connection, queue, PREFETCH).await?;
            if queue == Queue::Replies {
                replies::announce_address(connection, workload).await?;
            }
        }
        Act::Settle(_) | Act::Process | Act::ProcessAcrossSeal | Act::CommitNextStep => {
            let oldest = connection
                .received(|own| (!own.deliveries.is_empty()).then(|| own.deliveries.remove(0)));
            match (oldest, act) {
                (Some((tag, message)), Act::Settle(step)) => {
                    consumer::send_settlement(connection, tag, message, *step).await?;
                }
                (Some((tag, job)), Act::Process) => {
                    worker::publish_then_ack(connection, workload, tag, job).await?;
                }
                (Some((tag, job)), Act::ProcessAcrossSeal) => {
                    connection.next_job = Some(job);
                    connection.publish(workload.next_id(), 0, None).await?;
                    while is_draining(&broker) {
                        tokio::time::sleep(SEAL_POLL_INTERVAL).await;
                    }
                    consumer::send_settlement(connection, tag, job, Step::Acked).await?;
                }
                (Some((tag, job)), _) => {
                    connection.tx_select().await?;
                    worker::commit_next_step(connection, workload, tag, job).await?;
                }
                (None, _) => report_no_message(act, workload),
            }
        }
        Act::RequeueAll => {
            for (tag, message) in connection.received(|own| std::mem::take(&mut own.deliveries)) {
                consumer::send_settlement(connection, tag, message, Step::Requeued).await?;
            }
        }
        Act::Annotate => annotate(connection).await?,
        Act::Throttle => {
            let channel = connection.channel().await;
            for active in [false, true] {
                channel.flow(active);
                channel.await_flow().await;
            }
            channel.qos_global(0, 1).await?;
        }
        Act::Cancel => connection.channel().await.cancel(consumer::TAG).await,
        Act::Send(request) => match requests::send(connection, queue, request).await {
            // A policy file waits for consent instead, which is no error.
            Err(Refusal::QueueNotEmpty { .. }) if request == Request::Prune => {}
            sent => sent?,
        },
        Act::Discard => worker::discard_one(connection, &broker, workload).await?,
        Act::RetryNow => {
            let id = QueueId(connection.resolve(queue).id);
            broker.retry_now(id).await.transpose()?;
        }
        Act::Convert => conversions::request(&broker, queue).await?,
        Act::CancelConversion => conversions::cancel(&broker, queue).await?,
        Act::Declare => topology::declare(connection, queue).await?,
        Act::FindRequester => replies::find_requester(connection, workload).await,
        Act::Bind => topology::bind(connection, KEY).await?,
        Act::Unbind => topology::unbind(connection, KEY).await?,
        Act::OpenRoutes => topology::open_routes(&broker, workload).await?,
        Act::SetLimit => {
            let (vhost, name, value) = (
                VhostName::new(VHOST),
                "max-connections".into(),
                1_000.into(),
            );
            broker
                .apply(&MetadataChange::SetVhostLimit { vhost, name, value })
                .await?;
        }
        Act::Connect => connection.open_and_close_another().await?,
        Act::Inspect => {
            broker
                .members_of(QueueId(connection.resolve(queue).id))
                .await;
            broker.query_peers(Default::default()).await;
            broker
                .current_queue_counts(&[QueueId(connection.resolve(queue).id)])
                .await;
        }
        Act::Transfer => {
            history::record(Event::TransferRequested(GROUP));
            let result = broker.transfer_leader(GROUP, OTHER as u64 + 1).await;
            history::note(format!("operator: transfer: {result:?}"));
        }
        Act::Rebalance => broker.rebalance(),
        Act::Backup => backup::take(&broker, workload).await,
        Act::Scrub => broker.start_scrub(),
        Act::Close | Act::Flood | Act::Idle | Act::Cause(_) => {}
    }
    Ok(())
}

fn is_draining(broker: &Broker) -> bool {
    let state = conversions::state_of(broker, Queue::Converted);
    state.is_some_and(|(_, phase)| phase == Some(ConversionPhase::Draining))
}

async fn commit(
    connection: &mut Connection,
    workload: &Workload,
    count: usize,
) -> Result<(), Refusal> {
    let messages = Vec::from_iter((0..count).map(|_| workload.next_id()));
    for message in &messages {
        connection.publish(*message, 0, None).await?;
    }
    publisher::commit_buffered(connection, &messages).await
}

/// Fails a script whose act has found no message. In an aimed run, the fault can be the cause.
fn report_no_message(act: &Act, workload: &Workload) {
    if workload.plan.is_script() {
        history::violation(Check::Script, format!("{act:?} found no message"));
    }
}

async fn annotate(connection: &mut Connection) -> Result<(), Refusal> {
    let headers = Table::from_iter([("delivery-tag", Value::I64(1))]);
    for (exchange, body) in [
        ("sluicemq.deadline", ""),
        ("sluicemq.reason", "reason"),
        ("sluicemq.retry-after", "1"),
    ] {
        connection.channel().await.publish(Publish {
            exchange,
            routing_key: b"",
            mandatory: false,
            immediate: false,
            properties: &PropertiesBuilder::new().headers(&headers).build(),
            body: body.as_bytes(),
        })?;
    }
    Ok(())
}
