//! The rules that decide whether a node's clock is off, and with which time a stopped cluster goes on.
//!
//! Two clocks *agree* if they differ by at most [`DIFFERENCE_MS_MAX`], plus the errors of their
//! readings. A clock is *off* if it disagrees with a majority of all nodes whose clocks agree with
//! each other. A node cannot be part of the majority against itself, so that takes three nodes.

const DIFFERENCE_MS_MAX: u64 = 2_000;

/// A measurement of one node's wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reading {
    /// How far it is ahead of a reference that all readings share.
    pub(super) offset_ms: i64,
    /// How far the true offset can be from that, in either direction.
    pub(super) error_ms: u64,
}

impl Reading {
    /// Returns the ends of an interval that overlaps those of the readings that this one agrees with.
    fn interval(self) -> (i64, i64) {
        let margin_ms = self.error_ms.saturating_add(DIFFERENCE_MS_MAX / 2);
        (
            self.offset_ms.saturating_sub_unsigned(margin_ms),
            self.offset_ms.saturating_add_unsigned(margin_ms),
        )
    }

    pub(super) fn agrees_with(self, other: Self) -> bool {
        let ((start, end), (other_start, other_end)) = (self.interval(), other.interval());
        start <= other_end && other_start <= end
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// No majority can be against the clock, whatever the missing readings are.
    Accepted,
    /// The verdict depends on readings that are missing.
    Undecided,
    /// The clock is this far ahead of the majority, or behind it if the value is negative.
    Off { ahead_ms: i64 },
}

/// Judges one clock in a cluster of `nodes`. `readings` has those that are known, at most one for
/// each node, and includes `clock`.
pub(super) fn judge(clock: Reading, readings: &[Reading], nodes: usize) -> Verdict {
    let mut opposed = readings.to_vec();
    opposed.retain(|other| !other.agrees_with(clock));
    let mut offsets_ms = largest_agreeing_set(&opposed);
    let (majority, missing) = (nodes / 2 + 1, nodes.saturating_sub(readings.len()));
    if offsets_ms.len() + missing < majority {
        return Verdict::Accepted;
    }
    if offsets_ms.len() < majority {
        return Verdict::Undecided;
    }
    offsets_ms.sort_unstable();
    let median_ms = offsets_ms[offsets_ms.len() / 2];
    Verdict::Off {
        ahead_ms: clock.offset_ms.saturating_sub(median_ms),
    }
}

/// Returns the latest time that a majority of all `nodes` has reached, so that a minority whose clocks
/// are ahead expires nothing. With fewer readings than a majority, it returns the earliest.
pub(super) fn reached_by_majority(mut readings: Vec<Reading>, nodes: usize) -> Option<Reading> {
    readings.sort_unstable_by_key(|reading| reading.offset_ms);
    let position = readings.len().saturating_sub(nodes / 2 + 1);
    readings.get(position).copied()
}

/// Returns the offsets of the largest set of readings that all agree with each other.
fn largest_agreeing_set(readings: &[Reading]) -> Vec<i64> {
    // Intervals that overlap in pairs all contain the start of one of them.
    let containing = |point: i64| -> Vec<i64> {
        let contains = |reading: &&Reading| {
            let (start, end) = reading.interval();
            (start..=end).contains(&point)
        };
        let members = readings.iter().filter(contains);
        members.map(|reading| reading.offset_ms).collect()
    };
    let starts = readings.iter().map(|reading| reading.interval().0);
    let largest = starts.map(containing).max_by_key(Vec::len);
    largest.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Accepted, Off, Undecided};
    use super::*;

    const MINUTE: i64 = 60_000;

    fn reading(offset_ms: i64, error_ms: u64) -> Reading {
        Reading {
            offset_ms,
            error_ms,
        }
    }

    /// Judges the first of these exact readings.
    fn first_of(offsets_ms: &[i64], nodes: usize) -> Verdict {
        let readings = Vec::from_iter(offsets_ms.iter().map(|ms| reading(*ms, 0)));
        judge(readings[0], &readings, nodes)
    }

