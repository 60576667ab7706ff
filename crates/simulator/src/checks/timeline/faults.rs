//! Decides which queues, clients and links a fault or an election has touched at a given time.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use super::{Election, Entry, NEVER, Period, Timeline, overlap};
use crate::excuse::Excuse;
use crate::history::{LEADER_POLL_INTERVAL, Place};
use crate::queues::Queue;
use crate::role::Role;

impl Timeline {
    /// Returns where the queue may have been in this time.
    fn places_of(&self, queue: Queue, time: &Range<Duration>) -> impl Iterator<Item = Place> {
        let places = self.places.get(&queue).into_iter().flatten();
        places.filter_map(|(place, own)| overlap(own, time).then_some(*place))
    }

    fn is_in_group(&self, queue: Queue, group: u32, time: &Range<Duration>) -> bool {
        let mut places = self.places_of(queue, time);
        places.any(|place| place == Place::Group(group))
    }

    /// Returns the elections in this time of the group that the queue was then in.
    fn elections_of(
        &self,
        queue: Queue,
        time: &Range<Duration>,
    ) -> impl Iterator<Item = &Election> {
        self.elections.iter().filter(move |own| {
            overlap(&own.time, time) && self.is_in_group(queue, own.group, &own.time)
        })
    }

    pub(in crate::checks) fn election_count(&self, queue: Queue, time: &Range<Duration>) -> usize {
        self.elections_of(queue, time).count()
    }

    /// Returns whether this node became the queue's leader in this time.
    pub(in crate::checks) fn was_elected(
        &self,
        node: u64,
        queue: Queue,
        time: Range<Duration>,
    ) -> bool {
        self.elections_of(queue, &time)
            .any(|own| own.leader == node)
    }

    /// Returns whether a quorum queue is on a standalone node.
    pub(in crate::checks) fn is_standalone(&self, queue: Queue) -> bool {
        let always = Duration::ZERO..NEVER;
        let mut places = self.places_of(queue, &always);
        places.any(|place| matches!(place, Place::Node(_)))
    }

    /// Returns the nodes that have led the queue in this time.
    fn leaders_of(&self, queue: Queue, time: &Range<Duration>) -> Vec<u64> {
        let mut leaders = Vec::new();
        for place in self.places_of(queue, time) {
            match place {
                Place::Node(home) => leaders.push(home),
                Place::Group(group) => {
                    let elections = self.elections.iter().filter(|own| own.group == group);
                    let earlier = elections.clone().rfind(|own| own.time.end < time.start);
                    let during = elections.filter(|own| overlap(&own.time, time));
                    leaders.extend(during.chain(earlier).map(|own| own.leader));
                }
            }
        }
        leaders
    }

    /// Returns whether the process of a classic queue's home has ended in this time.
    pub(in crate::checks) fn has_lost_home(&self, queue: Queue, time: Range<Duration>) -> bool {
        let homes = self.leaders_of(queue, &time);
        let mut exits = self.exits.iter();
        queue.is_classic() && exits.any(|(at, node)| time.contains(at) && homes.contains(node))
    }

    /// Returns whether another node had replaced this one as the queue's leader by this time.
    pub(in crate::checks) fn is_deposed(&self, node: u64, queue: Queue, at: Duration) -> bool {
        let leaders = self.leaders_of(queue, &(at..at));
        !leaders.is_empty() && !leaders.contains(&node)
    }

    /// Returns the nodes that faults have disturbed in this time.
    fn disturbed(&self, time: &Range<Duration>) -> BTreeSet<u64> {
        let periods = self.disturbances.iter().filter(|own| own.overlaps(time));
        periods.flat_map(|own| own.nodes.iter().copied()).collect()
    }

    /// Returns the times of the memory and disk alarms.
    pub(in crate::checks) fn alarm_times(&self) -> impl Iterator<Item = &Range<Duration>> {
        self.alarms.iter().map(|(_, alarm)| &alarm.time)
    }

    /// Returns whether the cluster had not recovered from a fault other than an alarm in this time.
    pub(in crate::checks) fn has_fault_besides_alarms(&self, time: Range<Duration>) -> bool {
        let is_alarm = |position| self.alarms.iter().any(|(own, _)| *own == position);
        let mut faults = self.disturbances.iter().enumerate();
        faults.any(|(position, fault)| fault.overlaps(&time) && !is_alarm(position))
    }

