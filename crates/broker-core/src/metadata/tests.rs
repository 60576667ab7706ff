//! The topology told in stories: see `script` for the words.

mod bindings;
mod exchanges;
mod policies;
mod policy_cost;
mod queues;
mod replicas;
mod routing;
mod script;
mod serialization;
mod users;

use script::check;
