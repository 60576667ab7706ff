//! The parts of a publish that differ in every message (`--vary`).
//!
//! Each part has a fixed width. A publish is therefore still copied from its template, and the
//! parts are then overwritten in place, without encoding or allocating.

use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};

use amqp::{Properties, PropertiesBuilder, TableError};
use clap::ValueEnum;

use crate::random::Random;

/// The W3C Trace Context header.
pub(crate) const TRACE_HEADER: &str = "traceparent";
/// The placeholder for the last word of a routing key that varies.
pub(crate) const KEY_WORD: &str = "0000000000000000";
const ID_DIGITS: usize = 32;
const SPAN_DIGITS: usize = 16;

/// A part of a message that can vary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Vary {
    /// Append a random word to the routing key.
    Key,
    /// Set a random message id.
    MessageId,
    /// Set a random correlation id.
    CorrelationId,
    /// Set a timestamp that advances by a second per message.
    Timestamp,
    /// Set a traceparent header with random ids.
    Trace,
}

/// The positions of the parts that vary.
#[derive(Clone, Debug)]
pub(crate) struct VaryingParts {
    key: bool,
    /// The runs of hexadecimal digits in the property block.
    digits: Vec<Range<usize>>,
    /// The timestamp in the property block.
    timestamp: Option<Range<usize>>,
}

impl VaryingParts {
    /// Adds placeholders to a property block. Returns the new block and their positions.
    pub(crate) fn add_to(block: &[u8], parts: &[Vary]) -> Result<(Vec<u8>, Self), TableError> {
        // Comparing two encodings finds the placeholders, whatever else the block contains.
        let zeros = with_placeholders(block, parts, "0", 0)?;
        let other_digits = with_placeholders(block, parts, "1", 0)?;
        let other_timestamp = with_placeholders(block, parts, "0", u64::MAX)?;
        let positions = Self {
            key: parts.contains(&Vary::Key),
            digits: differences(&zeros, &other_digits),
            timestamp: differences(&zeros, &other_timestamp).pop(),
        };
        Ok((zeros, positions))
    }
}

fn with_placeholders(
    block: &[u8],
    parts: &[Vary],
    digit: &str,
    timestamp: u64,
) -> Result<Vec<u8>, TableError> {
    let id = digit.repeat(ID_DIGITS);
    let trace = format!("00-{id}-{}-01", digit.repeat(SPAN_DIGITS));
    let mut builder = PropertiesBuilder::from(Properties::trusted(block));
    for part in parts {
        builder = match part {
            Vary::Key => builder,
            Vary::MessageId => builder.message_id(&id),
            Vary::CorrelationId => builder.correlation_id(&id),
            Vary::Timestamp => builder.timestamp(timestamp),
            Vary::Trace => builder.header(TRACE_HEADER, trace.as_str())?,
        };
    }
    Ok(builder.build())
}

/// Returns the ranges in which two blocks of the same length differ.
fn differences(left: &[u8], right: &[u8]) -> Vec<Range<usize>> {
    let mut ranges: Vec<Range<usize>> = Vec::new();
    for (at, (left, right)) in left.iter().zip(right).enumerate() {
        if left == right {
            continue;
        }
        match ranges.last_mut() {
            Some(last) if last.end == at => last.end += 1,
            _ => ranges.push(at..at + 1),
        }
    }
    ranges
}

/// Generates the varying parts for one producer.
#[derive(Debug)]
pub(crate) struct Variation {
    parts: VaryingParts,
    random: Random,
    next_timestamp: u64,
}

impl Variation {
    pub(crate) fn new(parts: VaryingParts, random: Random) -> Self {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
        Self {
            parts,
            random,
            next_timestamp: since_epoch.map_or(0, |elapsed| elapsed.as_secs()),
        }
    }

    /// Overwrites the placeholders of an encoded publish, given the offsets at which its routing
    /// key ends and its property block starts.
    pub(crate) fn apply(&mut self, frames: &mut [u8], key_end: usize, properties_at: usize) {
        if self.parts.key {
            self.random
                .fill_hex(&mut frames[key_end - KEY_WORD.len()..key_end]);
        }
        let properties = &mut frames[properties_at..];
        for range in &self.parts.digits {
            self.random.fill_hex(&mut properties[range.clone()]);
        }
        if let Some(range) = &self.parts.timestamp {
            properties[range.clone()].copy_from_slice(&self.next_timestamp.to_be_bytes());
            self.next_timestamp += 1;
        }
    }
}
