//! The order in which messages are handed out.
//!
//! Quorum queues: returned messages in order of return, then levels from the highest, each first
//! in, first out. Classic queues: levels, a requeued message at its old place. Knows places,
//! not messages: the table says whether a place still belongs in the line of its level.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::handle::Handle;
use super::message::State;
use super::table::{Place, Table};

/// Capacity, in runs, that an emptied line keeps.
const KEPT_RUNS: usize = 8;
/// Stale places that are not worth a pass over the line.
const KEPT_STALE: u64 = 16;

/// Places that were given one after the other.
#[derive(Clone, Copy, Debug)]
struct Run {
    first: Place,
    len: u64,
}

impl Run {
    fn places(self) -> impl Iterator<Item = Place> {
        (0..self.len).map(move |number| self.first.plus(number))
    }
}

/// Places in order, as runs: a deep queue that nobody consumes is one. Messages that leave out of turn
/// stay as stale places until they reach the front or outnumber the others.
///
/// Which those are, its owner knows: `is_stale` is asked from the front, and a place of which it says so is taken out.
#[derive(Debug, Default)]
struct Line {
    runs: VecDeque<Run>,
    places: u64,
    stale: u64,
}

impl Line {
    fn len(&self) -> u64 {
        self.places - self.stale
    }

    fn front(&self) -> Option<Place> {
        self.runs.front().map(|run| run.first)
    }

    #[inline]
    fn push(&mut self, place: Place) {
        self.push_run(Run {
            first: place,
            len: 1,
        });
    }

    #[inline]
    fn push_run(&mut self, further: Run) {
        self.places += further.len;
        match self.runs.back_mut() {
            Some(run) if run.first.plus(run.len) == further.first => run.len += further.len,
            _ => self.runs.push_back(further),
        }
    }

    #[inline]
    fn pop_front(&mut self, places: u64) {
        let Some(run) = self.runs.front_mut() else {
            return;
        };
        self.places -= places;
        run.first = run.first.plus(places);
        run.len -= places;
        if run.len == 0 {
            self.runs.pop_front();
            self.shrink();
        }
    }

    /// Notes that a message of this line has left out of turn.
    fn leave(&mut self, mut is_stale: impl FnMut(Place) -> bool) {
        self.stale += 1;
        self.trim(&mut is_stale);
        if self.stale > KEPT_STALE && self.stale * 2 > self.places {
            self.drop_stale(is_stale);
        }
    }

    fn drop_stale(&mut self, mut is_stale: impl FnMut(Place) -> bool) {
        (self.places, self.stale) = (0, 0);
        for run in std::mem::take(&mut self.runs) {
            for place in run.places().filter(|place| !is_stale(*place)) {
                self.push(place);
            }
        }
    }

    /// Makes the front a live place.
    fn trim(&mut self, mut is_stale: impl FnMut(Place) -> bool) {
        while self.stale > 0 && self.front().is_some_and(&mut is_stale) {
            self.pop_front(1);
            self.stale -= 1;
        }
    }

    /// How many places from the front on are neighbours, and known to be live.
    fn in_a_row(&self) -> u64 {
        match self.runs.front() {
            Some(run) if self.stale == 0 => run.len,
            _ => 1,
        }
    }

    /// Takes out so many of those that are `in_a_row`.
    #[inline]
    fn pop(&mut self, places: u64, is_stale: impl FnMut(Place) -> bool) {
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
        self.runs.capacity() * size_of::<Run>()
    }
}

/// For the line of a level, into which no message comes twice.
fn waits_no_more<C: Handle>(table: &Table<C>) -> impl Fn(Place) -> bool {
    |place| {
        let message = table.get(place);
        message.is_none_or(|message| message.state != State::Ready)
    }
}

/// Returned messages. One may leave out of turn and be returned again while its old place is still in the line; the
/// table cannot tell those two apart.
#[derive(Debug, Default)]
struct Returns {
    line: Line,
    stale: StalePlaces,
}

/// How often each place is stale: so many of its first times in the line are. Bounded by the line.
#[derive(Debug, Default)]
struct StalePlaces(BTreeMap<Place, u32>);

impl StalePlaces {
    fn take(&mut self, place: Place) -> bool {
        match self.0.get_mut(&place) {
            None => return false,
            Some(1) => drop(self.0.remove(&place)),
            Some(times) => *times -= 1,
        }
        true
    }
}

impl Returns {
    fn pop(&mut self) {
        self.line.pop(1, |place| self.stale.take(place));
    }

    fn leave(&mut self, place: Place) {
        *self.stale.0.entry(place).or_default() += 1;
        self.line.leave(|place| self.stale.take(place));
    }

    fn memory_bytes(&self) -> usize {
        let stale = self.stale.0.len() * 2 * size_of::<(Place, u32)>();
        size_of::<Self>() + self.line.memory_bytes() + stale
    }
}

#[derive(Debug)]
struct Level {
    priority: u8,
    line: Line,
    /// Classic queues: what came back. Mostly older than the line, for that has gone on.
    requeued: BTreeSet<Place>,
}

