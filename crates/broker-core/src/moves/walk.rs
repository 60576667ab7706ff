//! The order in which a move or a redrive takes the messages of a queue.
//!
//! A queue indexes only the priorities that it delivers by, so a redrive has to read the property of
//! each message. It passes over the queue once to find the highest priority, and then once for each
//! priority that occurs. That takes at most 257 passes, and the whole state fits into a short cursor,
//! with which any leader of the queue can continue.

use crate::queue::QUORUM_PRIORITY_DEFAULT;
use crate::settings::QueueKind;

/// Returns the priority with which a message is redriven to a queue of this type. Without the
/// property, it ranks as it will in that queue.
pub fn redrive_priority(property: Option<u8>, target: impl FnOnce() -> Option<QueueKind>) -> u8 {
    property.unwrap_or_else(|| match target() {
        Some(QueueKind::Quorum) => QUORUM_PRIORITY_DEFAULT,
        _ => 0,
    })
}

/// A position in the passes over a queue. The default takes all messages in one pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Walk {
    pass: Pass,
    next_entry: u64,
    postponed: Option<Postponed>,
}

/// The messages that a pass takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Pass {
    #[default]
    All,
    /// None, because the highest priority is not known yet.
    Survey,
    Priority(u8),
}

/// The messages that the current pass has left to later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Postponed {
    highest_priority: u8,
    first_entry: u64,
}

/// What to do with a message that a pass has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Visit {
    /// It is selected, and its turn has come.
    Take,
    /// It is not selected. Only one pass says so.
    Leave,
    /// Another pass decides about it.
    Skip,
}

impl Walk {
    /// Starts a walk that takes higher priorities first, and each priority in the queue's order.
    pub fn by_priority() -> Self {
        Self {
            pass: Pass::Survey,
            ..Self::default()
        }
    }

    /// Returns the entry at which the current pass continues.
    pub fn next_entry(&self) -> u64 {
        self.next_entry
    }

    /// Returns the entry up to which no message is left for a later pass.
    pub fn last_finished_entry(&self) -> Option<u64> {
        let first_postponed = self.postponed.map(|postponed| postponed.first_entry);
        first_postponed.unwrap_or(self.next_entry).checked_sub(1)
    }

    /// Moves past the next message. `priority` is `None` if the message is not selected.
    pub fn visit(&mut self, entry: u64, priority: Option<u8>) -> Visit {
        self.next_entry = entry.saturating_add(1);
        match (self.pass, priority) {
            (Pass::All | Pass::Survey, None) => Visit::Leave,
            (Pass::Priority(_), None) => Visit::Skip,
            (Pass::All, Some(_)) => Visit::Take,
            (Pass::Priority(due), Some(priority)) if priority == due => Visit::Take,
            (Pass::Priority(due), Some(priority)) if priority > due => Visit::Skip,
            (Pass::Survey | Pass::Priority(_), Some(priority)) => {
                let postponed = self.postponed.get_or_insert(Postponed {
                    highest_priority: priority,
                    first_entry: entry,
                });
                postponed.highest_priority = postponed.highest_priority.max(priority);
                Visit::Skip
            }
        }
    }

    /// Begins the next pass, once the current one has reached the end. Returns false if none is needed.
    pub fn begin_next_pass(&mut self) -> bool {
        let Some(postponed) = self.postponed.take() else {
            return false;
        };
        self.pass = Pass::Priority(postponed.highest_priority);
        self.next_entry = postponed.first_entry;
        true
    }

    /// Returns the position as text. A walk of one pass needs none, because it continues after
    /// [`Walk::last_finished_entry`].
    pub fn cursor(&self) -> Option<String> {
        let pass = match self.pass {
            Pass::All => return None,
            Pass::Survey => SURVEY.to_owned(),
            Pass::Priority(priority) => priority.to_string(),
        };
        let postponed = self.postponed.map_or_else(String::new, |postponed| {
            format!("-{}-{}", postponed.highest_priority, postponed.first_entry)
        });
        Some(format!("{pass}-{}{postponed}", self.next_entry))
    }

