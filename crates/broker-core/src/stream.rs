//! The rules of streams.
//!
//! A stream is an append-only log. Each message has an *offset*: the first has the *initial
//! offset*, by default 0, and each later one the next number. Consuming removes nothing, and every
//! consumer has its own position. Only *retention* removes messages, from the start of the log. A
//! *named offset* is a position that the broker stores for the consumers that ask for it.
//!
//! - [`ConsumeRequest::parse`] validates `basic.consume`, and yields a [`StreamStart`] and a
//!   [`StreamFilter`].
//! - [`StreamCursor`] has a consumer's position and credit, and decides how far its named offset
//!   advances.
//! - [`Retention`] decides which segments are dropped.
//!
//! Declarations and policies are handled with those of the other queue types, in `arguments`,
//! `policy` and `metadata`. This module holds no messages: the engine owns the log.

mod consume;
mod cursor;
mod filter;
mod retention;
mod start;

pub use consume::{ConsumeRequest, OFFSET_NAME_BYTES_MAX, OFFSET_NAMES_MAX};
pub use cursor::{StreamCursor, StreamSettlement};
pub use filter::{FILTER_VALUE_HEADER, FILTER_VALUES_MAX, StreamFilter};
pub use retention::{BlockSummary, Retention, SegmentSummary};
pub use start::{Seek, StreamStart};

/// The header that carries the offset in every delivery, as a signed 64-bit integer. It replaces a
/// header of that name from the publisher.
pub const OFFSET_HEADER: &str = "x-stream-offset";
