//! The HTTP API, health checks, Prometheus metrics and web UI of a running broker.
//!
//! Paths, JSON and errors follow RabbitMQ's management plugin. The JSON types are in
//! `management-api`. Metadata changes go through `Broker::apply`, as they do for AMQP clients.
//!
//! [`Management`] is the entry point: the `server` crate creates it with [`ManagementOptions`] and
//! binds an [`HttpServer`] for each listener. Each module uses only those below it:
//!
//! | Module | Owns |
//! |---|---|
//! | `server` | The listeners, the background tasks, and the answers to other nodes |
//! | `routes` | The route table and the handlers |
//! | `prometheus` | The metrics and the probes |
//! | `diagnosis` | The checks that find what is wrong now |
//! | `audit_file` | The audit file and its rotation |
//! | `file_changes` | The plan for policy files, with its consequences |
//! | `render` | The conversion of the broker's state to JSON |
//! | `cluster` | Queries for what only other nodes know |
//! | `memory` | Reports of the node's memory |
//! | `access` | Authentication and authorization of the caller |
//! | `http` | Connections, middleware, request bodies and list responses |
//! | `state` | The state that all handlers share |
//! | `findings`, `statistics` | The results of the checks; the samples for rates and history |
//! | `options`, `base`, `error` | The configuration; the clock and the process; error responses |

mod access;
mod audit_file;
mod base;
mod cluster;
mod diagnosis;
mod error;
mod file_changes;
mod findings;
mod http;
mod memory;
mod options;
mod prometheus;
mod render;
mod routes;
mod server;
mod state;
mod statistics;

pub use audit_file::{AuditFile, AuditFileOptions};
pub use file_changes::{FilesError, PlannedFiles, UnchangedFiles, consent_parameter};
pub use options::reload::{
    FileAgreement, FileDifferences, ReloadHandle, ReloadRequests, SupersededFiles, reload_channel,
};
pub use options::{CorsOptions, ListenerInfo, ManagementOptions, REPORTED_PLUGINS, SingleSignOn};
pub use server::{HttpServer, Management};
