//! Carries out the conversions of this node's classic queues. `crates/broker/conversion.md` describes them.
//!
//! An attempt keeps what it knows in memory. Whatever interrupts it, the next one drops the copy and
//! begins anew.

mod copier;
mod requests;

use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_core::Refusal;
use broker_core::audit::Actor;
use broker_core::member_planner::reserved_groups;
use broker_core::metadata::{
    Conversion, ConversionPhase, ConversionStep, GroupId, MetadataChange, QueueId,
};
use futures::StreamExt;
use thiserror::Error;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use self::copier::Copier;
use super::node::Node;
use crate::base::offload;
use crate::queue::{Queue, QueueDriver};
use crate::stats::audit_scope::AuditScope;

/// The most queues that one node converts at a time.
const CONVERSIONS_AT_ONCE: usize = 2;
/// A conversion fails after this many attempts of one process.
const ATTEMPTS_MAX: u32 = 5;
/// The pause before the second attempt. Each further one is longer by as much.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A pass that takes no longer than this leaves little for the next, so the deliveries may be paused.
const SHORT_PASS: Duration = Duration::from_millis(300);
/// How long consumers get to settle their deliveries. Those that they still hold are delivered again.
const DRAIN_TIME: Duration = Duration::from_millis(400);
/// How long the deliveries may be paused for what the switch must not pass over.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(30);
/// How long publishers wait at most before the attempt is given up.
const SEAL_TIME_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Why an attempt has ended without the switch. The texts become the reason of a failed conversion.
#[derive(Debug, Error)]
enum Setback {
    #[error("it was cancelled, its queue was deleted, or its node is stopping")]
    Ended,
    #[error(
        "the disks have no space for a copy of its messages; free space or shorten the queue, and \
         convert it again"
    )]
    NoSpace,
    #[error(
        "its replica group did not store the copy in time; check the nodes and their disks, and \
         convert it again"
    )]
    TooSlow,
    #[error(
        "one of its messages cannot be read; check the node with `sluicectl scrub status`, and \
         convert it again"
    )]
    Unreadable,
    #[error(
        "its node is in no replica group that has a leader; start the other nodes or add this one \
         to a group, and convert it again"
    )]
    NoGroup,
    #[error(
        "it has dead letters that wait for their targets; make room there, and convert it again"
    )]
    PendingDeadLetters,
    #[error(
        "its single active consumer kept its deliveries; pause the queue until they are settled, \
         and convert it again"
    )]
    ActiveConsumer,
    #[error("{0}")]
    Refused(#[from] Refusal),
}

impl Setback {
    /// Returns whether another attempt would only disturb the clients again.
    fn is_final(&self) -> bool {
        matches!(
            self,
            Self::NoSpace
                | Self::PendingDeadLetters
                | Self::ActiveConsumer
                | Self::Refused(Refusal::Conversion { .. })
        )
    }
}

/// The task that converts this node's queues. The node's tick owns it.
#[derive(Default)]
pub(crate) struct Converter(Option<JoinHandle<()>>);

impl Converter {
    pub(crate) fn tick(&mut self, node: &Node) {
        node.engine.redirects.drop_unused();
        let is_running = self.0.as_ref().is_some_and(|task| !task.is_finished());
        if is_running || node.context().is_starting() {
            return;
        }
        let due = node.due_conversions();
        self.0 = (!due.is_empty()).then(|| tokio::spawn(convert_all(node.clone(), due)));
    }
}

async fn convert_all(node: Node, due: Vec<QueueId>) {
    let convert_one = move |source| convert(node.clone(), source);
    futures::stream::iter(due)
        .for_each_concurrent(CONVERSIONS_AT_ONCE, convert_one)
        .await;
}

