//! The ready queue: the order in which messages are delivered.
//!
//! A quorum queue first delivers returned messages, in the order of their return, and then each
//! priority level from the highest, first in, first out. A classic queue has only the levels, and a
//! requeued message goes back to its original position.
//!
//! This module stores table positions, not messages. A position is *stale* if its message has left
//! the FIFO out of order. For the FIFO of a level, the message's state in the table shows that.

use std::collections::{BTreeMap, VecDeque};

use super::handle::ContentHandle;
use super::message::State;
use super::requeued::{NONE_REQUEUED, RankedPosition, RequeuedMessages};
use super::table::{MessageTable, TablePosition};

/// Capacity, in runs, that an emptied FIFO keeps.
const KEPT_RUNS: usize = 8;
/// Up to this many stale positions do not justify a pass over the FIFO.
const KEPT_STALE: u64 = 16;

/// The number of a level's only FIFO in its [`RequeuedMessages`].
const LEVEL_FIFO: u32 = 0;

/// A run of consecutive table positions.
#[derive(Clone, Copy, Debug)]
struct PositionRun {
    first: TablePosition,
    len: u64,
}

impl PositionRun {
    fn positions(self) -> impl Iterator<Item = TablePosition> {
        (0..self.len).map(move |number| self.first.plus(number))
    }
}

/// A FIFO of positions, stored as runs. A deep queue without consumers needs only one run.
///
/// A message that leaves out of order remains as a stale position until it reaches the front, or
/// until stale positions outnumber the others. The owner identifies them: `is_stale` is called on
/// positions from the front, and each position for which it returns true is removed.
#[derive(Debug, Default)]
struct Fifo {
    runs: VecDeque<PositionRun>,
    positions: u64,
    stale: u64,
}

impl Fifo {
    fn len(&self) -> u64 {
        self.positions - self.stale
    }

    /// Returns all positions from the front, including the stale ones.
    fn iter(&self) -> impl Iterator<Item = TablePosition> {
        self.runs.iter().copied().flat_map(PositionRun::positions)
    }

    fn front(&self) -> Option<TablePosition> {
        self.runs.front().map(|run| run.first)
    }

    #[inline]
    fn push(&mut self, place: TablePosition) {
        self.push_run(PositionRun {
            first: place,
            len: 1,
        });
    }

    #[inline]
    fn push_run(&mut self, further: PositionRun) {
        self.positions += further.len;
        match self.runs.back_mut() {
            Some(run) if run.first.plus(run.len) == further.first => run.len += further.len,
            _ => self.push_separate(further),
        }
    }

    #[inline]
    fn push_separate(&mut self, run: PositionRun) {
        // Most queues never have a second run.
        if self.runs.capacity() == 0 {
            self.runs.reserve_exact(1);
        }
        self.runs.push_back(run);
    }

    #[inline]
    fn pop_front(&mut self, places: u64) {
        let Some(run) = self.runs.front_mut() else {
            return;
        };
        self.positions -= places;
        run.first = run.first.plus(places);
        run.len -= places;
        if run.len == 0 {
            self.runs.pop_front();
            self.shrink();
        }
    }

    /// Records that a message has left this FIFO out of order.
    fn remove_out_of_order(&mut self, mut is_stale: impl FnMut(TablePosition) -> bool) {
        self.stale += 1;
        self.trim(&mut is_stale);
        if self.stale > KEPT_STALE && self.stale * 2 > self.positions {
            self.drop_stale(is_stale);
        }
    }

    fn drop_stale(&mut self, mut is_stale: impl FnMut(TablePosition) -> bool) {
        (self.positions, self.stale) = (0, 0);
        for run in std::mem::take(&mut self.runs) {
            for place in run.positions().filter(|place| !is_stale(*place)) {
                self.push(place);
            }
        }
    }

    /// Removes stale positions from the front.
    fn trim(&mut self, mut is_stale: impl FnMut(TablePosition) -> bool) {
        while self.stale > 0 && self.front().is_some_and(&mut is_stale) {
            self.pop_front(1);
            self.stale -= 1;
        }
    }

    /// Returns how many positions at the front are consecutive and known not to be stale.
    fn contiguous_len(&self) -> u64 {
        match self.runs.front() {
            Some(run) if self.stale == 0 => run.len,
            _ => 1,
        }
    }

