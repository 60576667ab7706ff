//! Applies the hold timeout to a queue's wait list. [`HoldTimeout`] has the rule.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use broker_core::flow::{GivenUpSpace, HoldTimeout, TimeoutAction, Waiter};
use broker_core::metadata::QueueId;
use broker_core::queue::ChannelId;
use broker_core::{Millis, Timestamp};

use super::AdmissionState;
use super::parked::{ParkedContent, ParkedPublish};
use crate::client::channel_state::ChannelState;
use crate::queue::Queue;
use crate::queue::context::QueueContext;

/// The results of workers that have timed out, and may enter the queue beyond its capacity.
///
/// Once in each timeout, a connection gets as many as it holds deliveries. That bounds what a client
/// gains by holding a delivery while it floods the queue.
#[derive(Default)]
pub(super) struct OverdueResults {
    tickets: BTreeSet<u64>,
    chosen_at: Timestamp,
}

/// What has waited too long.
#[derive(Default)]
pub(super) struct Overdue {
    /// They have left the wait list.
    pub(super) messages: Vec<ParkedPublish>,
    pub(super) channels_to_close: BTreeMap<ChannelId, Arc<ChannelState>>,
}

impl AdmissionState {
    /// Removes the messages that have waited too long. `home_timeout` is set if they wait for the
    /// queue's node.
    pub(super) fn take_overdue(
        &mut self,
        context: &QueueContext,
        queue: QueueId,
        now: Timestamp,
        home_timeout: Option<Millis>,
        space: GivenUpSpace,
    ) -> Overdue {
        let (alarms, mut overdue) = (&context.flow.alarms, Overdue::default());
        if alarms.any() {
            // An alarm is not a cycle between clients, and it keeps workers from draining the queue.
            // As in RabbitMQ, publishers wait until it clears, and their timeout starts then.
            return overdue;
        }
        let earliest = alarms.cleared_at().max(self.waited_for_disk_at);
        let waited = |since: Timestamp| now.since(since.max(earliest));
        if let Some(timeout) = home_timeout {
            let must_stay = |head: &ParkedPublish| {
                head.is_commit_part()
                    || space == GivenUpSpace::Full && head.plain_publisher().is_some()
            };
            let is_overdue =
                |head: &ParkedPublish| waited(head.since) >= timeout && !must_stay(head);
            overdue.messages = self.wait_list.take_heads(is_overdue);
            return overdue;
        }
        let default_ms = context.flow.options.hold_timeout_ms;
        let timeout = HoldTimeout {
            limit: Millis(self.hold_timeout_ms.unwrap_or(default_ms)),
            space,
        };
        // One answer for each connection, because its acks go on meanwhile.
        let mut workers = BTreeMap::new();
        let mut is_of_worker = |channel: &ChannelState| {
            let connection = &channel.connection;
            *workers
                .entry(connection.id)
                .or_insert_with(|| connection.count_held_deliveries(1) > 0)
        };
        let (mut timed_out, mut admitted) = (BTreeMap::new(), Vec::new());
        overdue.messages = self.wait_list.take_heads(|head| {
            let action = timeout.judge(waited(head.since), || match head.plain_publisher() {
                Some(channel) => Waiter::Plain {
                    is_of_worker: is_of_worker(channel),
                },
                None if head.is_commit_part() => Waiter::CommitPart,
                None => Waiter::Refusable,
            });
            let leaves = !matches!(action, TimeoutAction::Wait | TimeoutAction::Admit);
            if let ParkedContent::Message { message, .. } = &head.content {
                let channel = &message.channel;
                if action == TimeoutAction::Admit {
                    admitted.push(channel.clone());
                } else if action == TimeoutAction::GiveUpAndClose {
                    (overdue.channels_to_close).insert(channel.id, channel.clone());
                }
                if leaves {
                    timed_out.insert(channel.id, channel.clone());
                }
            }
            leaves
        });
        for channel in timed_out.values() {
            channel.time_out_hold(&context.flow, queue);
        }
        if !admitted.is_empty() && timeout.is_reached(now.since(self.overdue_results.chosen_at)) {
            self.choose_overdue_results(&admitted, now);
        }
        self.release_silent(context, queue, |since| timeout.is_reached(waited(since)));
        overdue
    }

    /// Chooses the first messages of these channels, one for each delivery of their connections.
    fn choose_overdue_results(&mut self, channels: &[Arc<ChannelState>], now: Timestamp) {
        let (mut tickets, mut used) = (BTreeSet::new(), BTreeMap::new());
        for channel in channels {
            let parked = self.wait_list.parked_of(channel.id);
            let used: &mut usize = used.entry(channel.connection.id).or_default();
            let held = (channel.connection).count_held_deliveries(*used + parked.len());
            let results = parked.take_while(|it| it.plain_publisher().is_some());
            for result in results.take(held.saturating_sub(*used)) {
                tickets.insert(result.ticket);
                *used += 1;
            }
        }
        self.overdue_results = OverdueResults {
            tickets,
            chosen_at: now,
        };
    }

    /// Takes the chosen results. Those that a shortage of memory or disk space keeps out wait for
    /// the next timeout.
    pub(super) fn take_overdue_results(
        &mut self,
        context: &QueueContext,
        queue: &Queue,
        now: Timestamp,
    ) -> Vec<ParkedPublish> {
        let tickets = std::mem::take(&mut self.overdue_results.tickets);
        if tickets.is_empty() || !self.accepts_retries(context) {
            return Vec::new();
        }
        let taken = self.take_out_of_turn(context, queue, now, |_, head| {
            tickets.contains(&head.ticket)
        });
        if !taken.is_empty() {
            self.overdue_results.tickets = tickets;
        }
        taken
    }

    /// Releases the channels that have been held for too long with nothing parked. A client that
    /// obeys the flow signals keeps its next message to itself, where no timeout would reach it.
    fn release_silent(
        &mut self,
        context: &QueueContext,
        queue: QueueId,
        is_too_long_ago: impl Fn(Timestamp) -> bool,
    ) {
        let idle = self.wait_list.iter().filter(|line| line.parked.is_empty());
        let silent = idle.map(|line| &line.channel).filter(|channel| {
            channel.held_since(queue).is_some_and(&is_too_long_ago) && !channel.is_refused_by(queue)
        });
        for id in Vec::from_iter(silent.map(|channel| channel.id)) {
            if let Some(line) = self.wait_list.remove(id) {
                line.channel.release_hold(&context.flow, queue);
            }
        }
    }
}
