//! The versions that are reported in place of those of RabbitMQ's Erlang runtime.

/// Reported as the Erlang version, for tools that read it. This broker has no Erlang runtime.
// rabbitmq: clients look for "[jit" and parse the first number
pub(crate) const RUNTIME_VERSION: &str = "27.0";
pub(crate) const RUNTIME_FULL_VERSION: &str = "Rust [source] [64-bit] [jit]";
pub(crate) const CRYPTO_LIB_VERSION: &str = "AWS-LC";
