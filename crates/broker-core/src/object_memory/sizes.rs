//! Estimates the memory of objects.
//!
//! The constants are rounded from the growth of a process's resident memory. That of a queue is for
//! a member of a cluster; on a standalone node it takes a third less.

use std::ops::Add;

use amqp::{Table, Value};

use crate::policy_value::PolicyValue;

const QUEUE_BYTES: u64 = 2_048;
const EXCHANGE_BYTES: u64 = 768;
const BINDING_BYTES: u64 = 448;
const CONSUMER_BYTES: u64 = 640;

/// The additional size of a stream's consumer, which has a task, or of a consumer in a cluster, which
/// also has state on its queue's leader and a task while it moves to another.
const CONSUMER_TASK_BYTES: u64 = 2_560;

/// The size of a connection without TLS, with one channel and without buffers.
pub(super) const CONNECTION_BYTES: u64 = 16 << 10;

/// The size of a channel.
pub const CHANNEL_BYTES: u64 = 2_560;

/// The size of a word in a topic exchange. Binding keys share the words that they start with.
pub(crate) const TOPIC_WORD_BYTES: u64 = 240;

/// The size of a value in a table or an array, without its text.
const VALUE_BYTES: u64 = 256;

/// The copies of a name or another text: in the record, the indexes and a checkpoint.
const TEXT_COPIES: u64 = 4;

/// What an object takes for each additive policy that applies to it.
const ADDITIVE_POLICY_BYTES: u64 = 16;

/// What an object of policy files takes while it is planned and created.
pub const PLANNED_OBJECT_BYTES: u64 = 4_600;

/// The most that an ordinary queue, exchange or parameter has in encoded names and values.
const ORDINARY_BYTES: u64 = 1_024;
/// The same for a binding, of which many more fit into a node.
const ORDINARY_BINDING_BYTES: u64 = 256;

/// The encoded size of a value, without its text.
const ENCODED_VALUE_BYTES: u64 = 32;
/// The encoded size of a byte that must be escaped.
const ESCAPE_BYTES: u64 = 6;
/// Tables that are nested far deeper than this are stored in a form in which any byte may be escaped.
const ORDINARY_DEPTH_MAX: usize = 8;

/// The estimated size of objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// Their memory.
    pub bytes: u64,
    /// What their names and arguments take in a checkpoint, an export or a list, beyond those of
    /// ordinary objects. These have a copy for each object, even if the objects share one in memory.
    pub large_bytes: u64,
}

impl Size {
    /// Returns by how much this exceeds another size.
    #[must_use]
    pub fn saturating_sub(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.saturating_sub(other.bytes),
            large_bytes: self.large_bytes.saturating_sub(other.large_bytes),
        }
    }
}

impl Add for Size {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            bytes: self.bytes + other.bytes,
            large_bytes: self.large_bytes + other.large_bytes,
        }
    }
}

/// Memory that is never encoded.
impl From<u64> for Size {
    fn from(bytes: u64) -> Self {
        let large_bytes = 0;
        Self { bytes, large_bytes }
    }
}

/// Returns the size of a queue with this name and these arguments.
pub fn queue(name: &str, arguments: &Table) -> Size {
    contents(&[name], arguments, ORDINARY_BYTES) + QUEUE_BYTES.into()
}

/// Returns what a queue's earlier arguments add to it.
pub(crate) fn earlier_arguments(arguments: &Table) -> Size {
    contents(&[], arguments, ORDINARY_BYTES)
}

pub(crate) fn exchange(name: &str, arguments: &Table) -> Size {
    contents(&[name], arguments, ORDINARY_BYTES) + EXCHANGE_BYTES.into()
}

/// Returns the size of a binding, without its words in a topic exchange.
pub(crate) fn binding(names_and_key: &[&str], arguments: &Table) -> Size {
    contents(names_and_key, arguments, ORDINARY_BINDING_BYTES) + BINDING_BYTES.into()
}

/// Returns what these additive policies add to a queue or an exchange.
pub(crate) fn additive_policies<T>(names: &[T]) -> Size {
    Size::from(names.len() as u64 * ADDITIVE_POLICY_BYTES)
}

/// Returns the [`Size::large_bytes`] of a parameter with this value.
pub fn large_parameter(value: &PolicyValue) -> u64 {
    encoded_parameter(value).saturating_sub(ORDINARY_BYTES)
}

/// Returns the size of a consumer. `needs_task` is true for a stream and in a cluster.
pub fn consumer(tag: &str, arguments: &Table, needs_task: bool) -> u64 {
    let task = if needs_task { CONSUMER_TASK_BYTES } else { 0 };
    CONSUMER_BYTES + task + text(tag.len()) + table(arguments)
}

fn contents(names: &[&str], arguments: &Table, ordinary_bytes: u64) -> Size {
    let mut encoded = encoded_table(arguments);
    if arguments.depth() > ORDINARY_DEPTH_MAX {
        encoded *= ESCAPE_BYTES;
    }
    let mut bytes = table(arguments);
    for name in names {
        bytes += text(name.len());
        encoded += encoded_text(name.as_bytes());
    }
    let large_bytes = encoded.saturating_sub(ordinary_bytes);
    Size { bytes, large_bytes }
}

fn text(len: usize) -> u64 {
    len as u64 * TEXT_COPIES
}

fn table(entries: &Table) -> u64 {
    entries
        .iter()
        .map(|(key, content)| text(key.as_bytes().len()) + value(content))
        .sum()
}

fn value(content: &Value) -> u64 {
    let inner: u64 = match content {
        Value::LongString(bytes) | Value::ByteArray(bytes) => text(bytes.as_bytes().len()),
        Value::Array(values) => values.iter().map(value).sum(),
        Value::Table(entries) => table(entries),
        _ => 0,
    };
    VALUE_BYTES + inner
}

fn encoded_text(bytes: &[u8]) -> u64 {
    let len = bytes.len() as u64;
    if str::from_utf8(bytes).is_err() {
        return len * ESCAPE_BYTES;
    }
    let added = |byte: &u8| match byte {
        b'"' | b'\\' | b'\n' => 1,
        ..b' ' => ESCAPE_BYTES - 1,
        _ => 0,
    };
    len + bytes.iter().map(added).sum::<u64>()
}

fn encoded_table(entries: &Table) -> u64 {
    entries
        .iter()
        .map(|(key, content)| encoded_text(key.as_bytes()) + encoded_value(content))
        .sum()
}

fn encoded_value(content: &Value) -> u64 {
    let inner: u64 = match content {
        Value::LongString(bytes) | Value::ByteArray(bytes) => encoded_text(bytes.as_bytes()),
        Value::Array(values) => values.iter().map(encoded_value).sum(),
        Value::Table(entries) => encoded_table(entries),
        _ => 0,
    };
    ENCODED_VALUE_BYTES + inner
}

fn encoded_parameter(content: &PolicyValue) -> u64 {
    let inner: u64 = match content {
        PolicyValue::Text(text) => encoded_text(text.as_bytes()),
        PolicyValue::List(values) => values.iter().map(encoded_parameter).sum(),
        PolicyValue::Map(entries) => entries
            .iter()
            .map(|(key, content)| encoded_text(key.as_bytes()) + encoded_parameter(content))
            .sum(),
        _ => 0,
    };
    ENCODED_VALUE_BYTES + inner
}
