//! Takes a backup now and then, and keeps the latest complete one.

use std::sync::Arc;
use std::time::Duration;

use broker::{BackupError, BackupStepError, Broker};

use super::{Workload, around};
use crate::environment::scheduler::now;
use crate::history::{self, Check, Event};

const INTERVAL: Duration = Duration::from_millis(1_500);
/// How long after a recovery a node may still keep a failed backup, and refuse the next one.
const RELEASE_TIME: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Archive {
    /// It must have every message that was confirmed before this time.
    pub(crate) requested_at: Duration,
    pub(crate) bytes: Vec<u8>,
}

pub(super) async fn take(broker: &Broker, workload: &Workload) {
    match read(broker, workload).await {
        Ok(archive) => {
            history::note("a backup is complete".to_owned());
            let archive = Some(Arc::new(archive));
            workload.state.with(|state| state.backup = archive);
        }
        Err(BackupError::Failed {
            node,
            why: BackupStepError::AlreadyRunning,
        }) if healthy_for() > RELEASE_TIME => {
            history::violation(Check::Liveness, format!("{node} keeps a failed backup"));
        }
        Err(error) => history::note(format!("a backup has failed: {error}")),
    }
    workload
        .sleep(around(INTERVAL.max(5 * workload.publish_interval())))
        .await;
}

fn healthy_for() -> Duration {
    let recovered_at = history::read(|records| {
        let newest_first = records.iter().rev();
        let mut since_fault =
            newest_first.take_while(|own| !matches!(own.event, Event::FaultBegan { .. }));
        Some(since_fault.find(|own| own.event == Event::Recovered)?.at)
    });
    recovered_at.map_or(Duration::ZERO, |at| now() - at)
}

async fn read(broker: &Broker, workload: &Workload) -> Result<Archive, BackupError> {
    let (requested_at, skips_unreachable) = (now(), rand::random());
    let mut backup = broker.begin_backup(skips_unreachable, None).await?;
    let mut bytes = Vec::new();
    while let Some(chunk) = backup.next_chunk().await? {
        bytes.extend_from_slice(&chunk);
        workload
            .state
            .with(|state| state.backup_progress = (requested_at, bytes.len()));
    }
    Ok(Archive {
        requested_at,
        bytes,
    })
}
