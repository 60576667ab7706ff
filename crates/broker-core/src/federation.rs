//! The rules of federation that the broker itself applies: which upstreams a policy selects, and
//! how far a message may travel between brokers.
//!
//! The links that connect to the upstreams are in the crate `bridge`.

mod hops;
mod selector;

pub use hops::{BrokerIdentity, HopRule, RECEIVED_FROM};
pub use selector::UpstreamSelector;
pub(crate) use selector::check_definition;
