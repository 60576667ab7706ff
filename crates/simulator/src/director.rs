//! The course of a run. The director starts the cluster and its clients, and runs each episode of
//! faults, after which the cluster must recover. Then it stops the publishers, compares the
//! members, and lets consumers empty all queues.

mod aimed;
mod announcements;
mod conditions;
mod contents;
mod driver;
mod expiries;
mod finale;
mod health;
mod resize;
mod script;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use broker_core::Refusal;

use self::contents::{compare_members, compare_streams, is_pipeline_empty, lagging_messages};
use self::health::{
    has_new_message, has_no_open_conversion, has_release_flag, health, is_source_read,
};
use crate::checks::{Setup, has_pending_plain, has_slowed_loop, pending_from_deleted};
use crate::clients::{self, Role};
use crate::cluster::{Cluster, Status};
use crate::environment::scheduler::now;
use crate::faults;
use crate::history::{self, Check, Event, Step, Unmet};
use crate::node::Task;
use crate::pipeline::{Action, FILL_TIME, Pipeline, Setting, StageKind};
use crate::plan::{Course, Finale, Machine, Plan, REMOTE, Scenario};
use crate::queues::{Queue, Trouble};

/// How long the cluster may take to reach a state that the director waits for.
const TIMEOUT: Duration = Duration::from_secs(60);
/// A link retries another broker's exchange after up to five minutes, and a queue its dead letters
/// after three.
const RETRY_TIMEOUT: Duration = Duration::from_secs(400);
/// A link retries a queue after up to five seconds. What it holds of a stream is in no queue then.
const LINK_RETRY_TIME: Duration = Duration::from_secs(6);
const BACKUP_SILENCE_MAX: Duration = Duration::from_secs(5);
/// What a member must gain in each timeout, unless it halves its lag. Journal files of 16 KiB limit it to about twice that.
const CATCH_UP_MESSAGES_MIN: usize = 1_000;
/// How long a member may take to catch up, however steadily it gains.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(600);

const LONG_OUTAGE_MAX: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(150);

/// Runs the plan. Returns whether it came to the end, with all queues empty.
pub(crate) fn run(plan: Arc<Plan>) -> bool {
    let cluster = &mut Cluster::new(Arc::clone(&plan));
    if plan.default_queue_bytes.is_some() {
        history::record(Event::SmallDefaultQueue);
    }

    let ended = match &plan.course {
        Course::Random => run_phases(cluster),
        Course::Aimed(run) => aimed::run(cluster, run),
        Course::Script(run) => script::run(cluster, &run.script),
    };
    ended
        .map_err(|(check, text)| history::violation(check, text))
        .is_ok()
}

fn run_phases(cluster: &mut Cluster) -> Result<(), Unmet> {
    let plan = Arc::clone(&cluster.plan);
    let mut status = set_up(cluster)?;
    if plan.changes_ttl || plan.failing().is_some() {
        wait_for(cluster, has_release_flag)?;
    }
    for role in clients::roles(&plan) {
        cluster.add_client(role);
    }
    if plan.scenario == Some(Scenario::ForeignStream) {
        wait_for(cluster, has_shovel_position)?;
    }
    for episode in &plan.episodes {
        cluster.run_until(now() + episode.calm / 2);
        for node in &mut cluster.nodes {
            if plan.has_stale_directory() && (node.snapshot.is_empty() || rand::random()) {
                node.snapshot = node.disk.image();
            }
        }
        cluster.workload.set_outage(true);
        cluster.run_until(now() + episode.calm / 2);
        cluster.aim_at(episode.target, &status);
        faults::run(cluster, episode, &status);
        cluster.workload.set_outage(false);
        if plan.scenario == Some(Scenario::LargeBacklog) {
            is_source_read(cluster)?;
        }
        status = wait_for(cluster, health)?;
        history::record(Event::Recovered);
    }
    if let Some(failing) = plan.failing()
        && failing.trouble == Trouble::Outage
        && !failing.counts_failures()
    {
        run_long_outage(cluster, Queue::Failing(failing));
    }
    if plan.finale == Finale::Resize {
        resize::shrink_and_grow(cluster)?;
    }
    stop_writers(cluster)?;
    if let Some(pipeline) = &plan.pipeline {
        drain_pipeline(cluster, pipeline)?;
        cluster.workload.set_pipeline_drained();
    }
    drain_queues(cluster)
}

