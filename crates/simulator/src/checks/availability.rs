//! Measures how long publishers wait for confirms, and checks that a failover nacks nothing.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use super::Violation;
use super::timeline::Timeline;
use crate::excuse::Excuse;
use crate::history::{Check, ConnectionId, Event, Record, Step};

/// How soon confirms must resume after a fault of one node, in 99 % of the seeds.
pub(crate) const FAILOVER_TIME: Duration = Duration::from_secs(3);
/// The bound for each seed. It allows for further elections, whose timeouts are random.
const FAILOVER_TIME_MAX: Duration = Duration::from_secs(5);
/// How often a confirm may wait for a slow link, in addition to [`FAILOVER_TIME`]. A publish through a follower
/// makes two round trips, and may first wait as long for the batch before it.
const LINK_CROSSINGS: u32 = 8;

/// A time in which a publisher wanted a confirm and got none. A nack does not end it.
pub(crate) struct Stall {
    pub(crate) connection: ConnectionId,
    node: u64,
    time: Range<Duration>,
    /// Whether it lasts until the end of the history.
    pub(crate) is_open: bool,
    has_nack: bool,
}

impl Stall {
    pub(crate) fn length(&self) -> Duration {
        self.time.end.saturating_sub(self.time.start)
    }
}

struct Publisher {
    node: u64,
    unanswered: usize,
    has_nack: bool,
    waits_since: Option<Duration>,
}

/// Returns the stalls in a history that ends at `end`.
pub(crate) fn stalls(records: &[Record], end: Duration) -> Vec<Stall> {
    let mut publishers = BTreeMap::new();
    let mut stalls = Vec::new();
    let mut end_stall = |connection, own: &mut Publisher, at, is_open| {
        stalls.extend(own.waits_since.take().map(|since| Stall {
            connection,
            node: own.node,
            time: since..at,
            is_open,
            has_nack: std::mem::take(&mut own.has_nack),
        }));
    };
    for Record { at, event } in records {
        match *event {
            Event::Connected {
                connection, node, ..
            } => {
                let own = Publisher {
                    node,
                    unanswered: 0,
                    has_nack: false,
                    waits_since: None,
                };
                publishers.insert(connection, own);
            }
            Event::Closing(_) | Event::Ended(_) => {
                let is_ended = |id: &ConnectionId, own: &mut Publisher| {
                    *event == Event::Closing(*id) || *event == Event::Ended(own.node)
                };
                for (connection, mut own) in publishers.extract_if(.., is_ended) {
                    end_stall(connection, &mut own, *at, false);
                }
            }
            Event::Message {
                connection,
                queue,
                step,
                ..
            } if queue.always_confirms() => {
                let Some(own) = publishers.get_mut(&connection) else {
                    continue;
                };
                match step {
                    Step::Published => own.unanswered += 1,
                    Step::Nacked => {
                        own.unanswered -= 1;
                        own.has_nack = true;
                    }
                    Step::Confirmed => {
                        own.unanswered -= 1;
                        end_stall(connection, own, *at, false);
                    }
                    _ => {}
                }
                if own.unanswered > 0 {
                    own.waits_since.get_or_insert(*at);
                }
            }
            _ => {}
        }
    }
    for (connection, own) in &mut publishers {
        end_stall(*connection, own, end, true);
    }
    stalls
}

/// Reports the stalls that are too long for their cause, and returns the longest one that no
/// episode excuses.
pub(super) fn check(
    records: &[Record],
    timeline: &Timeline,
    violations: &mut Vec<Violation>,
) -> Duration {
    let end = records.last().map_or(Duration::ZERO, |last| last.at);
    let mut longest = Duration::ZERO;
    for stall in stalls(records, end) {
        let is_excused = timeline
            .episodes
            .iter()
            .any(|episode| episode.nodes.contains(&stall.node) && episode.overlaps(&stall.time));
        let length = stall
            .length()
            .saturating_sub(timeline.link_delay(&stall.time) * LINK_CROSSINGS);
        if !is_excused {
            longest = longest.max(length);
        }
        let is_long = stall.length() > FAILOVER_TIME_MAX;
        if !(is_long || stall.has_nack) || timeline.excuses(Excuse::StallInFault, is_excused) {
            continue;
        }
        let (check, what) = if is_long {
            (
                Check::FailoverTime,
                format!("no confirm for {:.2?}", stall.length()),
            )
        } else {
            (Check::FailoverNack, "a nack".to_owned())
        };
        let text = format!("c{} on node {} got {what}", stall.connection, stall.node);
        violations.push(Violation {
            connection: Some(stall.connection),
            ..Violation::of_run(check, stall.time.end, text)
        });
    }
    longest
}
