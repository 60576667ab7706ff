//! Decides from an exchange's counters whether it drops enough messages to be reported. A few
//! unroutable messages are ordinary, such as the replies to a client that has gone.

/// An exchange is reported if it drops this many messages within [`WINDOW_MS`].
const DROPPED_MIN: u64 = 100;
const WINDOW_MS: u64 = 5 * 60_000;
/// How long it is reported after it last did so.
const REPORTED_FOR_MS: u64 = 15 * 60_000;

/// The counters of an exchange at one check.
#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    published: u64,
    dropped: u64,
}

/// What the checks remember of one exchange.
#[derive(Debug, Default)]
pub(crate) struct UnroutableHistory {
    previous: Totals,
    was_exempt: bool,
    /// When the current window began, which is at a drop, and the totals before it.
    window: Option<(u64, Totals)>,
    /// When the exchange last dropped enough, and its drops before the problem began.
    reported: Option<(u64, u64)>,
}

impl UnroutableHistory {
    /// Takes the exchange's totals, and returns the messages dropped since the problem began, if
    /// there is one. `percent_min` is the share of drops that is suspect, or `None` if none is.
    pub(crate) fn observe(
        &mut self,
        published: u64,
        dropped: u64,
        percent_min: Option<u64>,
        now_ms: u64,
    ) -> Option<u64> {
        let previous = std::mem::replace(&mut self.previous, Totals { published, dropped });
        // The drops since the previous check may precede the first subscriber.
        let was_exempt = std::mem::replace(&mut self.was_exempt, percent_min.is_none());
        let age_ms = |at_ms: u64| now_ms.saturating_sub(at_ms);
        self.window = self
            .window
            .filter(|(at_ms, _)| !was_exempt && age_ms(*at_ms) < WINDOW_MS);
        self.reported = self
            .reported
            .filter(|(at_ms, _)| age_ms(*at_ms) < REPORTED_FOR_MS);
        if let Some(percent_min) = percent_min
            && !was_exempt
            && dropped > previous.dropped
        {
            let (_, start) = *self.window.get_or_insert((now_ms, previous));
            let (recent, all) = (dropped - start.dropped, published - start.published);
            if recent >= DROPPED_MIN && recent * 100 >= all * percent_min {
                let before = self.reported.map_or(start.dropped, |(_, before)| before);
                self.reported = Some((now_ms, before));
            }
        }
        self.reported.map(|(_, before)| dropped - before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_drops_are_reported_until_they_have_stopped() {
        let mut history = UnroutableHistory::default();
        let mut observe = |dropped: u64, at_ms: u64| {
            history.observe(1_000_000 + dropped, dropped, Some(90), at_ms)
        };
        assert_eq!(observe(0, 0), None);
        assert_eq!(observe(99, 1), None);
        assert_eq!(observe(100, 2), Some(100));
        assert_eq!(observe(101, REPORTED_FOR_MS), Some(101));
        assert_eq!(observe(101, REPORTED_FOR_MS + 2), None);
        assert_eq!(observe(301, 2 * REPORTED_FOR_MS), Some(200));
    }

    #[test]
    fn occasional_drops_and_a_small_share_are_ordinary() {
        let (mut slow, mut busy) = (UnroutableHistory::default(), UnroutableHistory::default());
        for n in 1..10 {
            assert_eq!(slow.observe(99 * n, 99 * n, Some(1), n * WINDOW_MS), None);
            assert_eq!(busy.observe(1_000 * n, 899 * n, Some(90), n), None);
        }
    }

    #[test]
    fn drops_before_the_first_subscriber_are_ordinary() {
        let mut history = UnroutableHistory::default();
        assert_eq!(history.observe(500, 500, None, 0), None);
        assert_eq!(history.observe(900, 900, Some(90), 1), None);
        assert_eq!(history.observe(1_000, 1_000, Some(90), 2), Some(100));
    }
}