/// Lets the workers fail until their loop is slowed, which takes longer than most episodes. `hot-loop` judges it.
fn run_long_outage(cluster: &mut Cluster, queue: Queue) {
    let end = now() + LONG_OUTAGE_MAX;
    cluster.workload.set_outage(true);
    while now() < end && !history::read(|records| has_slowed_loop(records, queue)) {
        cluster.run_until(now() + Duration::from_secs(1));
    }
    cluster.workload.set_outage(false);
}

/// Compares the members, and waits until the consumers have emptied all queues.
fn drain_queues(cluster: &mut Cluster) -> Result<(), Unmet> {
    let plan = Arc::clone(&cluster.plan);
    if plan.queues.contains(&Queue::Converted) {
        wait_for(cluster, has_no_open_conversion)?;
    }
    wait_for(cluster, |_| {
        let pending = history::read(|records| pending_from_deleted(records, Setup::of(&plan)));
        pending.map_or(Ok(()), |message| {
            let text = format!("m{message} of a deleted queue has not arrived as a dead letter");
            Err((Check::Lost, text))
        })
    })?;
    let is_empty = |cluster: &Cluster| compare_members(cluster, |queue| queue != Queue::Backlog);
    if drain_timeout(&plan) > TIMEOUT {
        wait_up_to(drain_timeout(&plan), cluster, is_empty)?;
    }
    wait_for_members(cluster, is_empty)?;
    // A look at the queues misses a message that is parked, or in a file. The checks report one that
    // never arrives.
    let is_pending = || history::read(|records| has_pending_plain(records, Setup::of(&plan)));
    if is_pending() || plan.queues.iter().any(|own| own.result_queue().is_some()) {
        let _ = wait_for(cluster, |cluster| {
            if is_pending() {
                Err(not_live(String::new()))
            } else {
                is_empty(cluster)
            }
        });
        wait_for(cluster, is_empty)?;
    }
    if plan.changes_ttl {
        wait_for(cluster, expiries::compare_expiries)?;
    }
    if plan.finale == Finale::ForgetTwoNodes {
        finale::forget_two_nodes(cluster)?;
    }
    for stream in wait_for(cluster, compare_streams)? {
        history::record(Event::StreamHolds(stream.queue, stream.messages));
    }
    cluster.add_client(Role::Consumer(Queue::Backlog));
    wait_for(cluster, |cluster| compare_members(cluster, |_| true))?;
    cluster.all_nodes().for_each(|node| node.record_removals());
    history::record(Event::Drained);
    if plan.finale == Finale::RestoreAll {
        finale::restore_all(cluster)?;
        if plan.changes_ttl {
            wait_for(cluster, expiries::compare_expiries)?;
        }
    }
    Ok(())
}

fn wait_for<T>(
    cluster: &mut Cluster,
    condition: impl FnMut(&Cluster) -> Result<T, Unmet>,
) -> Result<T, Unmet> {
    wait_up_to(TIMEOUT, cluster, condition)
}

fn wait_up_to<T>(
    timeout: Duration,
    cluster: &mut Cluster,
    mut condition: impl FnMut(&Cluster) -> Result<T, Unmet>,
) -> Result<T, Unmet> {
    let start = now();
    loop {
        // Each look costs much, so a long wait takes fewer.
        cluster.run_until(now() + POLL_INTERVAL.max((now() - start) / 20));
        match condition(cluster) {
            Err(_) if now() < start + timeout => {}
            result => {
                return result
                    .map_err(|(check, text)| (check, format!("after {timeout:?}, {text}")));
            }
        }
    }
}

/// Waits in rounds of `timeout`, for as long as each round makes progress between two results of `measure`.
fn wait_while_progressing<T>(
    timeout: Duration,
    cluster: &mut Cluster,
    mut condition: impl FnMut(&Cluster) -> Result<(), Unmet>,
    measure: impl Fn(&Cluster) -> T,
    is_progress: impl Fn(T, T) -> bool,
) -> Result<(), Unmet> {
    loop {
        let before = measure(cluster);
        let result = wait_up_to(timeout, cluster, &mut condition);
        if result.is_ok() || !is_progress(before, measure(cluster)) {
            return result;
        }
    }
}

/// Waits for as long as a backlog of the pipeline shrinks, however long that takes.
fn wait_for_backlog(
    cluster: &mut Cluster,
    condition: impl FnMut(&Cluster) -> Result<(), Unmet>,
) -> Result<(), Unmet> {
    let finished =
        |cluster: &Cluster| history::read(|records| finished_messages(records, &cluster.plan));
    let grows = |before, now| now > before;
    wait_while_progressing(RETRY_TIMEOUT, cluster, condition, finished, grows)
}