    /// Returns whether a publisher's node, or one that has led its queue, had a small store limit for all
    /// of this time.
    pub(in crate::checks) fn has_store_limit_throughout(
        &self,
        node: u64,
        queue: Queue,
        time: Range<Duration>,
    ) -> bool {
        let leaders = self.leaders_of(queue, &time);
        let mut limits = self.store_limits.iter().filter(|own| {
            own.nodes.contains(&node) || leaders.iter().any(|leader| own.nodes.contains(leader))
        });
        limits.any(|own| own.time.start <= time.start && time.end <= own.time.end)
    }

    pub(in crate::checks) fn has_full_disk(&self, node: u64, at: Duration) -> bool {
        let mut periods = self.full_disks.iter();
        periods.any(|own| own.nodes == [node] && own.time.contains(&at))
    }

    /// Returns whether the default dead-letter queue or a disk may have been nearly full in this time.
    pub(in crate::checks) fn may_lack_space(&self, time: Range<Duration>) -> bool {
        self.has_small_default_queue
            || self.full_disks.iter().any(|own| own.overlaps(&time))
            || self.alarm_times().any(|own| overlap(own, &time))
    }

    pub(in crate::checks) fn has_lost_files(&self, node: u64, time: Range<Duration>) -> bool {
        let mut losses = self.file_losses.iter();
        losses.any(|(at, own)| *own == node && time.contains(at))
    }

    /// Returns whether the node has had a fatal error in this time.
    pub(in crate::checks) fn has_fatal_error(&self, node: u64, time: Range<Duration>) -> bool {
        let mut errors = self.fatal_errors.iter();
        errors.any(|(at, own)| *own == node && time.contains(at))
    }

    /// Returns whether the node has begun an orderly stop in this time.
    pub(in crate::checks) fn has_stop(&self, node: u64, time: Range<Duration>) -> bool {
        let mut stops = self.stops.iter();
        stops.any(|(at, own)| *own == node && time.contains(at))
    }

    /// Returns whether a node may have lacked a majority in this time. That takes a fault that
    /// disturbs it, or at least two other nodes.
    pub(in crate::checks) fn may_be_cut_off(&self, node: u64, time: Range<Duration>) -> bool {
        let disturbed = self.disturbed(&time);
        disturbed.contains(&node) || disturbed.len() >= 2
    }

    /// Returns whether a node has reported that it lacks a lease in this time, or has been down.
    pub(in crate::checks) fn has_lacked_lease(&self, node: u64, time: Range<Duration>) -> bool {
        let mut gaps = self.lease_gaps.iter().chain(&self.exits);
        gaps.any(|(at, other)| *other == node && time.contains(at))
    }

    /// Returns for how much of this time some node's writes have waited for its flushes.
    pub(in crate::checks) fn full_journal_time(&self, time: Range<Duration>) -> Duration {
        let looks = self.full_journals.iter().filter(|at| time.contains(*at));
        let periods =
            BTreeSet::from_iter(looks.map(|at| at.as_nanos() / LEADER_POLL_INTERVAL.as_nanos()));
        LEADER_POLL_INTERVAL * periods.len() as u32
    }

    /// Returns the longest delay of a link in this time.
    pub(in crate::checks) fn link_delay(&self, time: &Range<Duration>) -> Duration {
        let delays = self
            .link_delays
            .iter()
            .filter(|(_, period)| period.overlaps(time));
        delays.map(|(delay, _)| *delay).max().unwrap_or_default()
    }

    /// Returns whether the queue has had an election, or a disturbed leader, in this time.
    pub(in crate::checks) fn has_failover(&self, queue: Queue, time: Range<Duration>) -> bool {
        let disturbed = self.disturbed(&time);
        let mut leaders = self.leaders_of(queue, &time).into_iter();
        leaders.any(|node| disturbed.contains(&node))
            || self.elections_of(queue, &time).next().is_some()
    }

    /// Returns whether enough members were disturbed in this time for a leader to lose its majority.
    /// It then steps down as in a failover, even if it leads again in the same term.
    pub(in crate::checks) fn may_lack_majority(&self, time: Range<Duration>) -> bool {
        let is_short = self.short_groups.iter().any(|own| own.overlaps(&time));
        let members = self.group_size - usize::from(is_short && self.group_size > 2);
        members > 1 && self.disturbed(&time).len() >= members.div_ceil(2)
    }

