//! The section `compatibility`.

use serde::{Deserialize, Serialize};

/// `compatibility`: defaults that follow another broker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Compatibility {
    /// Whether the keys in which an application can notice a difference default to the behaviour of
    /// RabbitMQ 4.3.
    pub rabbitmq: bool,
}
