//! Reports a disk that is full or soon will be. Other programs can fill it too, so the advice
//! depends on the share that messages take.

use broker::admin::Forecast;
use management_api::text::{bytes, duration_ms};

use super::{Check, node_checks};
use crate::findings::{DiskFigures, NodeCondition};

/// An alarm that is expected within this time is reported.
const SOON_S: u64 = 3_600;
/// A forecast from a shorter period would extrapolate a single burst.
const WATCHED_MIN_S: u64 = 240;
/// Emptying the queues is not advised if it frees less than this.
const MESSAGE_BYTES_MIN: u64 = 64 << 20;

pub(super) fn run(check: &mut Check<'_>) {
    let api = check.api;
    let broker = api.broker();
    let alarms = broker.alarms();
    let needed_bytes = alarms
        .disk_free_limit
        .saturating_add(alarms.disk_reserve + alarms.disk_pending_copies);
    let is_near = (needed_bytes..needed_bytes.saturating_mul(2)).contains(&alarms.disk_free);
    let full_in_s = broker.disk_forecast().and_then(full_soon_in_s);
    if !alarms.disk && !is_near && full_in_s.is_none() {
        return;
    }
    let usage = broker.usage();
    let figures = DiskFigures {
        free_bytes: alarms.disk_free,
        needed_bytes,
        copy_bytes: alarms.disk_pending_copies,
        lacks_inodes: alarms.disk_lacks_inodes,
        file_bytes: broker.disk_file_bytes(),
        message_bytes: usage.store.used_bytes + usage.temp.used_bytes,
        full_in_s: full_in_s.filter(|_| !alarms.disk),
    };
    let condition = if alarms.disk {
        NodeCondition::DiskAlarm(figures)
    } else {
        NodeCondition::DiskFilling(figures)
    };
    node_checks::add(check, api.node(), condition);
}

fn full_soon_in_s(forecast: Forecast) -> Option<u64> {
    let seconds = forecast.full_in_s?;
    (seconds <= SOON_S && forecast.watched_s >= WATCHED_MIN_S).then_some(seconds)
}

pub(super) fn cause(disk: &DiskFigures) -> String {
    if disk.lacks_inodes {
        let free = bytes(disk.free_bytes);
        return format!("the file system has no inodes left, although {free} are free");
    }
    let mut cause = format!(
        "{} free, {} needed; the broker's files take {}, with {} of messages",
        bytes(disk.free_bytes),
        bytes(disk.needed_bytes),
        bytes(disk.file_bytes),
        bytes(disk.message_bytes)
    );
    if disk.copy_bytes > 0 {
        let copies = bytes(disk.copy_bytes);
        cause.push_str(&format!(
            "; {copies} of what is needed is for messages that have yet to be written to each of their queues"
        ));
    }
    if let Some(seconds) = disk.full_in_s {
        let left = duration_ms(seconds * 1_000);
        cause.push_str(&format!("; at this rate publishers are blocked in {left}"));
    }
    cause
}

pub(super) fn next_step(disk: &DiskFigures) -> &'static str {
    let missing_bytes = disk.needed_bytes.saturating_sub(disk.free_bytes);
    if disk.lacks_inodes {
        "delete unused files on the data directory's file system (`df -i` counts them), or enlarge it"
    } else if disk.message_bytes < missing_bytes.max(MESSAGE_BYTES_MIN) {
        "free space outside the data directory, enlarge the disk, or check disk.free_limit; \
         emptying the queues would free too little"
    } else {
        "consume or purge the largest queues, lower the retention of streams, or enlarge the disk"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_growth_that_fills_the_disk_within_an_hour_is_reported() {
        let soon = |full_in_s, watched_s| {
            full_soon_in_s(Forecast {
                growth_bytes_per_s: 1,
                full_in_s,
                watched_s,
            })
        };
        assert_eq!(soon(Some(3_600), 299), Some(3_600));
        assert_eq!(soon(Some(3_601), 299), None);
        assert_eq!(soon(Some(60), 10), None);
        assert_eq!(soon(None, 299), None);
    }

    #[test]
    fn a_purge_is_suggested_only_if_it_would_help() {
        let suggests_purge = |needed_mib: u64, message_mib: u64| {
            let disk = DiskFigures {
                free_bytes: 90 << 20,
                needed_bytes: needed_mib << 20,
                copy_bytes: 0,
                lacks_inodes: false,
                file_bytes: 1 << 30,
                message_bytes: message_mib << 20,
                full_in_s: None,
            };
            next_step(&disk).contains("purge")
        };
        assert!(suggests_purge(112, 500));
        assert!(!suggests_purge(112, 4));
        assert!(!suggests_purge(4_096, 500));
    }
}
