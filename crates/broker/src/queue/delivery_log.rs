//! Decides whether a message may be delivered yet.

mod late_deliveries;
mod lost_deliveries;
pub(super) mod records;
mod requeue_streak;
pub(super) mod watermark;
