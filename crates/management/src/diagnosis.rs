//! Answers "what is wrong?" for the whole cluster. The routes, the metrics, the web UI and
//! `sluicectl` only present its results.
//!
//! | Module | Answers |
//! |---|---|
//! | [`problems`] | What is wrong now. It has the list of checks that every node runs |
//! | [`risks`] | The problems, what will go wrong, and what could not be checked |
//! | [`queue`] | What limits one queue. [`bottleneck`] and [`failures`] have the rules |
//! | [`publisher`] | What blocks or refuses one publisher |
//! | [`alarms`] | Which alarms are raised, for the answers above and for the health checks |
//!
//! The results of the periodic checks are kept in [`crate::findings`], where listings read them.

pub(crate) mod alarms;
mod blocked_workers;
mod bottleneck;
pub(crate) mod declarations;
mod failures;
mod guest_passwords;
mod holding;
pub(crate) mod incidents;
pub(crate) mod problems;
pub(crate) mod publisher;
pub(crate) mod queue;
pub(crate) mod risks;
mod saturation;
mod stream;
mod work_queue;
