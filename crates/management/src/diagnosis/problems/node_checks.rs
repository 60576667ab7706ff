//! Checks the node itself, its vhosts' disk limits, and its view of the cluster.

use super::Check;
use crate::base::time::{from_wall_ms, to_wall_ms};
use crate::findings::{Condition, Kind, MemoryShortage, NodeCondition, Tracked};
use crate::options::reload::{FileDifferences, first_of};

/// A certificate is reported this long before it expires. Automatic renewal usually begins earlier.
const CERTIFICATE_WARNING_MS: u64 = 14 * 24 * 60 * 60 * 1_000;
/// Waits for the in-flight budget are reported once checks have found some for this long.
const MEMORY_WAIT_MS: u64 = 1_000;

pub(super) fn run(check: &mut Check<'_>) {
    check_alarms(check);
    check_in_flight_memory(check);
    check_disk_limits(check);
    check_files(check);
    check_peers(check);
    check_resize(check);
    check_drained(check);
    check_auth_backends(check);
    check_certificates(check);
    check_reload(check);
}

/// Adds a finding that began when a check first observed it.
pub(super) fn add(check: &mut Check<'_>, node: &str, condition: NodeCondition) {
    let condition = Condition::Node(node.to_owned(), condition);
    let tracked = Tracked::Node(node.to_owned(), condition.kind());
    let since_ms = check.onsets.observe(tracked, check.now_ms);
    check.add(condition, since_ms);
}

fn check_alarms(check: &mut Check<'_>) {
    let api = check.api;
    let alarms = api.broker().alarms();
    if alarms.memory {
        let figures = alarms.memory_limit.map(|limit| (alarms.memory_used, limit));
        let shortage = if alarms.is_container_full {
            MemoryShortage::Container
        } else {
            MemoryShortage::Watermark(figures)
        };
        add(check, api.node(), NodeCondition::MemoryAlarm(shortage));
    }
}

fn check_in_flight_memory(check: &mut Check<'_>) {
    let api = check.api;
    let accounts = api.broker().in_flight_budget().accounts();
    if !accounts.iter().any(|account| account.is_waiting) {
        return;
    }
    let tracked = Tracked::Node(api.node().to_owned(), Kind::InFlightMemory);
    let since_ms = check.onsets.observe(tracked, check.now_ms);
    if check.elapsed_ms(since_ms) >= MEMORY_WAIT_MS {
        let condition = NodeCondition::InFlightMemory(accounts);
        check.add(Condition::Node(api.node().to_owned(), condition), since_ms);
    }
}

fn check_disk_limits(check: &mut Check<'_>) {
    let api = check.api;
    let broker = api.broker();
    // Measuring takes another pass over the queues, so it is skipped if no limit can be reached.
    let has_vhost_limit = broker.metadata().disk_limits().next().is_some();
    if !has_vhost_limit && broker.disk_limit_alarms().is_empty() {
        return;
    }
    let usage = broker.usage();
    if usage.store.is_reached {
        add(check, api.node(), NodeCondition::StoreLimit(usage.store));
    }
    if usage.temp.is_reached {
        add(check, api.node(), NodeCondition::TempLimit(usage.temp));
    }
    for (vhost, used) in usage.vhosts {
        if used.disk.is_reached {
            let tracked = Tracked::VhostDiskLimit(vhost.clone());
            let since_ms = check.onsets.observe(tracked, check.now_ms);
            check.add(Condition::VhostDiskLimit(vhost, used.disk), since_ms);
        }
    }
}

fn check_files(check: &mut Check<'_>) {
    let api = check.api;
    let files = api.broker().scrub_status().damaged_files;
    if let Some(first) = files.first() {
        add(
            check,
            api.node(),
            NodeCondition::FilesDamaged(first.clone(), files.len()),
        );
    }
    if let Some((group, bytes)) = api.broker().declined_snapshot() {
        add(
            check,
            api.node(),
            NodeCondition::SnapshotDeclined(group.0, bytes),
        );
    }
}

fn check_peers(check: &mut Check<'_>) {
    let api = check.api;
    let size = api.broker().cluster_nodes().len().max(1);
    let target = api.options().target_cluster_size;
    if size < target {
        let condition = NodeCondition::ClusterTooSmall(size, target);
        add(check, api.node(), condition);
    }
    for node in api.broker().cluster_nodes() {
        if !node.is_up {
            add(check, &node.name, NodeCondition::Unreachable);
        }
    }
}

fn check_resize(check: &mut Check<'_>) {
    let api = check.api;
    if let Some(obstacle) = api.broker().resize_status().obstacle {
        add(check, api.node(), NodeCondition::ResizeBlocked(obstacle));
    }
}

fn check_drained(check: &mut Check<'_>) {
    let api = check.api;
    if api.broker().is_drained() {
        add(check, api.node(), NodeCondition::Drained);
    }
}

fn check_auth_backends(check: &mut Check<'_>) {
    let api = check.api;
    let failures = api.authenticator().backend_failures();
    if !failures.is_empty() {
        add(
            check,
            api.node(),
            NodeCondition::AuthBackendFailing(failures),
        );
    }
}

fn check_certificates(check: &mut Check<'_>) {
    let api = check.api;
    let Some(expires_at_s) = api.certificate_expires_at_s() else {
        return;
    };
    let expires_at_ms = expires_at_s.saturating_mul(1_000);
    let wall_ms = to_wall_ms(check.now_ms);
    let has_expired = expires_at_ms <= wall_ms;
    let condition = NodeCondition::CertificateExpiring {
        expires_at_ms,
        has_expired,
    };
    if has_expired {
        let condition = Condition::Node(api.node().to_owned(), condition);
        check.add(condition, from_wall_ms(expires_at_ms));
    } else if expires_at_ms - wall_ms < CERTIFICATE_WARNING_MS {
        add(check, api.node(), condition);
    }
}

fn check_reload(check: &mut Check<'_>) {
    let api = check.api;
    let Some(handle) = api.reload_handle() else {
        return;
    };
    let (status, superseded) = (handle.load_status(), handle.superseded());
    if superseded != Default::default() {
        add(
            check,
            api.node(),
            NodeCondition::FilesSuperseded(superseded),
        );
    }
    for differences in handle.differences() {
        let condition = match differences {
            FileDifferences::None => continue,
            FileDifferences::AwaitingConsent { id, losses } => {
                NodeCondition::FilesAwaitConsent(id, first_of(&losses))
            }
            FileDifferences::Drift(found) => NodeCondition::FilesDrift(first_of(&found)),
        };
        add(check, api.node(), condition);
    }
    let mut errors = status.configuration.faults;
    errors.extend(status.certificate_faults);
    errors.extend(status.policies.faults);
    // A reload of the configuration reads the certificates too, and fails with the same error.
    errors.dedup();
    if let Some(first) = errors.first() {
        let condition = NodeCondition::ReloadFailed {
            first_error: first.clone(),
            errors: errors.len(),
        };
        add(check, api.node(), condition);
    }
}
