//! Reads the messages of the queues that this node leads, or those that it has parked, for one step
//! of a search.
//!
//! The bounds are checked after each message, so a step makes progress however slow the disk is.

use std::time::{Duration, Instant};

use amqp::Properties;
use broker::MessageView;
use broker::admin::{BrowseFrom, MessageStateFilter, ParkedRead};
use broker_core::metadata::QueueId;
use broker_core::settings::QueueKind;
use management_api::FoundMessage;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::describe;
use super::request::{RESULTS_MAX, STEP_TIME};
use crate::cluster::peers::{Query, ScanPosition, ScanRequest, SearchCriteria, queries};
use crate::error::Result;
use crate::routes::messages::filter::header_as_json;
use crate::routes::messages::peek::PEEK_TRUNCATE_DEFAULT;
use crate::routes::messages::{RESPONSE_COPIES, rendered_bytes};
use crate::state::Api;
use crate::state::memory_budget::Reservation;

/// The number of messages that are listed at a time.
const PAGE: usize = 128;
/// A scan ends once the messages that it has found are this large.
const FOUND_BYTES_MAX: usize = 1 << 20;
/// The memory that is reserved for one page of a stream.
const STREAM_PAGE_BYTES: usize = 16 << 20;

impl Query for queries::Scan {
    type Reply = Vec<Scanned>;
    // The node may have to wait for memory, or load a queue after its start.
    const TIMEOUT: Option<Duration> = Some(Duration::from_secs(20));
}

/// The result for one queue. Field and variant names are part of the format between nodes.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Scanned {
    pub(super) found: Vec<FoundMessage>,
    pub(super) examined: u64,
    pub(super) has_unreadable: bool,
    pub(super) has_waiting_commit: bool,
    pub(super) end: ScanEnd,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) enum ScanEnd {
    #[default]
    Complete,
    Unfinished(ScanPosition),
    /// The queue has more messages than the search may read.
    Depth,
    NotLeader,
}

/// Returns this node's reply to [`queries::Scan`]. Call it on the blocking pool.
pub(crate) fn scan_locally(api: &Api, request: &ScanRequest) -> Result<Vec<Scanned>> {
    let mut scanner = Scanner {
        api,
        request,
        memory: api.memory().reservation(),
        started: Instant::now(),
        found: 0,
        found_bytes: 0,
    };
    let mut results = Vec::new();
    for &queue in &request.queues {
        results.push(scanner.scan(queue)?);
        if scanner.is_spent() {
            break;
        }
    }
    Ok(results)
}

struct Scanner<'a> {
    api: &'a Api,
    request: &'a ScanRequest,
    memory: Reservation,
    started: Instant,
    found: usize,
    found_bytes: usize,
}