    /// Returns whether a fault may have kept a request of the entry's client from being committed in
    /// the queue in this time. That takes its own node, the leader, or enough other members.
    pub(in crate::checks) fn is_impaired(
        &self,
        entry: &Entry,
        queue: Queue,
        time: Range<Duration>,
    ) -> bool {
        let disturbed = self.disturbed(&time);
        disturbed.contains(&self.connection(entry).node)
            || disturbed.len() >= self.group_size.div_ceil(2).max(1)
            || self.has_failover(queue, time)
    }

    /// Returns whether the operator has caused a transfer of the queue's leadership in this time.
    pub(in crate::checks) fn has_transfer(&self, queue: Queue, time: Range<Duration>) -> bool {
        let is_own = |group| self.is_in_group(queue, group, &time);
        let mut transfers = self.transfers.iter();
        let (leaders, mut handovers) = (self.leaders_of(queue, &time), self.handovers.iter());
        // A node that is stopping can win an election and hand over before it is seen to lead.
        let may_lead = |own: &Period| {
            let mut elections = self.elections_of(queue, &time);
            leaders.contains(&own.nodes[0]) || elections.any(|won| own.overlaps(&won.time))
        };
        transfers.any(|(at, group)| time.contains(at) && is_own(*group))
            || handovers.any(|own| own.overlaps(&time) && may_lead(own))
    }

    /// Returns whether a fault, an election or a transfer has touched the queue in this time: its
    /// leader, a majority of its members, or the node of a client that takes its messages.
    pub(in crate::checks) fn is_touched(&self, queue: Queue, time: Range<Duration>) -> bool {
        let disturbed = self.disturbed(&time);
        let clients = self.connections.values();
        let mut clients = clients.filter(|own| own.role.takes_from(queue));
        let is_replicated = self
            .places_of(queue, &time)
            .any(|own| matches!(own, Place::Group(_)));
        self.has_failover(queue, time.clone())
            || self.has_transfer(queue, time.clone())
            || is_replicated && self.may_lack_majority(time.clone())
            || clients.any(|own| {
                disturbed.contains(&own.node) && overlap(&(own.opened..own.closed), &time)
            })
    }

    /// Returns the times in which the queue may have lost its leader by anything but a transfer or an
    /// orderly stop. Each lasts from the start of the faults until the next leader runs.
    pub(in crate::checks) fn unplanned_changes(&self, queue: Queue) -> Vec<Range<Duration>> {
        let always = Duration::ZERO..NEVER;
        let elections = self
            .elections_of(queue, &always)
            .map(|own| own.time.clone());
        let exits = self
            .exits
            .iter()
            .filter(|(at, node)| self.leaders_of(queue, &(*at..*at)).contains(node));
        let is_planned = |fault: &Period| match fault.nodes[..] {
            [] => true,
            [node] => self
                .stopped
                .iter()
                .any(|(at, own)| *own == node && fault.time.contains(at)),
            _ => false,
        };
        let with_faults = |time: Range<Duration>| {
            let faults = Vec::from_iter(self.disturbances.iter().filter(|own| own.overlaps(&time)));
            let start = faults
                .iter()
                .map(|own| own.time.start)
                .min()
                .unwrap_or(time.start);
            (!matches!(faults[..], [only] if is_planned(only)))
                .then_some(start.min(time.start)..time.end)
        };
        // A leader without a majority steps down, even if it leads again in the same term.
        let hits_leader = |fault: &Period| {
            let leaders = self.leaders_of(queue, &fault.time);
            self.group_size > 1 && fault.nodes.iter().any(|node| leaders.contains(node))
        };
        let changes = elections.chain(exits.map(|(at, _)| *at..*at));
        let mut changes = Vec::from_iter(changes.filter_map(with_faults));
        for fault in &self.disturbances {
            let of_leader = with_faults(fault.time.clone()).filter(|_| hits_leader(fault));
            // Even an orderly stop takes the majority of a group of two.
            let of_majority = self.may_lack_majority(fault.time.clone());
            match changes.iter_mut().rfind(|own| fault.overlaps(own)) {
                // The next leader has no majority either.
                Some(change) if of_majority => change.end = change.end.max(fault.time.end),
                None if of_leader.is_some() || of_majority => {
                    changes.push(of_leader.unwrap_or_else(|| fault.time.clone()));
                }
                _ => {}
            }
        }
        changes
    }

