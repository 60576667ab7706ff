//! Saves the messages that a correction removes.
//!
//! A checkpoint lists all ids below its floor as removed, including those that its member has lost.
//! So a majority with records of a removal does not prove that this member's copy is not the last.

use std::borrow::Cow;
use std::io::{self, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use broker_core::metadata::QueueId;
use serde::Serialize;

use crate::base::data_dir::DataDir;
use crate::format::batch::Blob;
use crate::queue::Queue;
use crate::queue::context::QueueContext;

/// A file ends with the read that reaches this size.
const FILE_BYTES: usize = 16 << 20;
/// At most as many as `Queue::read_copies` looks at.
const IDS_PER_READ: usize = 1_024;

#[derive(Serialize)]
struct SalvagedMessage<'a> {
    entry: u64,
    exchange: &'a str,
    routing_key: Cow<'a, str>,
    /// The exact key, if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    routing_key_base64: Option<String>,
    properties: String,
    body: String,
}

/// Writes a message as one line of JSON. `check-data --salvage` has the same format.
pub(crate) fn write_message(out: &mut impl Write, id: u64, blob: &Blob<'_>) -> io::Result<()> {
    let key = blob.routing_key.bytes();
    let line = SalvagedMessage {
        entry: id,
        exchange: blob.exchange,
        routing_key: String::from_utf8_lossy(&key),
        routing_key_base64: str::from_utf8(&key).is_err().then(|| STANDARD.encode(&key)),
        properties: STANDARD.encode(blob.properties),
        body: STANDARD.encode(blob.body),
    };
    serde_json::to_writer(&mut *out, &line)?;
    out.write_all(b"\n")
}

/// Writes the live and readable ones of these messages to new files, durably. The ids must be in
/// order. Blocks.
pub(super) fn save(context: &QueueContext, queue: &Queue, ids: &[u64]) -> io::Result<()> {
    let mut lines = Vec::new();
    for mut rest in ids.chunks(IDS_PER_READ) {
        loop {
            let copies = queue.read_copies(context, rest);
            let Some((last, _)) = copies.last() else {
                break;
            };
            rest = &rest[rest.partition_point(|id| id <= last)..];
            for (id, bytes) in &copies {
                if let Some(blob) = Blob::parse(bytes) {
                    write_message(&mut lines, *id, &blob)?;
                }
            }
            if lines.len() >= FILE_BYTES {
                write_file(context, queue, &std::mem::take(&mut lines))?;
            }
        }
    }
    if lines.is_empty() {
        return Ok(());
    }
    write_file(context, queue, &lines)
}

/// Returns the name of a further file for the messages of a queue.
pub(crate) fn new_file_name(dir: &DataDir, queue: QueueId) -> String {
    let mut names = (1_u64..).map(|number| format!("removed-{}-{number}.jsonl", queue.0));
    names
        .find(|name| !dir.contains(name))
        .expect("the numbers do not end")
}

fn write_file(context: &QueueContext, queue: &Queue, lines: &[u8]) -> io::Result<()> {
    let storage = &context.storage;
    if storage.free_bytes().unwrap_or(0) <= lines.len() as u64 + storage.reserve_bytes() {
        return Err(io::ErrorKind::StorageFull.into());
    }
    let dir = &context.data_dir;
    let name = new_file_name(dir, queue.id);
    dir.write(&name, lines)?;
    tracing::warn!(
        vhost = %queue.vhost, queue = %queue.name, file = %dir.join(&name).display(),
        "saved messages that a majority of the members has removed; if they were never consumed, \
         publish them again. Then delete the file"
    );
    Ok(())
}
