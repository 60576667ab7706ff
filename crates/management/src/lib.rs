//! The HTTP API, health checks, Prometheus metrics and web UI of a running broker.
//!
//! Paths, JSON and errors follow RabbitMQ's management plugin. The JSON types are in
//! `management-api`. Metadata changes go through `Broker::apply`, as they do for AMQP clients.
//!
//! [`Management`] is the entry point: the `server` crate creates it with [`ManagementOptions`] and
//! binds an [`HttpServer`] for each listener. `connections` accepts the sockets, `routes` holds the
//! handlers, `access` authenticates the caller and `render` converts the broker's state to JSON. In
//! a cluster, `peers` collects what only other nodes know. `statistics` samples the counters from
//! which rates and history are computed, `diagnosis` finds what is wrong now, and `prometheus`
//! serves the metrics.

mod access;
mod audit_file;
mod blocking;
mod body;
mod cluster_traffic;
mod compression;
mod connections;
mod cross_origin;
mod delayed_counts;
mod delegations;
mod diagnosis;
mod dry_run;
mod error;
mod findings;
mod group_queues;
mod guarded_body;
mod history_ranges;
mod in_flight;
mod internal_client;
mod json;
mod links;
mod list;
mod memory_breakdown;
mod memory_budget;
mod memory_tree;
mod methods;
mod name_filter;
mod node_version;
mod operation_spec;
mod operator_access;
mod options;
mod path_params;
mod paths;
mod peer_handler;
mod peers;
mod phash2;
mod process;
mod prometheus;
mod reload;
mod render;
mod request_audit;
mod request_body;
mod routes;
mod runtime_version;
mod sampler;
mod server;
mod startup;
mod state;
mod statistics;
mod time;
mod write_timeout;

pub use audit_file::{AuditFile, AuditFileOptions};
pub use options::{
    ConfigurationFinding, CorsOptions, ListenerInfo, ManagementOptions, SingleSignOn,
};
pub use reload::{ReloadHandle, ReloadRequests, reload_channel};
pub use server::{HttpServer, Management};
