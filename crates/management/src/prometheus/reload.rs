//! Metrics of the configuration and policy files: how often they were loaded, and whether they are
//! in effect.

use super::exposition::Exposition;
use super::exposition::MetricType::{Counter, Gauge};
use crate::state::Api;

pub(super) fn write(api: &Api, out: &mut Exposition) {
    let Some(reload_handle) = api.reload_handle() else {
        return;
    };
    let status = reload_handle.status();
    for (what, files) in [
        ("configuration", &status.configuration),
        ("policy_files", &status.policies),
    ] {
        let name = |rest: &str| format!("sluicemq_{what}_{rest}");
        let help = "Number of times the files were loaded successfully.";
        out.add(Counter, &name("loads_total"), help, &[], files.loads);
        let help = "Number of times the files failed to load.";
        out.add(
            Counter,
            &name("load_failures_total"),
            help,
            &[],
            files.failures,
        );
        let help = "1 if the current files are in effect, 0 if they failed to load.";
        out.add(
            Gauge,
            &name("in_force"),
            help,
            &[],
            u64::from(files.is_good()),
        );
    }
    let help = "Changed keys that take effect only after a restart.";
    out.add(
        Gauge,
        "sluicemq_configuration_restart_needed",
        help,
        &[],
        status.restart_needed.len() as u64,
    );
}
