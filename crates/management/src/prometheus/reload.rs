//! Metrics of the configuration and policy files: how often they were loaded, and whether they are
//! in effect.

use management_api::FilesStatus;

use super::exposition::Exposition;
use super::exposition::MetricType::Gauge;
use super::table::{Metric, counter, gauge};
use crate::state::Api;

#[rustfmt::skip]
const FILES: &[Metric<FilesStatus>] = &[
    counter("loads_total", |files| files.loads,
        "Number of times the files were loaded successfully."),
    counter("load_failures_total", |files| files.failures,
        "Number of times the files failed to load."),
    gauge("in_force", |files| u64::from(files.is_good()),
        "1 if the current files are in effect, 0 if they failed to load."),
];

pub(super) fn write(api: &Api, out: &mut Exposition) {
    let Some(reload_handle) = api.reload_handle() else {
        return;
    };
    let status = reload_handle.status();
    out.add_table("sluicemq_configuration_", FILES, &[], &status.configuration);
    out.add_table("sluicemq_policy_files_", FILES, &[], &status.policies);
    let name = "sluicemq_configuration_restart_needed";
    let help = "Changed keys that take effect only after a restart.";
    out.add(Gauge, name, help, &[], status.restart_needed.len());
}