    /// Parses the result of [`Walk::cursor`].
    pub fn from_cursor(cursor: &str) -> Option<Self> {
        let mut parts = cursor.splitn(4, '-');
        let pass = match parts.next()? {
            SURVEY => Pass::Survey,
            priority => Pass::Priority(priority.parse().ok()?),
        };
        let next_entry = parts.next()?.parse().ok()?;
        let postponed = match parts.next() {
            None => None,
            Some(priority) => Some(Postponed {
                highest_priority: priority.parse().ok()?,
                first_entry: parts.next()?.parse().ok()?,
            }),
        };
        Some(Self {
            pass,
            next_entry,
            postponed,
        })
    }
}

/// The name of [`Pass::Survey`] in a cursor.
const SURVEY: &str = "survey";

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;

    use super::*;

    /// Walks a queue from which nothing is removed, as a dry run does, and resumes from the cursor
    /// after every message. Returns the entries that were taken and left, and the number of visits.
    fn run(mut walk: Walk, queue: &[Option<u8>]) -> (Vec<usize>, Vec<usize>, usize) {
        let (mut taken, mut left, mut visits) = (Vec::new(), Vec::new(), 0);
        loop {
            while let Some(priority) = queue.get(walk.next_entry() as usize) {
                let entry = walk.next_entry() as usize;
                match walk.visit(entry as u64, *priority) {
                    Visit::Take => taken.push(entry),
                    Visit::Leave => left.push(entry),
                    Visit::Skip => {}
                }
                visits += 1;
                if let Some(cursor) = walk.cursor() {
                    assert_eq!(Walk::from_cursor(&cursor), Some(walk));
                }
                if let Some(last) = walk.last_finished_entry() {
                    let is_done = |entry| taken.contains(&entry) || left.contains(&entry);
                    assert!((0..=last as usize).all(is_done), "{queue:?}");
                }
            }
            if !walk.begin_next_pass() {
                return (taken, left, visits);
            }
        }
    }

    #[test]
    fn every_short_queue_is_taken_by_priority_and_then_in_order() {
        const KINDS: [Option<u8>; 4] = [None, Some(0), Some(7), Some(255)];
        for number in 0..KINDS.len().pow(6) {
            let queue = [0, 2, 4, 6, 8, 10].map(|shift| KINDS[(number >> shift) % KINDS.len()]);
            let (mut selected, others): (Vec<usize>, Vec<usize>) =
                (0..queue.len()).partition(|entry| queue[*entry].is_some());
            let (taken, left, visits) = run(Walk::default(), &queue);
            assert_eq!((&taken, &left, visits), (&selected, &others, queue.len()));

            selected.sort_by_key(|entry| Reverse(queue[*entry]));
            let (taken, left, visits) = run(Walk::by_priority(), &queue);
            assert_eq!((taken, left), (selected, others), "{queue:?}");
            assert!(visits <= KINDS.len() * queue.len(), "{queue:?}");
        }
    }

    #[test]
    fn a_queue_of_one_priority_is_read_twice() {
        assert_eq!(run(Walk::by_priority(), &[Some(3); 50]).2, 100);
    }

    #[test]
    fn other_text_is_no_cursor() {
        for text in ["", "7", "256-1", "x-1", "7-1-2", "7-1-2-3-4", "7--1"] {
            assert_eq!(Walk::from_cursor(text), None, "{text}");
        }
    }

    #[test]
    fn a_message_without_a_priority_ranks_as_in_its_target() {
        assert_eq!(redrive_priority(None, || Some(QueueKind::Quorum)), 4);
        assert_eq!(redrive_priority(None, || Some(QueueKind::Classic)), 0);
        assert_eq!(redrive_priority(Some(1), || Some(QueueKind::Quorum)), 1);
    }
}
