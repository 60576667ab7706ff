//! Detects ways of using the broker that are allowed but usually a mistake in the application.
//!
//! Each detector receives a client's events with their times, and returns a [`ClientPattern`] while
//! the client shows it. [`ReportLimiter`] decides which of those are reported. The thresholds lie
//! above what a start, a restart or a steady load of a correct application causes.

mod channel_growth;
mod churn;
mod polling;
mod recent_clients;
mod report_limiter;
mod unacked_closes;

use std::fmt;

pub use channel_growth::ChannelGrowth;
pub use churn::ConnectionChurn;
pub use polling::Polling;
pub use report_limiter::ReportLimiter;
pub use unacked_closes::UnackedCloses;

/// What a client was seen doing. Its text completes "the client …" and ends with the next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientPattern {
    /// It keeps calling `basic.get` on empty queues.
    EmptyPolling {
        /// The calls that found no message.
        empty_gets: u64,
        /// The time in which they were made, rounded up.
        seconds: u64,
    },
    /// It replaced many connections at once.
    ConnectionChurn {
        /// The connections that ended and were opened again.
        connections: u64,
        /// The time in which that happened.
        seconds: u64,
    },
    /// One of its connections keeps gaining channels.
    ChannelLeak {
        /// The connection's open channels that have no consumer.
        channels: u64,
    },
    /// It keeps closing a consumer that has unacked deliveries.
    ClosedWithUnacked {
        /// How often in a row it has done so.
        closes: u64,
        /// The deliveries that the latest close requeued.
        messages: u64,
    },
}

impl fmt::Display for ClientPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::EmptyPolling {
                empty_gets,
                seconds,
            } => write!(
                f,
                "polled with basic.get and found no message {empty_gets} times within {seconds} s; \
                 subscribe with basic.consume instead, or poll less often"
            ),
            Self::ConnectionChurn {
                connections,
                seconds,
            } => write!(
                f,
                "closed and reopened {connections} connections within {seconds} s; keep \
                 connections open, and let its pool close idle ones a few at a time"
            ),
            Self::ChannelLeak { channels } => write!(
                f,
                "has {channels} channels without a consumer on one connection and keeps opening \
                 more; close each channel after use, or reuse it"
            ),
            Self::ClosedWithUnacked { closes, messages } => write!(
                f,
                "closed a consumer with unacknowledged messages {closes} times in a row, the last \
                 time with {messages}; check whether it crashes or forgets to acknowledge, and \
                 let it cancel and finish its deliveries before it closes"
            ),
        }
    }
}
