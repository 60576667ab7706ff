//! Counters, incidents and events. The modules above record them, and `admin` reads them.

pub(crate) mod channel;
pub(crate) mod counters;
pub(crate) mod deaths;
pub(crate) mod events;
pub(crate) mod exchange;
pub(crate) mod flow;
pub(crate) mod incidents;
pub(crate) mod sizes;
pub(crate) mod traffic;
