//! The versions that are reported in place of those of RabbitMQ's Erlang runtime.

/// Kept for tools that read versions of RabbitMQ's runtime: this broker has none.
// rabbitmq: clients look for "[jit" and parse the first number
pub(crate) const RUNTIME_VERSION: &str = "27.0";
pub(crate) const RUNTIME_FULL_VERSION: &str = "Rust [source] [64-bit] [jit]";
pub(crate) const CRYPTO_LIB_VERSION: &str = "AWS-LC";
