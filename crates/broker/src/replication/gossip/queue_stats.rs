//! Sends the counts and traffic of each queue from its leader to all other nodes, so that operators
//! see the same statistics on every node. Changed statistics are sent once a second.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use broker_core::metadata::QueueId;
use broker_core::queue::QueueCounts;
use cluster::{NodeId, Skill};
use dashmap::DashMap;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::queue::Queue;
use crate::queue::resident::ResidentCounts;
use crate::replication::Replication;
use crate::replication::protocol::Wire;
use crate::replication::rpc::Place;
use crate::stats::traffic::QueueTraffic;

const EVERY: Duration = Duration::from_secs(1);
/// The number of scans of only the changed queues between two full scans. A full scan also drops
/// the entries of deleted queues.
const LOOKS_AT_CHANGES: u32 = 60;
/// The number of queues per message, which makes a message some tens of kilobytes.
const AT_ONCE: usize = 512;

/// The fields of `QueueCounts` and `QueueTraffic`, in declaration order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::replication) struct Figures {
    counts: [u64; 14],
    traffic: [u64; 8],
    /// Not part of the encoding, which older nodes also use. `Wire::ExtendedQueueStats` carries it
    /// separately.
    #[serde(skip)]
    resident: ResidentCounts,
}

impl Figures {
    /// Returns the largest of the encoded values.
    pub(in crate::replication) fn largest(&self) -> u64 {
        self.counts
            .into_iter()
            .chain(self.traffic)
            .fold(0, u64::max)
    }

    fn of(counts: &QueueCounts, traffic: &QueueTraffic) -> Self {
        Self {
            counts: [
                counts.ready,
                counts.ready_bytes,
                counts.unacked,
                counts.unacked_bytes,
                counts.returned,
                counts.delayed,
                counts.delayed_bytes,
                counts.dead_lettering,
                counts.dead_lettering_bytes,
                counts.consumers,
                counts.had_consumers.into(),
                counts.late_settles,
                counts.persistent,
                counts.persistent_bytes,
            ],
            traffic: [
                traffic.publish,
                traffic.deliver,
                traffic.deliver_no_ack,
                traffic.get,
                traffic.get_no_ack,
                traffic.get_empty,
                traffic.ack,
                traffic.redeliver,
            ],
            resident: ResidentCounts::default(),
        }
    }

    fn counts(&self) -> QueueCounts {
        let [
            ready,
            ready_bytes,
            unacked,
            unacked_bytes,
            returned,
            delayed,
            delayed_bytes,
            dead_lettering,
            dead_lettering_bytes,
            consumers,
            had_consumers,
            late_settles,
            persistent,
            persistent_bytes,
        ] = self.counts;
        QueueCounts {
            ready,
            ready_bytes,
            unacked,
            unacked_bytes,
            returned,
            delayed,
            delayed_bytes,
            dead_lettering,
            dead_lettering_bytes,
            consumers,
            had_consumers: had_consumers > 0,
            late_settles,
            persistent,
            persistent_bytes,
        }
    }

    fn traffic(&self) -> QueueTraffic {
        let [
            publish,
            deliver,
            deliver_no_ack,
            get,
            get_no_ack,
            get_empty,
            ack,
            redeliver,
        ] = self.traffic;
        QueueTraffic {
            publish,
            deliver,
            deliver_no_ack,
            get,
            get_no_ack,
            get_empty,
            ack,
            redeliver,
        }
    }
}

/// The queue statistics received from, and sent to, other nodes. Each collection has at most one
/// entry per queue.
#[derive(Default)]
pub(in crate::replication) struct Hearsay {
    heard: DashMap<QueueId, (NodeId, Figures)>,
    told: Mutex<Told>,
    /// The queues whose statistics have changed since the last scan, without duplicates.
    changed: Mutex<Vec<QueueId>>,
}

#[derive(Default)]
struct Told {
    figures: HashMap<QueueId, Figures>,
    at: Option<Instant>,
    /// The number of scans left before the next full scan.
    rest: u32,
}

impl Hearsay {
    /// Makes the next scan send all statistics, for a node that has just connected.
    pub(in crate::replication) fn tell_again(&self) {
        let mut told = self.told.lock();
        told.figures.clear();
        told.rest = 0;
    }

    /// Makes the next scan a full one, because this node now leads different queues.
    pub(in crate::replication) fn look_at_all(&self) {
        self.told.lock().rest = 0;
    }

    pub(in crate::replication) fn forget(&self, node: NodeId) {
        self.heard.retain(|_, (from, _)| *from != node);
    }

    pub(in crate::replication) fn hear(&self, from: NodeId, figures: Vec<(u64, Figures)>) {
        for (queue, figures) in figures {
            self.heard.insert(QueueId(queue), (from, figures));
        }
    }

    pub(in crate::replication) fn hear_extended(
        &self,
        from: NodeId,
        figures: Vec<(u64, Figures, [u64; 4])>,
    ) {
        for (queue, figures, [messages, ready, unacked, bytes]) in figures {
            let resident = ResidentCounts {
                messages,
                ready,
                unacked,
                bytes,
            };
            self.heard.insert(
                QueueId(queue),
                (
                    from,
                    Figures {
                        resident,
                        ..figures
                    },
                ),
            );
        }
    }

