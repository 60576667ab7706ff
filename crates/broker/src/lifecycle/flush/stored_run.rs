//! Finds the middle of a backlog, which is already on disk, so that a page-out need not pass over it
//! under the queue's lock.

use std::ops::Range;

/// Returns a range of ids without messages in memory, or an empty one. It looks at the head of the
/// queue, and then at growing parts from `last_id` backwards, until it has seen all `resident` ones.
///
/// `from` lists the messages from an id on, and whether each is in memory. The first message after
/// the range is on disk. In a replicated queue all older ones then are too, whatever `resident` says.
pub(super) fn stored_run<I: Iterator<Item = (u64, bool)>>(
    from: impl Fn(u64) -> I,
    last_id: u64,
    resident: u64,
) -> Range<u64> {
    let (mut seen, mut start) = (0, 0);
    for (id, _) in from(0).take_while(|(_, is_resident)| *is_resident) {
        (seen, start) = (seen + 1, id + 1);
    }
    let (mut end, mut width) = (last_id + 1, 1_u64);
    while end > start {
        let first = end.saturating_sub(width).max(start);
        let mut part = from(first).take_while(|(id, _)| *id < end).peekable();
        let begins_on_disk = part.peek().is_some_and(|(_, is_resident)| !is_resident);
        seen += part.filter(|(_, is_resident)| *is_resident).count() as u64;
        (end, width) = (first, width.saturating_mul(2));
        if begins_on_disk && seen >= resident {
            break;
        }
    }
    start..end
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn the_run_has_no_message_in_memory() {
        for bits in 0..1_u64 << 12 {
            let all = || (0..12).map(|nth| (nth * nth, (bits >> nth) & 1 == 1));
            let from = |first: u64| all().filter(move |(id, _)| *id >= first);
            let run = stored_run(from, 121, bits.count_ones().into());
            assert!(run.start <= run.end);
            assert!(!all().any(|(id, is_resident)| is_resident && run.contains(&id)));
        }
    }

    #[test]
    fn the_middle_of_a_backlog_is_not_visited_and_a_low_count_hides_none_of_its_end() {
        for resident in [110, 0] {
            let visited = &Cell::new(0);
            let from = |first: u64| {
                (first..1_000_000).map(move |id| {
                    visited.set(visited.get() + 1);
                    (id, !(10..999_900).contains(&id))
                })
            };
            let run = stored_run(from, 999_999, resident);
            assert!(
                run.start == 10 && (999_000..999_900).contains(&run.end),
                "{run:?}"
            );
            assert!(visited.get() < 300);
        }
    }
}