    #[test]
    fn a_clock_is_off_beyond_two_seconds_from_a_majority() {
        assert_eq!(first_of(&[2_000, 0, 0], 3), Accepted);
        assert_eq!(first_of(&[2_001, 0, 0], 3), Off { ahead_ms: 2_001 });
        assert_eq!(first_of(&[-MINUTE, 0, 0], 3), Off { ahead_ms: -MINUTE });
        assert_eq!(first_of(&[0, MINUTE, 0], 3), Accepted);
        let two_of_five = [MINUTE, MINUTE, -900, 0, 900];
        assert_eq!(first_of(&two_of_five, 5), Off { ahead_ms: MINUTE });
    }

    #[test]
    fn the_error_of_a_reading_adds_to_the_tolerance() {
        let with_error = |error_ms| {
            let own = reading(2_300, 0);
            judge(own, &[own, reading(0, error_ms), reading(0, 0)], 3)
        };
        assert_eq!(with_error(300), Accepted);
        assert_eq!(with_error(299), Off { ahead_ms: 2_300 });
    }

    #[test]
    fn no_clock_is_off_where_no_majority_can_be_against_it() {
        assert_eq!(first_of(&[MINUTE], 1), Accepted);
        assert_eq!(first_of(&[MINUTE], 2), Accepted);
        assert_eq!(first_of(&[MINUTE, 0], 2), Accepted);
        assert_eq!(first_of(&[MINUTE, 0, -MINUTE], 3), Accepted);
        assert_eq!(first_of(&[MINUTE, MINUTE, 0, 0], 4), Accepted);
        // Each of the others agrees with its neighbours, but no three agree with each other.
        assert_eq!(first_of(&[MINUTE, 0, 1_500, 3_000, 4_500], 5), Accepted);
    }

    #[test]
    fn missing_readings_matter_only_if_they_could_complete_a_majority() {
        assert_eq!(first_of(&[0], 3), Undecided);
        assert_eq!(first_of(&[MINUTE, 0], 3), Undecided);
        assert_eq!(first_of(&[0, 0], 3), Accepted);
        assert_eq!(first_of(&[0, 0], 5), Undecided);
        assert_eq!(first_of(&[0, 0, 0], 5), Accepted);
        assert_eq!(first_of(&[MINUTE, 0, 0, 0], 5), Off { ahead_ms: MINUTE });
    }

    #[test]
    fn a_minority_never_moves_the_first_time_ahead() {
        // Each node is absent, behind, right or ahead, in every combination.
        const CLOCKS: [Option<i64>; 4] = [None, Some(-MINUTE), Some(0), Some(MINUTE)];
        for nodes in 1..=7_usize {
            for case in 0..1_usize << (2 * nodes) {
                let clocks = (0..nodes).filter_map(|node| CLOCKS[(case >> (2 * node)) & 3]);
                let readings = Vec::from_iter(clocks.map(|ms| reading(ms, 0)));
                let is_majority = |ms: i64| {
                    let same = readings.iter().filter(|own| own.offset_ms == ms);
                    same.count() > nodes / 2
                };
                let chosen = reached_by_majority(readings.clone(), nodes).map(|own| own.offset_ms);
                if readings.len() > nodes / 2 {
                    assert_eq!(chosen == Some(MINUTE), is_majority(MINUTE), "{readings:?}");
                } else {
                    assert_eq!(chosen, readings.iter().map(|own| own.offset_ms).min());
                }
                if is_majority(0) {
                    assert_eq!(chosen, Some(0), "{readings:?} of {nodes}");
                }
            }
        }
    }

    #[test]
    fn extreme_readings_do_not_overflow() {
        let verdict = first_of(&[i64::MIN, i64::MAX, i64::MAX], 3);
        assert_eq!(verdict, Off { ahead_ms: i64::MIN });
    }
}