    /// Removes positions from the front, at most `contiguous_len` of them.
    #[inline]
    fn pop(&mut self, places: u64, is_stale: impl FnMut(TablePosition) -> bool) {
        self.pop_front(places);
        if self.stale > 0 {
            self.trim(is_stale);
        }
    }

    fn shrink(&mut self) {
        let capacity = self.runs.capacity();
        if capacity > KEPT_RUNS && self.runs.len() * 4 < capacity {
            self.runs.shrink_to(KEPT_RUNS.max(self.runs.len() * 2));
        }
    }

    fn memory_bytes(&self) -> usize {
        self.runs.capacity() * size_of::<PositionRun>()
    }
}

/// The staleness test for the FIFO of a level. It relies on no message entering that FIFO twice.
fn is_stale_in_level<C: ContentHandle>(table: &MessageTable<C>) -> impl Fn(TablePosition) -> bool {
    |place| table.state_at(place) != Some(State::Ready)
}

/// The returned messages of a quorum queue. A message may leave out of order and be returned again
/// while its old position is still in the FIFO. The table cannot tell the two occurrences apart, so
/// stale ones are counted here.
#[derive(Debug, Default)]
struct ReturnedFifo {
    fifo: Fifo,
    stale: StalePositions,
}

/// For each position, how many of its earliest occurrences in the FIFO are stale. Bounded by the
/// length of the FIFO.
#[derive(Debug, Default)]
struct StalePositions(BTreeMap<TablePosition, u32>);

impl StalePositions {
    fn take(&mut self, place: TablePosition) -> bool {
        match self.0.get_mut(&place) {
            None => return false,
            Some(1) => drop(self.0.remove(&place)),
            Some(times) => *times -= 1,
        }
        true
    }
}

impl ReturnedFifo {
    fn pop(&mut self) {
        self.fifo.pop(1, |place| self.stale.take(place));
    }

    fn remove_out_of_order(&mut self, place: TablePosition) {
        *self.stale.0.entry(place).or_default() += 1;
        self.fifo
            .remove_out_of_order(|place| self.stale.take(place));
    }

    fn memory_bytes(&self) -> usize {
        let stale = self.stale.0.len() * 2 * size_of::<(TablePosition, u32)>();
        size_of::<Self>() + self.fifo.memory_bytes() + stale
    }
}

#[derive(Debug)]
struct PriorityLevel {
    priority: u8,
    fifo: Fifo,
    /// The requeued messages of a classic queue, and those with a rank. Allocated on first use.
    requeued: Option<Box<RequeuedMessages>>,
}

/// The structure that holds a head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HeadSource {
    Returned,
    Requeued(usize),
    Fifo(usize),
}

/// The next message of the queue or of a level.
#[derive(Clone, Copy, Debug)]
pub(super) struct Head {
    pub(super) position: TablePosition,
    source: HeadSource,
}

/// The returned messages, while they are not part of their queue.
pub(super) struct HiddenReturns(Option<Box<ReturnedFifo>>);

#[derive(Debug)]
pub(super) struct ReadyQueue {
    /// Allocated when the first message is returned.
    returned: Option<Box<ReturnedFifo>>,
    /// Highest priority first. There are at most 256, each created on first use.
    levels: Box<[PriorityLevel]>,
}

impl ReadyQueue {
    pub(super) fn new() -> Self {
        Self {
            returned: None,
            levels: Box::default(),
        }
    }

    #[inline]
    fn level(&mut self, priority: u8) -> &mut PriorityLevel {
        match self.levels.first() {
            Some(level) if level.priority == priority => &mut self.levels[0],
            _ => self.find_or_insert_level(priority),
        }
    }

    fn find_or_insert_level(&mut self, priority: u8) -> &mut PriorityLevel {
        let found = self
            .levels
            .iter()
            .position(|level| level.priority <= priority);
        let at = found.unwrap_or(self.levels.len());
        if self
            .levels
            .get(at)
            .is_none_or(|level| level.priority != priority)
        {
            let level = PriorityLevel {
                priority,
                fifo: Fifo::default(),
                requeued: None,
            };
            let mut levels = std::mem::take(&mut self.levels).into_vec();
            levels.reserve_exact(1);
            levels.insert(at, level);
            self.levels = levels.into_boxed_slice();
        }
        &mut self.levels[at]
    }

