//! The HTTP API over a running broker, asked through a socket: one scenario per test.

mod access;
mod balance;
mod binding_keys;
mod clients;
mod compression;
mod counts;
mod dashboards;
mod definitions;
mod diagnostics;
mod disk;
mod events;
mod hardening;
mod history;
mod links;
mod lists;
mod lockout;
mod messages;
mod metrics;
mod moves;
mod object_memory;
mod plan_secrets;
mod pools;
mod previews;
mod problems;
mod risks;
mod route_access;
mod search;
mod selections;
mod streams;
mod support;
#[path = "../test_broker/mod.rs"]
mod test_broker;
mod topology;
mod vhosts;
mod web_ui;
