//! Checks that this node's disk and links are not much slower than those of the other nodes, that
//! its disk is not saturated, and that its clock agrees with theirs.

use broker::admin::{SlowPart, Slowness};
use management_api::text::duration_ms;

use super::Check;
use crate::findings::NodeCondition;

pub(super) fn run(check: &mut Check<'_>) {
    let api = check.api;
    if let Some(rate) = api.broker().disk_saturation() {
        super::node_checks::add(check, api.node(), NodeCondition::DiskSaturated(rate));
    }
    if let Some(slowness) = api.broker().slowness() {
        super::node_checks::add(check, api.node(), NodeCondition::Slow(slowness));
    }
    if let Some(ahead_ms) = api.broker().clock_ahead_ms() {
        super::node_checks::add(check, api.node(), NodeCondition::ClockDiffers(ahead_ms));
    }
}

pub(super) fn clock_cause(ahead_ms: i64) -> String {
    let direction = if ahead_ms < 0 { "behind" } else { "ahead of" };
    let difference = duration_ms(ahead_ms.unsigned_abs());
    format!("its clock is {difference} {direction} those of most nodes")
}

/// Returns the cause of the problem, with both latencies.
pub(super) fn cause(slowness: &Slowness) -> String {
    let measured = match slowness.part {
        SlowPart::Disk => "its disk syncs",
        SlowPart::Links => "its round trips to other nodes",
    };
    format!(
        "{measured} took {}, and those of most other nodes at most {}",
        duration_ms(slowness.own_ms),
        duration_ms(slowness.others_ms)
    )
}

pub(super) fn next_step(slowness: &Slowness) -> &'static str {
    match slowness.part {
        SlowPart::Disk => {
            "check its disk and what else writes to it; it leads again once that is fast"
        }
        SlowPart::Links => {
            "check its network and its CPU load; it leads again once it replies fast"
        }
    }
}
