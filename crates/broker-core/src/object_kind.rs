//! The kinds of object that count towards the memory of a vhost.

use serde::{Deserialize, Serialize};

/// A kind of object that is charged to its vhost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectKind {
    /// A queue or a stream, without its messages.
    Queue,
    /// An exchange.
    Exchange,
    /// A binding.
    Binding,
    /// A channel.
    Channel,
    /// A consumer.
    Consumer,
}

impl ObjectKind {
    pub(crate) const ALL: [Self; 5] = [
        Self::Queue,
        Self::Exchange,
        Self::Binding,
        Self::Channel,
        Self::Consumer,
    ];

    /// Returns the noun in the singular.
    pub fn name(self) -> &'static str {
        match self {
            Self::Queue => "queue",
            Self::Exchange => "exchange",
            Self::Binding => "binding",
            Self::Channel => "channel",
            Self::Consumer => "consumer",
        }
    }

    /// Returns whether such objects are in the metadata. The others belong to a connection.
    pub fn is_topology(self) -> bool {
        !matches!(self, Self::Channel | Self::Consumer)
    }
}
