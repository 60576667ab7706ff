//! The directives with which a run starts and stops its connections.

/// A directive to all producers or to all consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// Setup is complete; do not start yet.
    Wait,
    Go {
        /// When the directive was given, in monotonic nanoseconds. Rate limits count from it.
        since_ns: u64,
    },
    /// Stop publishing, or settle what was received, and then close the channel.
    Stop,
}

/// The current directives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Orders {
    pub(crate) publish: Order,
    pub(crate) consume: Order,
    /// Drop the socket immediately, without settling or closing anything.
    pub(crate) abandon: bool,
}

impl Orders {
    pub(crate) const fn wait() -> Self {
        Self {
            publish: Order::Wait,
            consume: Order::Wait,
            abandon: false,
        }
    }
}