/// Waits while a member catches up, for at most [`CATCH_UP_TIME_MAX`]. One with small journal files can be
/// slower than the load.
fn wait_for_members(
    cluster: &mut Cluster,
    condition: impl Fn(&Cluster) -> Result<(), Unmet>,
) -> Result<(), Unmet> {
    let end = now() + CATCH_UP_TIME_MAX;
    let may_go_on = |before, after| now() < end && is_catching_up(before, after);
    wait_while_progressing(TIMEOUT, cluster, condition, lagging_messages, may_go_on)
}

/// Returns whether a lag that remains has halved, or shrunk at the least steady rate.
fn is_catching_up(lag_before: Option<usize>, lag_now: Option<usize>) -> bool {
    let (Some(before), Some(now @ 1..)) = (lag_before, lag_now) else {
        return false;
    };
    2 * now < before || now + CATCH_UP_MESSAGES_MIN <= before
}

/// A backup that runs at the timeout may finish while it keeps arriving, because distant links are slow.
fn wait_for_backup(cluster: &mut Cluster) -> Result<(), Unmet> {
    let has_backup = |cluster: &Cluster| {
        let backup = cluster.workload.latest_backup().map(drop);
        backup.ok_or_else(|| not_live("no backup succeeds".to_owned()))
    };
    wait_for(cluster, has_backup).or_else(|_| {
        wait_while_progressing(
            BACKUP_SILENCE_MAX,
            cluster,
            has_backup,
            |cluster| cluster.workload.backup_progress(),
            |(requested_at, bytes), now| now.0 == requested_at && now.1 != bytes,
        )
    })
}

/// Counts the different messages that were acknowledged at the end of the pipeline.
fn finished_messages(records: &[history::Record], plan: &Plan) -> usize {
    let last = plan.pipeline.as_ref().map(|pipeline| pipeline.last().0);
    let acked = records.iter().filter_map(|record| match record.event {
        Event::Message {
            queue,
            message,
            step: Step::Acked,
            ..
        } if Some(queue) == last => Some(message),
        _ => None,
    });
    BTreeSet::from_iter(acked).len()
}

fn not_live(text: String) -> Unmet {
    (Check::Liveness, text)
}

/// Starts the brokers and declares everything. Returns the status of the healthy cluster.
fn set_up(cluster: &mut Cluster) -> Result<Status, Unmet> {
    wait_for(cluster, health)?;
    if cluster.remote.is_some() {
        declare(cluster, REMOTE)?;
    }
    declare(cluster, rand::random_range(0..cluster.nodes.len()))?;
    let plan = Arc::clone(&cluster.plan);
    if let Some(pipeline) = &plan.pipeline {
        wait_for_subscriptions(cluster, pipeline)?;
    }
    wait_for(cluster, health)
}

/// Waits for the links that get only what is published after their first start.
fn wait_for_subscriptions(cluster: &mut Cluster, pipeline: &Pipeline) -> Result<(), Unmet> {
    let needs_binding = pipeline.stages[0].kind == StageKind::Exchange;
    let streams = pipeline
        .stages()
        .filter(|(_, own)| own.has(Setting::StartAtNext));
    if !needs_binding && streams.clone().next().is_none() {
        return Ok(());
    }
    wait_for(cluster, |cluster| {
        let mut statuses = cluster.query(Status::of).map_err(not_live)?;
        statuses.extend(cluster.query_remote(Status::of).map_err(not_live)?);
        let is_read = |queue| statuses.iter().any(|own| own.read_streams.contains(&queue));
        let has_started = streams.clone().all(|(queue, _)| is_read(queue))
            && (!needs_binding || statuses.iter().any(|own| own.is_entrance_bound));
        has_started.ok_or_else(|| not_live("a link does not start".to_owned()))
    })?;
    // "A message that is published while a link starts can arrive twice" (`docs/reference/federation.md`).
    cluster.run_until(now() + Duration::from_secs(1));
    Ok(())
}

/// "Until then each start is a first one" (`docs/reference/shovels.md`), which skips messages.
fn has_shovel_position(cluster: &Cluster) -> Result<(), Unmet> {
    let statuses = cluster.query(Status::of).map_err(not_live)?;
    let is_stored = statuses.iter().all(|own| own.has_shovel_position);
    is_stored.ok_or_else(|| not_live("a shovel does not store its position".to_owned()))
}

fn declare(cluster: &mut Cluster, machine: Machine) -> Result<(), Unmet> {
    let workload = Arc::clone(&cluster.workload);
    let node = cluster.machine(machine);
    let task = node.spawn(|broker| async move { clients::set_up(&broker, &workload).await });
    wait_for_task(cluster, task, "declare the queues")
}

