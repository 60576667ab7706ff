//! Keeps the ages of messages across a restart, for the durable queues that have `max-wait`.
//!
//! The file is not synced. Without it the ages start again, which only postpones a problem.

use std::path::Path;
use std::{fs, io};

use broker::Broker;
use parking_lot::Mutex;

use super::Statistics;
use super::ages::SavedPoints;

const FILE_NAME: &str = "message-ages.json";
/// Beyond this, the queues with the oldest messages are saved.
const QUEUES_MAX: usize = 1_000;

/// Reads the file, unless that has been done.
pub(super) fn load(data_dir: &Path, statistics: &Mutex<Statistics>) {
    if statistics.lock().ages.saved.is_some() {
        return;
    }
    let bytes = fs::read(data_dir.join(FILE_NAME)).unwrap_or_default();
    let saved = serde_json::from_slice(&bytes).unwrap_or_default();
    statistics.lock().ages.restore(saved);
}

/// Replaces the file if its content has changed.
pub(super) fn save(broker: &Broker, data_dir: &Path, statistics: &Mutex<Statistics>) {
    let queues = statistics.lock().ages.queues_to_save();
    let mut records = broker.records_of(queues);
    records.retain(|record| record.durable && record.settings.max_wait_ms.is_some());
    let saved = {
        let mut statistics = statistics.lock();
        let ages = &mut statistics.ages;
        let mut saved: SavedPoints = records
            .iter()
            .filter_map(|record| Some((record.id, ages.points(record.id)?)))
            .collect();
        saved.sort_by_key(|(_, points)| points.first().map(|(_, at_ms)| *at_ms));
        saved.truncate(QUEUES_MAX);
        if ages.saved.as_ref().is_none_or(|before| *before == saved) {
            return;
        }
        ages.saved = Some(saved.clone());
        saved
    };
    if let Err(error) = write(&data_dir.join(FILE_NAME), &saved) {
        tracing::debug!(%error, "failed to save the ages of messages; they start again at a restart");
    }
}

fn write(path: &Path, saved: &SavedPoints) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    fs::write(&temporary, serde_json::to_vec(saved)?)?;
    fs::rename(temporary, path)
}
