//! Lists the aimed runs, from the messages that each operation has caused in its run without a fault.

use std::collections::BTreeSet;

use clap::ValueEnum;
use cluster::InspectedFrame;

use crate::plan::aimed::{AimedFault, START};

/// Nodes send these all the time, so each is aimed at in only one operation.
const PERIODIC: &[&str] = &[
    "Heartbeat",
    "HeartbeatReply",
    "LeaseRequest",
    "LeaseGrant",
    "LatencyProbe",
    "LatencyReport",
    "ExtendedQueueStats",
    "TimeAtPrefetch",
    "QueueBalances",
    "StreamReports",
];

/// The kinds of messages that no operation causes.
const NOT_AIMED_AT: &[&str] = &[
    // These only carry another kind.
    "Message", "Call", "Reply",
];

/// Of the messages of one kind between two nodes, so many are aimed at. Later ones repeat them.
const REPEATS_MAX: u32 = 3;

#[derive(Default)]
pub(crate) struct Enumeration {
    /// The kinds of all messages so far.
    kinds: BTreeSet<String>,
}

impl Enumeration {
    /// Returns the names of the runs of an operation that has sent these messages. With `is_quick`,
    /// only the first message of each kind is aimed at, and Raft's replication is left out.
    pub(crate) fn runs_of(
        &mut self,
        operation: &str,
        sent: &[String],
        is_quick: bool,
    ) -> Vec<String> {
        let mut own_kinds = BTreeSet::new();
        let messages = sent.iter().map(String::as_str).filter(|message| {
            let mut parts = message.split('.');
            let kind = parts.next().unwrap_or_default();
            let repeat = parts
                .nth(1)
                .and_then(|count| count.parse().ok())
                .unwrap_or(1);
            let (is_new, is_first) = (self.kinds.insert(kind.to_owned()), own_kinds.insert(kind));
            if PERIODIC.contains(&kind) || is_quick && kind.starts_with("Append") {
                is_new
            } else {
                is_first || !is_quick && repeat <= REPEATS_MAX
            }
        });
        let with_each_fault = |message| {
            let faults = AimedFault::value_variants().iter();
            faults.map(move |fault| format!("{operation}/{message}/{fault}"))
        };
        [START]
            .into_iter()
            .chain(messages)
            .flat_map(with_each_fault)
            .collect()
    }

    /// Returns the kinds of messages of the protocol that no operation has sent.
    pub(crate) fn missing_kinds(&self) -> Vec<String> {
        let all = InspectedFrame::kinds()
            .chain(broker::peer_message_kinds().into_iter().map(str::to_owned));
        all.filter(|kind| !self.kinds.contains(kind) && !NOT_AIMED_AT.contains(&kind.as_str()))
            .collect()
    }
}