/// From where the next message comes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Returned,
    Requeued(usize),
    Line(usize),
}

/// The next message of the queue or of a level.
#[derive(Clone, Copy, Debug)]
pub(super) struct Head {
    pub(super) place: Place,
    source: Source,
}

#[derive(Debug)]
pub(super) struct Ready {
    /// Made when the first message comes back.
    returned: Option<Box<Returns>>,
    /// From the highest; at most 256, made when first used.
    levels: Vec<Level>,
}

impl Ready {
    pub(super) fn new() -> Self {
        Self {
            returned: None,
            levels: Vec::new(),
        }
    }

    #[inline]
    fn level(&mut self, priority: u8) -> &mut Level {
        match self.levels.first() {
            Some(level) if level.priority == priority => &mut self.levels[0],
            _ => self.other_level(priority),
        }
    }

    fn other_level(&mut self, priority: u8) -> &mut Level {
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
            let level = Level {
                priority,
                line: Line::default(),
                requeued: BTreeSet::new(),
            };
            self.levels.insert(at, level);
        }
        &mut self.levels[at]
    }

    /// Messages for the first time, with places one after the other that are the latest of all.
    #[inline]
    pub(super) fn push_run(&mut self, priority: u8, first: Place, len: u64) {
        self.level(priority).line.push_run(Run { first, len });
    }

    /// A message that goes back to its old place.
    pub(super) fn requeue(&mut self, priority: u8, place: Place) {
        self.level(priority).requeued.insert(place);
    }

    /// A message that goes in front of all levels, behind those that were returned before.
    pub(super) fn give_back(&mut self, place: Place) {
        self.returned.get_or_insert_default().line.push(place);
    }

    #[inline]
    fn returned_head(&self) -> Option<Head> {
        Some(Head {
            place: self.returned.as_ref()?.line.front()?,
            source: Source::Returned,
        })
    }

    /// The next message.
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

    /// The heads of returns and of each level: the only ones that expire.
    pub(super) fn heads(&self) -> impl Iterator<Item = Head> {
        let levels = self.levels.iter().enumerate();
        self.returned_head()
            .into_iter()
            .chain(levels.filter_map(|(at, level)| level.head(at)))
    }

    /// How many messages are next from this head on that have places one after the other; the head at least.
    #[inline]
    pub(super) fn in_a_row(&self, head: Head) -> u64 {
        match head.source {
            Source::Line(at) if self.levels[at].requeued.is_empty() => {
                self.levels[at].line.in_a_row()
            }
            _ => 1,
        }
    }

    /// Takes out so many of those that are `in_a_row` from a head on, one at least, whatever they are by then.
    #[inline]
    pub(super) fn take<C: Handle>(&mut self, head: Head, messages: u64, table: &Table<C>) {
        match head.source {
            Source::Returned => {
                if let Some(returned) = &mut self.returned {
                    returned.pop();
                }
            }
            Source::Requeued(at) => {
                self.levels[at].requeued.pop_first();
            }
            Source::Line(at) => self.levels[at].line.pop(messages, waits_no_more(table)),
        }
    }

    /// A ready message leaves out of turn. `state` is what it was; the table knows it no more
    /// as that.
    pub(super) fn leave<C: Handle>(
        &mut self,
        state: State,
        priority: u8,
        place: Place,
        table: &Table<C>,
    ) {
        match state {
            State::Ready => self.level(priority).line.leave(waits_no_more(table)),
            State::Returned => {
                if let Some(returned) = &mut self.returned {
                    returned.leave(place);
                }
            }
            State::Requeued => {
                self.level(priority).requeued.remove(&place);
            }
            State::Delayed | State::Held(_) | State::Dead(_) => {}
        }
    }

    pub(super) fn returned(&self) -> u64 {
        self.returned
            .as_ref()
            .map_or(0, |returned| returned.line.len())
    }

    /// Ready messages of each level that has any, from the highest; returned ones are apart.
    pub(super) fn by_priority(&self) -> impl Iterator<Item = (u8, u64)> {
        let counted = self.levels.iter().map(|level| {
            (
                level.priority,
                level.line.len() + level.requeued.len() as u64,
            )
        });
        counted.filter(|(_, messages)| *messages > 0)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let lines = self.levels.iter().map(|level| {
            let requeued = level.requeued.len() * 2 * size_of::<Place>();
            level.line.memory_bytes() + requeued + size_of::<Level>()
        });
        let returned = self.returned.as_ref();
        lines.sum::<usize>() + returned.map_or(0, |returned| returned.memory_bytes())
    }
}

impl Level {
    fn head(&self, at: usize) -> Option<Head> {
        let in_line = self.line.front();
        let Some(requeued) = self.requeued.first().copied() else {
            return Some(Head {
                place: in_line?,
                source: Source::Line(at),
            });
        };
        match in_line {
            // Only what was held again out of turn is younger than the line.
            Some(place) if place < requeued => Some(Head {
                place,
                source: Source::Line(at),
            }),
            _ => Some(Head {
                place: requeued,
                source: Source::Requeued(at),
            }),
        }
    }
}
