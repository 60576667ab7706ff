//! Durability tests: confirmed messages survive kill -9, SIGTERM and sustained load. Each test
//! starts its own broker and observes its sockets, its process and its disk usage.

mod crash;
mod deleted_vhost;
mod delivery_limit;
mod descriptors;
mod failed_write;
mod flood;
mod interrupted;
mod load;
mod migration;
mod oracle;
mod pause_ends;
mod paused;
mod requeue_storm;
mod restart;
mod retries;
mod stop;
mod streams;

use std::env;
use std::str::FromStr;

/// A number from the environment, for longer runs than the usual ones.
fn from_environment<T: FromStr>(name: &str, default: T) -> T {
    let Ok(text) = env::var(name) else {
        return default;
    };
    text.parse()
        .unwrap_or_else(|_| panic!("{name}={text} is not a number"))
}