    /// Appends new messages. Their positions are consecutive and greater than all earlier ones.
    #[inline]
    pub(super) fn push_run(&mut self, priority: u8, first: TablePosition, len: u64) {
        self.level(priority)
            .fifo
            .push_run(PositionRun { first, len });
    }

    /// Puts a message back at its original position, or at its rank.
    pub(super) fn requeue(&mut self, priority: u8, message: RankedPosition) {
        let requeued = self.level(priority).requeued.get_or_insert_default();
        requeued.insert(LEVEL_FIFO, message);
    }

    /// Puts a message ahead of all levels, behind the messages that were returned before it.
    pub(super) fn push_returned(&mut self, place: TablePosition) {
        self.returned.get_or_insert_default().fifo.push(place);
    }

    /// Puts these returned messages ahead of the others. Both keep their order. Costs a pass over them.
    pub(super) fn put_returned_first(&mut self, is_first: impl Fn(TablePosition) -> bool) {
        let mut places = Vec::from_iter(self.returned_positions());
        places.sort_by_cached_key(|place| !is_first(*place));
        self.returned = None;
        for place in places {
            self.push_returned(place);
        }
    }

    /// Returns the next message behind the returned ones.
    pub(super) fn first_in_levels(&self) -> Option<TablePosition> {
        let head = (self.heads()).find(|head| head.source != HeadSource::Returned);
        head.map(|head| head.position)
    }

    /// Takes the returned messages out, so that the head is that of the levels. No message may be
    /// returned or leave out of order until `show_returned` is called.
    pub(super) fn hide_returned(&mut self) -> HiddenReturns {
        HiddenReturns(self.returned.take())
    }

    pub(super) fn show_returned(&mut self, hidden: HiddenReturns) {
        debug_assert!(self.returned.is_none(), "no message is returned meanwhile");
        self.returned = hidden.0;
    }

    #[inline]
    fn returned_head(&self) -> Option<Head> {
        Some(Head {
            position: self.returned.as_ref()?.fifo.front()?,
            source: HeadSource::Returned,
        })
    }

    /// Returns the next message to deliver.
    #[inline]
    pub(super) fn head(&self) -> Option<Head> {
        if let Some(head) = self.returned_head() {
            return Some(head);
        }
        self.levels
            .iter()
            .enumerate()
            .find_map(|(at, level)| level.head(at))
    }

    /// Returns the messages of a quorum queue in the order of delivery.
    pub(super) fn positions<C: ContentHandle>(
        &self,
        table: &MessageTable<C>,
    ) -> impl Iterator<Item = TablePosition> {
        let levels = self.levels.iter().flat_map(|level| level.positions(table));
        self.returned_positions().chain(levels)
    }

    /// Like `positions`, as runs of consecutive positions with their lengths. A level from which
    /// nothing has left out of order costs one step for each run.
    pub(super) fn runs<C: ContentHandle>(
        &self,
        table: &MessageTable<C>,
    ) -> impl Iterator<Item = (TablePosition, u64)> {
        let levels = self.levels.iter().flat_map(|level| {
            let is_plain = level.fifo.stale == 0 && level.requeued_len() == 0;
            let runs = is_plain.then(|| level.fifo.runs.iter().map(|run| (run.first, run.len)));
            let singles = (!is_plain).then(|| level.positions(table).map(|place| (place, 1)));
            runs.into_iter()
                .flatten()
                .chain(singles.into_iter().flatten())
        });
        let returned = self.returned_positions().map(|place| (place, 1));
        returned.chain(levels)
    }

    pub(super) fn returned_positions(&self) -> impl Iterator<Item = TablePosition> {
        self.returned.iter().flat_map(|returned| {
            let mut stale = StalePositions(returned.stale.0.clone());
            returned
                .fifo
                .iter()
                .filter(move |place| !stale.take(*place))
        })
    }

