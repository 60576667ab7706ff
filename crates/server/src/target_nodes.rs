//! Passes the contents of `cluster.target_nodes_file` to the broker, which resizes the cluster.
//!
//! The file is not reloaded with the others, because a reload can wait for a majority, and this list
//! explains why there is none.

use std::convert::Infallible;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::time::Duration;

use broker::Broker;
use broker_core::target_nodes::{TARGET_BYTES_MAX, TargetNodes};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Polls the file, if there is one, until the future is dropped.
pub(crate) async fn watch(path: Option<&Path>, broker: &Broker) -> Infallible {
    let Some(path) = path else {
        return std::future::pending().await;
    };
    let (mut previous, mut stated) = (None, None);
    loop {
        let file = path.to_owned();
        let current = tokio::task::spawn_blocking(move || read(&file)).await.ok();
        // Two readings must agree, because a part of a list can be a valid, shorter list.
        if current == previous
            && current != stated
            && let Some(nodes) = &current
        {
            match nodes {
                Ok(nodes) => tracing::info!(%nodes, "read the target nodes"),
                Err(error) => tracing::error!(%error, "failed to read cluster.target_nodes_file"),
            }
            broker.state_target_nodes(nodes.clone());
            stated.clone_from(&current);
        }
        previous = current;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn read(path: &Path) -> Result<TargetNodes, String> {
    let mut text = String::new();
    File::open(path)
        .and_then(|file| {
            file.take(TARGET_BYTES_MAX as u64 + 1)
                .read_to_string(&mut text)
        })
        .map_err(|error| error.to_string())?;
    text.parse::<TargetNodes>()
        .map_err(|error| error.to_string())
}
