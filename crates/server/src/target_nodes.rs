//! Passes the contents of `cluster.target_nodes_file` to the broker, which resizes the cluster.
//!
//! The file is not reloaded with the others, because a reload can wait for a majority, and this list
//! explains why there is none.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::time::Duration;

use broker::Broker;
use broker_core::target_nodes::{InvalidTarget, TARGET_BYTES_MAX, TargetNodes};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Polls the file, if there is one, until the future is dropped.
pub(crate) async fn watch(path: Option<&Path>, broker: &Broker) -> ! {
    let Some(path) = path else {
        std::future::pending::<!>().await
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
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| {
            file.take(TARGET_BYTES_MAX as u64 + 1)
                .read_to_end(&mut bytes)
        })
        .map_err(|error| error.to_string())?;
    // Decoding shortens the text, so the parser would accept the start of a longer file.
    if bytes.len() > TARGET_BYTES_MAX {
        return Err(InvalidTarget::TooLong.to_string());
    }
    settings::decode_text(bytes)?
        .parse::<TargetNodes>()
        .map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_is_accepted_and_counts_towards_the_limit() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let nodes_in = |bytes: &[u8]| {
            std::fs::write(file.path(), bytes).unwrap();
            read(file.path()).map(String::from)
        };
        let text = "\u{feff}1@a:1\r\n";
        let utf16 = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
        assert_eq!(nodes_in(text.as_bytes()).unwrap(), "1@a:1");
        assert_eq!(nodes_in(&utf16).unwrap(), "1@a:1");
        let long = format!("{text}{},2@b:1", " ".repeat(TARGET_BYTES_MAX));
        let refusal = InvalidTarget::TooLong.to_string();
        assert_eq!(nodes_in(long.as_bytes()), Err(refusal));
    }
}
