//! The directives with which a run starts and stops its connections.

/// A directive to all producers or to all consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Directive {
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
pub(crate) struct Directives {
    pub(crate) publish: Directive,
    pub(crate) consume: Directive,
    /// Drop the socket immediately, without settling or closing anything.
    pub(crate) abandon: bool,
}

impl Directives {
    pub(crate) const fn wait() -> Self {
        Self {
            publish: Directive::Wait,
            consume: Directive::Wait,
            abandon: false,
        }
    }
}
