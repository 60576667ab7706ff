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
    "Clocks",
    "SessionStatus",
    "ExtendedQueueStats",
    "TimeAtPrefetch",
    "QueueBalances",
    "Evidence",
    "StreamReports",
    "Replica",
    "ReplicaResponse",
];

/// These only carry another kind.
const ENVELOPES: &[&str] = &["Message", "SessionMessage", "Call", "TimedCall", "Reply"];

/// An operation with more messages than this, such as a failover, is aimed at once for each kind.
const MESSAGES_MAX: usize = 12;

/// Each step of these operations is an entry in a log, so they are aimed at each [`LOG_ENTRY`].
const STEPWISE: &[&str] = &["convert", "convert-on-follower"];
const LOG_ENTRY: &str = "Append";

#[derive(Default)]
pub(crate) struct Enumeration {
    /// The kinds of all messages so far.
    kinds: BTreeSet<String>,
    /// The number of messages that a quick enumeration has aimed at.
    sampled: usize,
}

impl Enumeration {
    /// Returns the names of the runs of an operation that has sent these messages. With `is_quick`,
    /// the faults take turns, so that each message gets one.
    pub(crate) fn runs_of(
        &mut self,
        operation: &str,
        sent: &[String],
        is_quick: bool,
    ) -> Vec<String> {
        let mut runs = Vec::new();
        for message in [START]
            .into_iter()
            .chain(self.targets(operation, sent, is_quick))
        {
            let mut faults = AimedFault::value_variants();
            if is_quick {
                self.sampled += 1;
                faults = &faults[self.sampled % faults.len()..][..1];
            }
            runs.extend(
                faults
                    .iter()
                    .map(|fault| format!("{operation}/{message}/{fault}")),
            );
        }
        runs
    }

    fn targets<'a>(&mut self, operation: &str, sent: &'a [String], is_quick: bool) -> Vec<&'a str> {
        let kind_of = |message: &'a str| message.split('.').next().unwrap_or_default();
        let is_replication = |kind: &str| kind.starts_with("Append");
        let kinds = sent.iter().map(|message| kind_of(message));
        let is_long = kinds
            .filter(|kind| !PERIODIC.contains(kind) && !is_replication(kind))
            .count()
            > MESSAGES_MAX;
        let mut own_kinds = BTreeSet::new();
        let targets = sent.iter().map(String::as_str).filter(|message| {
            let kind = kind_of(message);
            let (is_new, is_first) = (self.kinds.insert(kind.to_owned()), own_kinds.insert(kind));
            let is_frequent = is_long || is_replication(kind);
            if kind == LOG_ENTRY && STEPWISE.contains(&operation) {
                true
            } else if PERIODIC.contains(&kind) || is_quick && is_frequent {
                is_new
            } else {
                is_first || !(is_quick || is_frequent)
            }
        });
        targets.collect()
    }

    /// Returns the kinds of messages of the protocol that no operation has sent.
    pub(crate) fn missing_kinds(&self) -> Vec<String> {
        let all = InspectedFrame::kinds()
            .chain(broker::peer_message_kinds().into_iter().map(str::to_owned));
        all.filter(|kind| !self.kinds.contains(kind) && !ENVELOPES.contains(&kind.as_str()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::operations;

    #[test]
    fn a_stepwise_operation_is_aimed_at_each_log_entry() {
        let sent = ["Append.1-2", "Heartbeat.1-2", "Append.1-2.2"].map(str::to_owned);
        let is_aimed_at_second = |operation: &str| {
            let runs = Enumeration::default().runs_of(operation, &sent, false);
            runs.contains(&format!("{operation}/Append.1-2.2/lost"))
        };
        assert!(!is_aimed_at_second("publish"));
        for name in STEPWISE {
            assert!(operations::all().iter().any(|known| known.name == *name));
            assert!(is_aimed_at_second(name));
        }
    }
}
