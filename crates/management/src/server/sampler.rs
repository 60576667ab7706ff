//! The task that samples statistics at a fixed interval.

use tokio::time::MissedTickBehavior;

use crate::state::WeakApi;
use crate::statistics::{INTERVAL, sample};

/// Takes samples until the API state is dropped.
pub(crate) async fn run(api: WeakApi) {
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Some(api) = api.upgrade() else { return };
        // A pass over many queues takes milliseconds, so it runs on the blocking pool.
        let pass = tokio::task::spawn_blocking(move || {
            sample(api.broker(), &api.options().data_dir, api.statistics())
        });
        if let Err(error) = pass.await {
            tracing::error!(%error, "failed to sample statistics");
        }
    }
}
