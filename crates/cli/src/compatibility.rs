//! The release of RabbitMQ that SluiceMQ is compatible with.

/// The RabbitMQ version whose tools are emulated.
pub(crate) const RABBITMQ_VERSION: &str = "4.4.0";