    /// Returns the heads of the returned messages and of each level. Without `expire_anywhere`,
    /// only these can expire.
    pub(super) fn heads(&self) -> impl Iterator<Item = Head> {
        let levels = self.levels.iter().enumerate();
        self.returned_head()
            .into_iter()
            .chain(levels.filter_map(|(at, level)| level.head(at)))
    }

    /// Returns how many of the next messages, starting at this head, have consecutive positions.
    /// The result is at least 1.
    #[inline]
    pub(super) fn contiguous_len(&self, head: Head) -> u64 {
        match head.source {
            HeadSource::Fifo(at) if self.levels[at].requeued_len() == 0 => {
                self.levels[at].fifo.contiguous_len()
            }
            _ => 1,
        }
    }

    /// Removes between 1 and `contiguous_len` messages starting at `head`, whatever their state in
    /// the table is by now. A message with a rank needs `remove_out_of_order`.
    #[inline]
    pub(super) fn take<C: ContentHandle>(
        &mut self,
        head: Head,
        messages: u64,
        table: &MessageTable<C>,
    ) {
        match head.source {
            HeadSource::Returned => {
                if let Some(returned) = &mut self.returned {
                    returned.pop();
                }
            }
            HeadSource::Requeued(at) => {
                self.levels[at].remove_requeued((head.position, None));
            }
            HeadSource::Fifo(at) => self.levels[at].fifo.pop(messages, is_stale_in_level(table)),
        }
    }

    /// Removes a ready message that is not the next one. `state` is its former state, which the
    /// table must no longer show.
    pub(super) fn remove_out_of_order<C: ContentHandle>(
        &mut self,
        state: State,
        priority: u8,
        (place, rank): RankedPosition,
        table: &MessageTable<C>,
    ) {
        match state {
            State::Ready => self
                .level(priority)
                .fifo
                .remove_out_of_order(is_stale_in_level(table)),
            State::Returned => {
                if let Some(returned) = &mut self.returned {
                    returned.remove_out_of_order(place);
                }
            }
            State::Requeued => {
                self.level(priority).remove_requeued((place, rank));
            }
            State::Delayed | State::Scheduled | State::Unacked(_) | State::Dead(_) => {}
        }
    }

    pub(super) fn returned(&self) -> u64 {
        self.returned
            .as_ref()
            .map_or(0, |returned| returned.fifo.len())
    }

    /// Returns the number of ready messages for each level that has any, highest first. A quorum
    /// queue's returned messages are not included.
    pub(super) fn by_priority(&self) -> impl Iterator<Item = (u8, u64)> {
        let counted = self.levels.iter().map(|level| {
            (
                level.priority,
                level.fifo.len() + level.requeued_len() as u64,
            )
        });
        counted.filter(|(_, messages)| *messages > 0)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let lines = self.levels.iter().map(|level| {
            let requeued = level.requeued.as_ref().map_or(0, |own| own.memory_bytes());
            level.fifo.memory_bytes() + requeued + size_of::<PriorityLevel>()
        });
        let returned = self.returned.as_ref();
        lines.sum::<usize>() + returned.map_or(0, |returned| returned.memory_bytes())
    }
}

impl PriorityLevel {
    fn positions<C: ContentHandle>(
        &self,
        table: &MessageTable<C>,
    ) -> impl Iterator<Item = TablePosition> {
        let is_stale = is_stale_in_level(table);
        let in_line = self.fifo.iter().filter(move |place| !is_stale(*place));
        let requeued = self.requeued.as_deref().unwrap_or(&NONE_REQUEUED);
        requeued.merged_with(LEVEL_FIFO, in_line)
    }

    #[inline]
    fn requeued_len(&self) -> usize {
        self.requeued.as_ref().map_or(0, |requeued| requeued.len())
    }

    fn remove_requeued(&mut self, message: RankedPosition) {
        if let Some(requeued) = &mut self.requeued {
            requeued.remove(LEVEL_FIFO, message);
        }
    }

    fn head(&self, at: usize) -> Option<Head> {
        let in_line = self.fifo.front();
        let position = match &self.requeued {
            None => in_line?,
            Some(requeued) => requeued.first(LEVEL_FIFO, in_line)?,
        };
        let source = if in_line == Some(position) {
            HeadSource::Fifo(at)
        } else {
            HeadSource::Requeued(at)
        };
        Some(Head { position, source })
    }
}
