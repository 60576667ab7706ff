//! The HTTP API, its health checks and the metrics of a running broker.
//!
//! Speaks RabbitMQ's paths, shapes and errors (`management-api` holds the shapes) and puts every
//! change through the broker's one door. Must not know frames, storage or settings files; the
//! shell says what to listen on.

mod access;
mod apart;
mod body;
mod compression;
mod connections;
mod cross_origin;
mod delayed_counts;
mod error;
mod held_body;
mod internal_client;
mod json;
mod list;
mod memory_budget;
mod methods;
mod name_filter;
mod neighbours;
mod operator_access;
mod options;
mod paths;
mod process;
mod prometheus;
mod reload;
mod request_body;
mod routes;
mod segments;
mod server;
mod show;
mod starting;
mod state;
mod statistics;
mod time;
mod verdict;
mod write_timeout;

pub use options::{ConfigurationFinding, CorsOptions, ListenerInfo, ManagementOptions};
pub use reload::{ReloadDoor, ReloadRequests, reload_door};
pub use server::{HttpServer, Management};
