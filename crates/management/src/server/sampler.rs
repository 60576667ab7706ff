//! The task that samples statistics at a fixed interval.

use crate::base::periodic::PassTimer;
use crate::state::WeakApi;
use crate::statistics::{INTERVAL, sample};

/// Takes samples until the API state is dropped.
pub(crate) async fn run(api: WeakApi) {
    let mut timer = PassTimer::new(INTERVAL);
    loop {
        timer.begin_pass().await;
        let Some(api) = api.upgrade() else { return };
        // A pass over many queues takes milliseconds, so it runs on the blocking pool.
        let pass = tokio::task::spawn_blocking(move || {
            sample(api.broker(), &api.options().data_dir, api.statistics())
        });
        if let Err(error) = pass.await {
            tracing::error!(%error, "failed to sample statistics");
        }
        timer.end_pass();
    }
}