/// Makes attempts until the queue is converted or its conversion has failed. If a step cannot be logged, the
/// next tick begins again.
async fn convert(node: Node, source: QueueId) {
    for attempt in 1..=ATTEMPTS_MAX {
        let Err(setback) = Box::pin(node.attempt_conversion(source)).await else {
            return;
        };
        if matches!(setback, Setback::Ended) {
            return;
        }
        let has_failed = setback.is_final() || attempt == ATTEMPTS_MAX;
        let failure = has_failed.then(|| setback.to_string().into_boxed_str());
        if node.undo_conversion(source, failure).await.is_err() || has_failed {
            return;
        }
        tracing::info!(queue = source.0, why = %setback, "an attempt to convert a queue was undone");
        let end = Instant::now() + RETRY_DELAY * attempt;
        while Instant::now() < end && !node.context().is_stopping.load(Ordering::Acquire) {
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl Node {
    /// Returns this node's queues that are to be converted. Those with a copy come first, because their
    /// clients may be waiting.
    fn due_conversions(&self) -> Vec<QueueId> {
        let metadata = self.engine.metadata.read();
        let is_here = |source: QueueId| {
            let queue = self.context().queue(source);
            queue.is_some_and(|queue| matches!(queue.driver, QueueDriver::Logged(_)))
        };
        let mut due = Vec::from_iter(metadata.conversions().filter(|(source, conversion)| {
            conversion.phase != ConversionPhase::Failed && is_here(*source)
        }));
        due.sort_by_key(|(_, conversion)| conversion.copy.is_none());
        Vec::from_iter(due.into_iter().map(|(source, _)| source))
    }

    /// Returns the conversion of a queue, unless it has ended.
    fn open_conversion(&self, source: QueueId) -> Result<Conversion, Setback> {
        let is_stopping = self.context().is_stopping.load(Ordering::Acquire);
        let conversion = self.engine.metadata.read().conversion_of(source).cloned();
        conversion
            .filter(|conversion| conversion.phase != ConversionPhase::Failed && !is_stopping)
            .ok_or(Setback::Ended)
    }

    async fn take_step(&self, step: ConversionStep) -> Result<(), Setback> {
        let change = MetadataChange::ConvertQueues { step };
        let applied = self.apply_unprepared(&change, None);
        AuditScope::new(Actor::BROKER).run(applied).await?;
        Ok(())
    }

    async fn undo_conversion(
        &self,
        source: QueueId,
        failure: Option<Box<str>>,
    ) -> Result<(), Setback> {
        let copy = self.open_conversion(source)?.copy_id();
        if copy.is_none() && failure.is_none() {
            return Ok(());
        }
        let step = ConversionStep::Undo {
            source,
            copy,
            failure,
        };
        self.take_step(step).await
    }

    async fn attempt_conversion(&self, id: QueueId) -> Result<(), Setback> {
        // A copy that exists now is of an attempt whose knowledge is lost.
        self.undo_conversion(id, None).await?;
        let source = self.context().queue(id).ok_or(Setback::Ended)?;
        self.check_space_for(&source)?;
        let group = self.group_for_copy(id).ok_or(Setback::NoGroup)?;
        self.take_step(ConversionStep::Begin { source: id, group })
            .await?;
        let created = self.open_conversion(id)?.copy.ok_or(Setback::Ended)?;
        let copy = self.context().queue(created.id).ok_or(Setback::Ended)?;
        let (copy_id, group) = (created.id, GroupId::from_index(created.group));
        let mut copier = Copier::new(self, source, copy, group);
        let enter = |phase| ConversionStep::Enter {
            source: id,
            copy: copy_id,
            phase,
        };

        catch_up(&mut copier).await?;
        self.take_step(enter(ConversionPhase::Draining)).await?;
        self.drain_source(&mut copier).await?;

        self.take_step(enter(ConversionPhase::Sealed)).await?;
        copier.deadline = Some(Instant::now() + SEAL_TIME_MAX);
        // A thread may have passed the redirects just before the seal. The second barrier gives it time.
        copier.await_source().await?;
        copier.copy_new().await?;
        copier.await_source().await?;
        if !self.engine.cut(id) {
            return Err(Setback::Ended);
        }
        copier.copy_new().await?;
        copier.reconcile(true).await?;
        let switch = ConversionStep::Switch {
            source: id,
            copy: copy_id,
        };
        self.take_step(switch).await
    }

    /// Waits until the consumers have settled their deliveries or have had their time, and keeps the copy
    /// current meanwhile.
    async fn drain_source(&self, copier: &mut Copier<'_>) -> Result<(), Setback> {
        let began_at = Instant::now();
        let settings = self.engine.settings_of(&copier.source);
        loop {
            let (counts, waited) = (copier.source.counts(), began_at.elapsed());
            // The next active consumer must not get a message that this one is still working on.
            let obstacle = if settings.single_active_consumer && counts.unacked > 0 {
                Some(Setback::ActiveConsumer)
            } else {
                (counts.dead_lettering > 0).then_some(Setback::PendingDeadLetters)
            };
            match obstacle {
                Some(obstacle) if waited >= DRAIN_TIME_MAX => return Err(obstacle),
                None if counts.unacked == 0 || waited >= DRAIN_TIME => return Ok(()),
                Some(_) | None => {}
            }
            // No window may take longer than clients should wait.
            copier.deadline = Some(Instant::now() + SEAL_TIME_MAX);
            copier.copy_new().await?;
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Fails if a copy of the queue would raise this node's disk alarm.
    fn check_space_for(&self, source: &Queue) -> Result<(), Setback> {
        let context = self.context();
        let (alarms, free) = (&context.flow.alarms, || context.storage.free_bytes());
        let free_bytes = offload::blocking(free).unwrap_or(u64::MAX);
        let spare_bytes = free_bytes.saturating_sub(alarms.disk_free_limit());
        if alarms.is_low_on_disk() || source.counts().bytes() > spare_bytes {
            return Err(Setback::NoSpace);
        }
        Ok(())
    }

    /// Chooses a group that has a leader and a replica on this node, as in `QueueRecord::group`.
    fn group_for_copy(&self, source: QueueId) -> Option<u32> {
        let Some(replication) = &self.replication else {
            return Some(0);
        };
        let count = replication.membership.used_groups().count() as u32;
        let is_usable = |index: &u32| {
            let status = self.context().groups.status(GroupId::from_index(*index));
            status.is_some_and(|status| {
                status.members.contains(&self.engine.node_id())
                    && status
                        .leader
                        .is_some_and(|leader| !self.is_unreachable(leader))
            })
        };
        let usable = Vec::from_iter((0..reserved_groups(count).start).filter(is_usable));
        let turn = source.0.checked_rem(usable.len() as u64)?;
        usable.get(turn as usize).copied()
    }
}

/// Makes passes over the source until one is short, or no shorter than the one before. Pending dead letters
/// get their time here, where no client waits.
async fn catch_up(copier: &mut Copier<'_>) -> Result<(), Setback> {
    let (mut previous, mut blocked_since) = (Duration::MAX, None);
    loop {
        let began_at = Instant::now();
        copier.copy_new().await?;
        copier.reconcile(false).await?;
        let time = began_at.elapsed();
        if time > SHORT_PASS && time < previous {
            previous = time;
        } else if copier.source.counts().dead_lettering == 0 {
            return Ok(());
        } else if blocked_since.get_or_insert(began_at).elapsed() >= DRAIN_TIME_MAX {
            return Err(Setback::PendingDeadLetters);
        } else {
            sleep(SHORT_PASS).await;
        }
    }
}
