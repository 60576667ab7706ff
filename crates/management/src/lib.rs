//! The HTTP API, its health checks and the metrics of a running broker.
//!
//! Speaks RabbitMQ's paths, shapes and errors (`management-api` holds the shapes) and puts every
//! change through the broker's one door. Must not know frames, storage or settings files; the
//! shell says what to listen on.

mod access;
mod blocking;
mod body;
mod bottleneck;
mod compression;
mod connections;
mod cross_origin;
mod delayed_counts;
mod error;
mod guarded_body;
mod internal_client;
mod json;
mod list;
mod memory_breakdown;
mod memory_budget;
mod methods;
mod name_filter;
mod operation_spec;
mod operator_access;
mod options;
mod path_params;
mod paths;
mod peer_handler;
mod peers;
mod process;
mod prometheus;
mod reload;
mod render;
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

pub use options::{ConfigurationFinding, CorsOptions, ListenerInfo, ManagementOptions};
pub use reload::{ReloadDoor, ReloadRequests, reload_door};
pub use server::{HttpServer, Management};
