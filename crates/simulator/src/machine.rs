//! The simulated state machine, which keeps every entry in a list.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use cluster::{Abandoned, CommittedEntry, SnapshotMachine, StateMachine};
use parking_lot::Mutex;

use crate::disk::Incarnation;
use crate::oracle::{Oracle, proposal_id};

/// A proposal's number.
pub(crate) type ProposalId = u64;

pub(crate) struct ListMachine {
    entries: Mutex<Vec<(u64, Bytes)>>,
    /// The proposals that were on the disk when this incarnation started.
    preexisting: BTreeSet<ProposalId>,
    incarnation: Incarnation,
    oracle: Arc<Oracle>,
}

impl ListMachine {
    /// Restores the state machine from its node's disk.
    pub(crate) fn new(life: Incarnation, oracle: Arc<Oracle>) -> Self {
        let entries = life
            .durable()
            .map_or_else(Vec::new, |platter| platter.checkpoint.clone());
        let before = life.durable().map_or_else(BTreeSet::new, |platter| {
            let records = platter.records.iter();
            records
                .filter(|record| record.stream.0 >> 30 == 0)
                .filter_map(|record| proposal_id(&record.payload))
                .collect()
        });
        Self {
            entries: Mutex::new(entries),
            preexisting: before,
            incarnation: life,
            oracle,
        }
    }

    pub(crate) fn entries(&self) -> Vec<(u64, Bytes)> {
        self.entries.lock().clone()
    }
}

impl StateMachine for ListMachine {
    type Context = ProposalId;

    fn apply(&self, entry: CommittedEntry, tickets: Vec<ProposalId>) -> Bytes {
        self.oracle.applied(entry.index, &entry.payload);
        let is_old = proposal_id(&entry.payload).is_some_and(|own| self.preexisting.contains(&own));
        if entry.leading && is_old {
            self.oracle.led_with_old_entry(entry.index);
        }
        let mut entries = self.entries.lock();
        // A snapshot may contain entries beyond the index in its metadata.
        if entries.last().is_none_or(|(last, _)| *last < entry.index) {
            entries.push((entry.index, entry.payload));
        }
        drop(entries);
        for ticket in tickets {
            self.oracle.confirmed(ticket);
        }
        Bytes::new()
    }

    fn abandon(&self, _payload: Bytes, _tickets: Vec<ProposalId>, _why: Abandoned) {}

    fn committed_remotely(&self, _payload: Bytes, tickets: Vec<ProposalId>, _answer: Bytes) {
        for ticket in tickets {
            self.oracle.confirmed(ticket);
        }
    }
}

impl SnapshotMachine for ListMachine {
    type Error = io::Error;

    fn snapshot(&self, chunk: &mut dyn FnMut(Bytes) -> bool) -> io::Result<u64> {
        let entries = self.entries.lock().clone();
        for some in entries.chunks(3) {
            let mut bytes = BytesMut::new();
            for (index, payload) in some {
                bytes.put_u64(*index);
                bytes.put_u32(payload.len() as u32);
                bytes.put_slice(payload);
            }
            if !chunk(bytes.freeze()) {
                break;
            }
        }
        Ok(entries.last().map_or(0, |(index, _)| *index))
    }

    fn install(
        &self,
        _index: u64,
        chunks: &mut dyn Iterator<Item = io::Result<Bytes>>,
    ) -> io::Result<()> {
        let mut installed = Vec::new();
        for chunk in chunks {
            let mut chunk = chunk?;
            while chunk.has_remaining() {
                let (index, len) = (chunk.get_u64(), chunk.get_u32());
                installed.push((index, chunk.split_to(len as usize)));
            }
        }
        // A snapshot is durable before the log records its installation.
        if let Some(mut platter) = self.incarnation.durable() {
            platter.install_machine(installed.clone());
        }
        *self.entries.lock() = installed;
        Ok(())
    }
}
