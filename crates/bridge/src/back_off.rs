//! How a failure of a link is reported, and how long the link waits before it tries again.

use std::time::Duration;

use broker::Broker;

use crate::error::LinkError;
use crate::events;
use crate::status::{LinkState, StatusCell};

/// The delay after the first failure, and the shortest of all.
pub(crate) const DELAY_MIN: Duration = Duration::from_millis(100);
/// The delay doubles up to this, unless the link's own delay is longer.
const DELAY_MAX: Duration = Duration::from_secs(30);

/// Shows the link as down, logs the error and publishes the event.
pub(crate) fn report_failure(
    broker: &Broker,
    cell: &StatusCell,
    error: &LinkError,
    delay: Option<Duration>,
) {
    cell.set_state(LinkState::Down);
    let mut status = cell.status.lock();
    status.counts.failures += 1;
    status.error = Some(error.to_string());
    let next = match delay {
        Some(delay) => format!("retrying in {delay:?}"),
        None => "it stays down until it is restarted".to_owned(),
    };
    // Logged as an error value, so that the simulator can read its kind.
    let error: &(dyn std::error::Error + 'static) = error;
    tracing::warn!(vhost = %status.id.vhost, link = status.title, error, "link failed; {next}");
    drop(status);
    events::publish_status(broker, cell);
}

/// Returns the delay after this many failures in a row.
// rabbitmq: the first restart is immediate
pub(crate) fn retry_delay(base: Duration, failures: u32) -> Duration {
    let Some(doublings) = failures.checked_sub(2) else {
        return DELAY_MIN;
    };
    let doubled = base.max(DELAY_MIN).saturating_mul(1 << doublings.min(16));
    doubled.min(base.max(DELAY_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_a_limit() {
        let delays = |base: u64| {
            [1, 2, 3, 5, u32::MAX]
                .map(|failures| retry_delay(Duration::from_secs(base), failures).as_millis())
        };
        assert_eq!(delays(5), [100, 5_000, 10_000, 30_000, 30_000]);
        assert_eq!(delays(60), [100, 60_000, 60_000, 60_000, 60_000]);
        assert_eq!(delays(0), [100, 100, 200, 800, 30_000]);
    }
}