fn wait_for_task(
    cluster: &mut Cluster,
    mut task: Option<Task<Result<(), Refusal>>>,
    purpose: &str,
) -> Result<(), Unmet> {
    let result = wait_for(cluster, |_| {
        let result = task.as_mut().and_then(|task| task.take_result());
        result.ok_or_else(|| not_live(format!("the request to {purpose} has no answer")))
    })?;
    result.map_err(|refusal| not_live(format!("failed to {purpose}: {refusal}")))
}

/// Gives the dead letters of all sources a target. The consumers that come back free the other places.
fn open_routes(cluster: &mut Cluster) -> Result<(), Unmet> {
    if cluster.plan.obstacles().is_empty() {
        return Ok(());
    }
    let workload = Arc::clone(&cluster.workload);
    let node = &cluster.nodes[rand::random_range(0..cluster.nodes.len())];
    let task = node.spawn(|broker| async move { clients::open_routes(&broker, &workload).await });
    wait_for_task(cluster, task, "route the dead letters")
}

/// Returns how long the queues may hold messages once their routes are open. A dead letter that a full
/// target refuses at just that time waits for its next retry.
fn drain_timeout(plan: &Plan) -> Duration {
    if plan.queues.contains(&Queue::FullTarget) {
        RETRY_TIMEOUT
    } else {
        TIMEOUT
    }
}

/// Waits until every queue has confirmed a new message, and then until all publishes are answered.
fn stop_writers(cluster: &mut Cluster) -> Result<(), Unmet> {
    let healed_at = now();
    cluster.workload.set_healed();
    open_routes(cluster)?;
    if cluster.plan.finale == Finale::RestoreAll {
        wait_for_backup(cluster)?;
    }
    let timeout = drain_timeout(&cluster.plan);
    wait_up_to(timeout, cluster, |cluster| {
        let mut queues = cluster
            .plan
            .queues
            .iter()
            .filter(|own| own.publishers() > 0 && !own.has_plain_publishers());
        queues.try_for_each(|queue| has_new_message(*queue, Step::Confirmed, healed_at))
    })?;
    // Blocked links need messages to hold.
    let blocks = Event::ActionBegan(Action::EditLinkOften);
    let first = history::read(|all| Some(all.iter().find(|own| own.event == blocks)?.at));
    if let Some(filled_at) = first.map(|at| at + FILL_TIME).filter(|at| *at > now()) {
        cluster.run_until(filled_at);
    }
    history::note("the publishers stop".to_owned());
    cluster.workload.finish();
    let plan = Arc::clone(&cluster.plan);
    for site in plan.pipeline.iter().flat_map(Pipeline::sites) {
        cluster.add_client(Role::Caretaker(site));
    }
    wait_for_backlog(cluster, |cluster| match cluster.active_writer() {
        Some(role) => Err(not_live(format!("a client gets no answer: {role}"))),
        None => Ok(()),
    })
}

/// Waits until a new message has passed through all hops, and then until the pipeline is empty.
fn drain_pipeline(cluster: &mut Cluster, pipeline: &Pipeline) -> Result<(), Unmet> {
    let (since, last) = (now(), pipeline.last().0);
    cluster.workload.set_probing(true);
    cluster.add_client(Role::Prober);
    wait_for_backlog(cluster, |_| has_new_message(last, Step::Acked, since))?;
    cluster.workload.set_probing(false);
    let has_stream = pipeline
        .stages
        .iter()
        .any(|own| own.kind == StageKind::Stream);
    // The nodes are not asked at the same instant, so one look could miss a message that moves.
    let quiet_time = if has_stream {
        LINK_RETRY_TIME
    } else {
        POLL_INTERVAL
    };
    let mut empty_since = None;
    wait_for_backlog(cluster, |cluster| {
        let earlier = empty_since.take();
        if let Some(role) = cluster.active_writer() {
            return Err(not_live(format!("a client gets no answer: {role}")));
        }
        is_pipeline_empty(cluster)?;
        let since = *empty_since.insert(earlier.unwrap_or_else(now));
        let since = since.max(history::read(last_delivery));
        let is_quiet = now() >= since + quiet_time;
        is_quiet.ok_or_else(|| not_live("messages keep arriving".to_owned()))
    })
}

fn last_delivery(records: &[history::Record]) -> Duration {
    let mut records = records.iter().rev();
    let last = records.find(|record| {
        matches!(record.event, Event::Message { queue, step: Step::Delivered { .. }, .. }
            if queue.is_in_pipeline())
    });
    last.map_or(Duration::ZERO, |record| record.at)
}
