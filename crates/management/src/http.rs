//! What all routes share of HTTP: connections, middleware, extractors and list responses.
//!
//! [`raw_body`] reads the bytes of a request within the memory budget, and [`json_body`] parses
//! them for handlers. [`response_guard`] keeps a reservation until the response has been written.

mod charged_json;
pub(crate) mod compression;
pub(crate) mod connections;
pub(crate) mod cross_origin;
pub(crate) mod flags;
pub(crate) mod history_ranges;
pub(crate) mod json;
pub(crate) mod json_body;
pub(crate) mod list;
pub(crate) mod methods;
pub(crate) mod name_filter;
pub(crate) mod operation_spec;
pub(crate) mod path_params;
pub(crate) mod paths;
pub(crate) mod raw_body;
pub(crate) mod request_audit;
mod response_guard;
pub(crate) mod stale_absence;
mod write_timeout;