impl Scanner<'_> {
    fn scan(&mut self, queue: QueueId) -> Result<Scanned> {
        let (broker, mut scanned) = (self.api.broker(), Scanned::default());
        if self.request.is_parked {
            scanned.end = self.scan_parked(queue, &mut scanned)?;
            return Ok(scanned);
        }
        let kind = broker
            .metadata()
            .queue_by_id(queue)
            .map(|record| record.kind);
        let end = if !broker.leads_queue(queue) {
            ScanEnd::NotLeader
        } else if kind == Some(QueueKind::Stream) {
            self.scan_stream(queue, &mut scanned)?
        } else {
            self.scan_queue(queue, &mut scanned)?
        };
        // A former leader may lack messages, and does not know their states.
        scanned.end = if broker.leads_queue(queue) {
            end
        } else {
            ScanEnd::NotLeader
        };
        Ok(scanned)
    }

    /// Reads a queue from its oldest message on.
    fn scan_queue(&mut self, queue: QueueId, scanned: &mut Scanned) -> Result<ScanEnd> {
        let (api, mut position) = (self.api, self.request.position);
        let broker = api.broker();
        let list = |first: u64, count: usize| {
            broker.list_messages(queue, MessageStateFilter::All, first, 0, count)
        };
        let mut reader = broker.message_reader(queue);
        loop {
            let page = list(position.entry, PAGE);
            if page.is_empty() {
                return Ok(ScanEnd::Complete);
            }
            for listed in page {
                if position.examined >= self.request.depth {
                    return Ok(ScanEnd::Depth);
                }
                self.reserve(listed.bytes as usize)?;
                let message = reader.load(listed);
                match message.with_view(|view| self.examine(&view)) {
                    Some(true) => scanned.found.push(describe::queued(api, queue, &message)),
                    Some(false) => {}
                    // It has either left the queue, or cannot be read.
                    None => {
                        let next = list(message.entry, 1).pop();
                        scanned.has_unreadable |=
                            next.is_some_and(|next| next.entry == message.entry);
                    }
                }
                advance(&mut position, scanned, message.entry);
                if self.is_spent() {
                    return Ok(ScanEnd::Unfinished(position));
                }
            }
        }
    }

    /// Reads the messages that are parked for a queue, from the oldest on.
    fn scan_parked(&mut self, queue: QueueId, scanned: &mut Scanned) -> Result<ScanEnd> {
        let (api, mut position) = (self.api, self.request.position);
        loop {
            let page = api.broker().list_parked(queue, position.entry, PAGE);
            if page.is_empty() {
                return Ok(ScanEnd::Complete);
            }
            for entry in page {
                if position.examined >= self.request.depth {
                    return Ok(ScanEnd::Depth);
                }
                self.reserve(entry.read_bytes as usize)?;
                let read = entry.read(|view| {
                    self.examine(&view)
                        .then(|| describe::parked(api, &entry, &view))
                });
                match read {
                    ParkedRead::Message(found) => scanned.found.extend(found),
                    ParkedRead::Commit => scanned.has_waiting_commit = true,
                    ParkedRead::Unreadable => scanned.has_unreadable = true,
                    ParkedRead::Gone => {}
                }
                advance(&mut position, scanned, entry.ticket);
                if self.is_spent() {
                    return Ok(ScanEnd::Unfinished(position));
                }
            }
        }
    }

    /// Reads the newest messages of a stream, in the order of their offsets.
    fn scan_stream(&mut self, stream: QueueId, scanned: &mut Scanned) -> Result<ScanEnd> {
        let (broker, depth) = (self.api.broker(), self.request.depth);
        let mut position = self.request.position;
        while position.examined < depth {
            let from = match position.examined {
                0 => BrowseFrom::Newest(depth),
                _ => BrowseFrom::Offset(position.entry),
            };
            let count = (depth - position.examined).min(PAGE as u64) as usize;
            self.reserve(STREAM_PAGE_BYTES)?;
            let read = broker.browse_stream(stream, from, count);
            let Ok(page) = tokio::runtime::Handle::current().block_on(read) else {
                scanned.has_unreadable = true;
                break;
            };
            if page.is_empty() {
                break;
            }
            for message in page {
                match message.with_view(|view| self.examine(&view)) {
                    Some(true) => scanned.found.extend(describe::retained(&message)),
                    Some(false) => {}
                    None => scanned.has_unreadable = true,
                }
                advance(&mut position, scanned, message.offset);
                if self.is_spent() {
                    return Ok(ScanEnd::Unfinished(position));
                }
            }
        }
        Ok(match broker.stream_view(stream) {
            Some(view) if view.messages() > depth => ScanEnd::Depth,
            _ => ScanEnd::Complete,
        })
    }

    /// Returns whether the message matches, and then counts it against the bounds.
    fn examine(&mut self, view: &MessageView<'_>) -> bool {
        let is_match = matches(
            &self.request.criteria,
            &Properties::trusted(view.properties),
        );
        if is_match {
            self.found += 1;
            self.found_bytes += rendered_bytes(view, PEEK_TRUNCATE_DEFAULT);
        }
        is_match
    }

    fn reserve(&self, read_bytes: usize) -> Result<()> {
        self.memory
            .resize_blocking(RESPONSE_COPIES * self.found_bytes + read_bytes)
    }

    fn is_spent(&self) -> bool {
        self.found >= RESULTS_MAX
            || self.found_bytes >= FOUND_BYTES_MAX
            || self.started.elapsed() >= STEP_TIME
    }
}

fn advance(position: &mut ScanPosition, scanned: &mut Scanned, examined_entry: u64) {
    position.entry = examined_entry + 1;
    position.examined += 1;
    scanned.examined += 1;
}

/// Unlike the filter of a move, `order=42` matches both the number and the string: an operator who
/// guessed the wrong type would conclude that the message is gone.
fn matches(criteria: &SearchCriteria, properties: &Properties<'_>) -> bool {
    let has_header = |(name, wanted): &(String, String)| {
        header_as_json(properties, name).is_some_and(|value| {
            value.as_str() == Some(wanted.as_str())
                || serde_json::from_str::<Value>(wanted).is_ok_and(|parsed| parsed == value)
        })
    };
    criteria.accepts_ids(properties.message_id(), properties.correlation_id())
        && criteria.headers.iter().all(has_header)
}