    /// Returns how many clients that take messages the queue's leader may have known in this time, and
    /// whether one of them has connected in it.
    pub(in crate::checks) fn takers_of(
        &self,
        queue: Queue,
        time: &Range<Duration>,
    ) -> (usize, bool) {
        let clients = Vec::from_iter(self.connections.values().filter(|own| {
            own.role.takes_from(queue)
                && overlap(&(own.opened..self.notice_deadline(own.ended())), time)
        }));
        (
            clients.len(),
            clients.iter().any(|own| time.contains(&own.opened)),
        )
    }

    /// Returns whether a stop or a drain has closed a worker of the queue in this time. That worker
    /// may have forwarded a message without acknowledging it.
    pub(in crate::checks) fn has_closed_worker(&self, queue: Queue, time: Range<Duration>) -> bool {
        let role = Role::Worker(queue);
        let mut workers = self.connections.values().filter(|own| own.role == role);
        workers.any(|own| time.contains(&own.closed_by_operator))
    }

    fn starts_of_link(&self, source: Queue) -> &[(Duration, u64)] {
        self.link_starts.get(&source).map_or(&[], Vec::as_slice)
    }

    /// Returns whether a fault has disturbed the node of the stage's link in this time.
    pub(in crate::checks) fn has_disturbed_link(
        &self,
        source: Queue,
        time: Range<Duration>,
    ) -> bool {
        let (disturbed, starts) = (self.disturbed(&time), self.starts_of_link(source));
        let first = starts.partition_point(|(at, _)| *at < time.start);
        let runs = starts[first.saturating_sub(1)..].iter();
        let mut runs = runs.take_while(|(at, _)| *at <= time.end);
        runs.any(|(_, node)| disturbed.contains(node))
    }

    /// Returns whether the stage's link has started again in this time.
    pub(in crate::checks) fn has_link_restart(&self, source: Queue, time: Range<Duration>) -> bool {
        let mut restarts = self.starts_of_link(source).iter().skip(1);
        restarts.any(|(at, _)| time.contains(at))
    }

    /// Returns whether a fault may have separated the entry's client from its queue in this time. A
    /// queue that is on one node does not survive a fault of that node, and one whose leader and
    /// majority are disturbed may stay on their side of a partition.
    pub(in crate::checks) fn is_disturbed(&self, entry: &Entry, time: Range<Duration>) -> bool {
        let disturbed = self.disturbed(&time);
        let is_on_one_node = self.group_size == 1 || entry.queue.is_classic();
        let mut homes = self.leaders_of(entry.queue, &time).into_iter();
        disturbed.contains(&self.connection(entry).node)
            || (is_on_one_node || self.may_lack_majority(time.clone()))
                && homes.any(|home| disturbed.contains(&home))
            || self.has_isolated_winner(entry.queue, &time)
    }

    /// Returns whether a node that was cut off in this time has become the queue's leader before it
    /// had recovered. To that leader, the other nodes are the ones that are cut off.
    fn has_isolated_winner(&self, queue: Queue, time: &Range<Duration>) -> bool {
        let mut elections = self.elections_of(queue, time);
        elections.any(|election| {
            let mut isolations = self.isolations.iter();
            self.disturbed(&election.time).contains(&election.leader)
                && isolations.any(|(node, own)| *node == election.leader && overlap(own, time))
        })
    }

    /// Returns whether a fault may have taken this delivery from its client before a time.
    pub(in crate::checks) fn excuses_holder(&self, delivery: &Entry, until: Duration) -> bool {
        self.excuses(
            Excuse::DisturbedHolder,
            self.is_disturbed(delivery, delivery.at..until),
        )
    }

    /// Returns whether a delivery may have left its queue before `time` and been delayed.
    pub(in crate::checks) fn excuses_delay(&self, delivery: &Entry, time: Duration) -> bool {
        let applies = self.connection(delivery).opened < time
            && self.is_disturbed(delivery, time..delivery.at);
        self.excuses(Excuse::DelayedDelivery, applies)
    }
}