    /// Returns those of the given statistics that have to be sent, and records them as sent.
    /// `figures` covers queues that this node leads, and `are_all` says whether it covers all of
    /// them.
    fn news(
        &self,
        figures: impl Iterator<Item = (QueueId, Figures)>,
        are_all: bool,
    ) -> Vec<(u64, Figures)> {
        let mut told = self.told.lock();
        let mut gone = match are_all {
            true => std::mem::take(&mut told.figures),
            false => HashMap::new(),
        };
        let mut news = Vec::new();
        for (queue, now) in figures {
            let was_led_elsewhere = self.heard.remove(&queue).is_some();
            let last = gone.remove(&queue).or_else(|| told.figures.remove(&queue));
            let last = last.unwrap_or_default();
            if now != last || was_led_elsewhere {
                news.push((queue.0, now));
            }
            if now != Figures::default() {
                told.figures.insert(queue, now);
            }
        }
        news
    }
}

/// Returns a row of `Wire::ExtendedQueueStats`.
fn extended(&(queue, figures): &(u64, Figures)) -> (u64, Figures, [u64; 4]) {
    let ResidentCounts {
        messages,
        ready,
        unacked,
        bytes,
    } = figures.resident;
    (queue, figures, [messages, ready, unacked, bytes])
}

impl Replication {
    /// Records that the statistics of a queue have changed.
    pub(crate) fn note_news(&self, queue: QueueId) {
        self.hearsay.changed.lock().push(queue);
    }

    /// Returns the statistics that a queue's leader has reported. Returns `None` if this node leads
    /// the queue or the current leader has reported nothing.
    pub(crate) fn figures_elsewhere(
        &self,
        queue: &Queue,
    ) -> Option<(QueueCounts, QueueTraffic, ResidentCounts)> {
        let Place::At(node) = self.place(queue) else {
            return None;
        };
        let heard = self.hearsay.heard.get(&queue.id)?;
        let (from, figures) = &*heard;
        (*from == node).then(|| (figures.counts(), figures.traffic(), figures.resident))
    }

    /// Sends the changed statistics to the other nodes, at most once a second. Called on each tick.
    pub(in crate::replication) fn tend_figures(&self) {
        let now = Instant::now();
        let are_all = {
            let mut told = self.hearsay.told.lock();
            if told.at.is_some_and(|at| now < at + EVERY) {
                return;
            }
            told.at = Some(now);
            let are_all = told.rest == 0;
            told.rest = told.rest.checked_sub(1).unwrap_or(LOOKS_AT_CHANGES);
            are_all
        };
        let changed = std::mem::take(&mut *self.hearsay.changed.lock());
        let queues: Vec<Arc<Queue>> = match are_all {
            true => self.all_queues(),
            false => changed.iter().filter_map(|id| self.queue(*id)).collect(),
        };
        let figures = queues.into_iter().filter_map(|queue| {
            let figures = queue.while_cold(|state| {
                // A queue that has not been loaded yet is scanned again next time.
                state.has_news = state.is_cold();
                if state.has_news {
                    self.note_news(queue.id);
                }
                let counts = state.machine.counts();
                (!state.is_cold()).then(|| Figures {
                    resident: ResidentCounts::of(state),
                    ..Figures::of(&counts, &state.clients.traffic)
                })
            });
            let is_own = self.place(&queue) == Place::Here;
            Some((queue.id, figures.filter(|_| is_own)?))
        });
        let news = self.hearsay.news(figures, are_all);
        for some in news.chunks(AT_ONCE) {
            let message = Wire::ExtendedFigures(some.iter().map(extended).collect());
            for node in self.other_nodes() {
                if self.links.has(node, Skill::ExtendedStats) {
                    self.say(node, &message);
                } else if self.links.has(node, Skill::RollCalls) {
                    self.say(node, &Wire::Figures(some.to_vec()));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ready(ready: u64) -> Figures {
        let counts = QueueCounts {
            ready,
            had_consumers: true,
            ..QueueCounts::default()
        };
        Figures::of(&counts, &QueueTraffic::default())
    }

    #[test]
    fn only_what_has_changed_is_told() {
        let hearsay = Hearsay::default();
        let (first, second) = (QueueId(1), QueueId(2));
        let news = |figures: Vec<_>| hearsay.news(figures.into_iter(), true);
        assert_eq!(
            news(vec![(first, ready(1)), (second, Figures::default())]),
            [(1, ready(1))]
        );
        assert_eq!(news(vec![(first, ready(1))]), []);
        assert_eq!(news(vec![(first, ready(2))]), [(1, ready(2))]);
        hearsay.tell_again();
        assert_eq!(news(vec![(first, ready(2))]), [(1, ready(2))]);
        let some = |figures: Vec<_>| hearsay.news(figures.into_iter(), false);
        assert_eq!(some(vec![]), []);
        assert_eq!(some(vec![(first, ready(2))]), []);
        assert_eq!(some(vec![(first, ready(3))]), [(1, ready(3))]);
    }

    #[test]
    fn a_new_leader_corrects_what_the_one_before_has_said() {
        let hearsay = Hearsay::default();
        hearsay.hear(NodeId(2), vec![(1, ready(9))]);
        let now = [(QueueId(1), Figures::default())];
        assert_eq!(
            hearsay.news(now.into_iter(), true),
            [(1, Figures::default())]
        );
    }

    #[test]
    fn messages_in_memory_do_not_alter_the_encoding_that_older_nodes_read() {
        let mut figures = ready(3);
        figures.resident.messages = 2;
        let released = postcard::to_stdvec(&(figures.counts, figures.traffic)).unwrap();
        assert_eq!(postcard::to_stdvec(&figures).unwrap(), released);
    }

    #[test]
    fn figures_arrive_as_they_were() {
        let figures = ready(3);
        assert_eq!(Figures::of(&figures.counts(), &figures.traffic()), figures);
    }
}
