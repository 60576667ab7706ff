//! Tests that span several modules: they change the metadata, then route messages through it or
//! read the resulting settings. Most are written in the command language of `script`.

mod additive_policies;
mod argument_changes;
mod bindings;
mod classic_timeouts;
mod consequences;
mod control_exchanges;
mod conversions;
mod default_queue_expiry;
mod exchanges;
mod features;
mod link_passwords;
mod max_wait;
mod pauses;
mod policies;
mod queue_arguments;
mod queues;
mod replicas;
mod routing;
mod script;
mod streams;
mod users;
mod work_arguments;

use script::check;
