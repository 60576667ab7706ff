//! Pins the bytes of the messages. JSON names the variants and fields that postcard only counts, so
//! a change of their order changes the bytes of a sample.

use broker_core::flow::DiskLimit;
use broker_core::queue::{Pause, RemovalReason};
use broker_core::refusal::Tenant;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::*;
use crate::replication::inspect::variant_names;

#[test]
fn every_sample_keeps_its_bytes() {
    let mut mismatches = Vec::new();
    for (json, bytes) in samples::all() {
        let message: Wire = match serde_json::from_str(json) {
            Ok(message) => message,
            Err(error) => {
                mismatches.push(format!("{json} is not a message: {error}"));
                continue;
            }
        };
        let encoded = encode(&message).unwrap();
        if encoded != bytes {
            let hex = String::from_iter(encoded.iter().map(|byte| format!("{byte:02x}")));
            mismatches.push(format!("{json} is encoded as {hex}"));
        }
        let decoded = format!("{:?}", decode(&bytes));
        if decoded != format!("{:?}", Some(message)) {
            mismatches.push(format!("{json} is decoded as {decoded}"));
        }
    }
    assert!(mismatches.is_empty(), "\n{}", mismatches.join("\n"));
}

/// Returns the variants of `T` that no sample has at this JSON pointer.
fn without_sample<T: DeserializeOwned>(pointer: &str) -> Vec<String> {
    let mut missing = variant_names::<T>();
    assert!(!missing.is_empty());
    for (json, _) in samples::all() {
        let sample: Value = serde_json::from_str(json).unwrap();
        if let Some(value) = sample.pointer(pointer) {
            missing.retain(|&name| value.as_str() != Some(name) && value.get(name).is_none());
        }
    }
    Vec::from_iter(missing.iter().map(|name| format!("{pointer}/{name}")))
}

#[test]
fn every_variant_has_a_sample() {
    let missing = [
        without_sample::<Wire>(""),
        without_sample::<Call>("/Call/call"),
        without_sample::<BackupStep>("/Call/call/Backup/step"),
        without_sample::<StreamCall>("/Call/call/Stream"),
        without_sample::<ReplicaCall>("/Call/call/Replica/1"),
        without_sample::<ReplicaResponse>("/Response/response/Replica"),
        without_sample::<CallResponse>("/Response/response"),
        without_sample::<WireError>("/Response/response/Error"),
        without_sample::<BackupReply>("/Response/response/Backup/Ok"),
        without_sample::<StreamResponse>("/Response/response/Stream"),
        without_sample::<WireSettlement>("/Settle/how"),
        without_sample::<WireCause>("/Settle/how/Requeue"),
        without_sample::<ReturnCause>("/Settle/how/Requeue/Excused"),
        without_sample::<Tenant>("/TenantUsage/0/0"),
        without_sample::<DiskLimit>("/DiskHolds/alarms/0"),
    ]
    .concat();
    assert!(missing.is_empty(), "samples.txt lacks {missing:#?}");
}

#[test]
fn an_excused_requeue_keeps_its_cause_unless_the_previous_release_gets_it() {
    let requeue = ReturnCause::Reject.excused_if(true);
    assert_eq!(WireCause::of(requeue, || false).cause(), requeue);
    assert_eq!(WireCause::of(requeue, || true), WireCause::Broker);
}

#[test]
fn pause_and_removal_reasons_keep_their_numbers() {
    let pauses = [
        Pause::WINDOW,
        Pause::CHANNEL_FLOW,
        Pause::MEMORY,
        Pause::TENANT,
        Pause::LINK,
    ];
    assert_eq!(pauses.map(|pause| pause.bits()), [1, 2, 4, 8, 16]);
    let names = RemovalReason::ALL.map(|reason| format!("{reason:?}"));
    assert_eq!(
        names.join(" "),
        "Acked AutoAcked Discarded Expired MaxLength DeliveryLimit Refused Purged QueueDeleted \
         Retention DeadLettered DefaultDeadLetterQueue DeadLetterUnroutable DeadLetterCycle \
         DeadLetterRefused DeadLetterDropped Unreadable HoldTimeout PublisherGone \
         DroppedWhileBlocked Duplicate Replaced DiscardedByOperator QueueUnreachable"
    );
    for (position, reason) in RemovalReason::ALL.into_iter().enumerate() {
        assert_eq!(reason as usize, position);
    }
}

#[test]
fn a_truncated_message_or_another_version_is_rejected() {
    for (json, mut bytes) in samples::all() {
        for len in 0..bytes.len() {
            assert!(decode(&bytes[..len]).is_none(), "{len} bytes of {json}");
        }
        bytes[0] = VERSION + 1;
        assert!(decode(&bytes).is_none(), "{json}");
    }
}
