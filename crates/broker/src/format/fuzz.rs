//! Fuzz harness for batches and queue checkpoints. Each input is read as both.

use amqp::{Properties, PropertiesBuilder};
use broker_core::Timestamp;
use broker_core::dead_letter::DeathReason;
use broker_core::queue::EntryId;

use super::batch::{self, BatchCommand, BatchCommands, Blob, BlobSpan, EntryMeta, NewMessage};
use super::checkpoint::{CheckpointState, QueueCheckpoint};
use super::delivery_state::{DeliveryState, RequeueState};
use super::ids::first_id_after;
use super::routing_key::RoutingKey;

/// Runs one input. Returns whether it is a valid batch or a valid checkpoint.
///
/// # Panics
/// Two readers of the same bytes disagree, or a value changes when it is written again.
pub fn run(input: &[u8]) -> bool {
    let is_batch = read_batch(input);
    read_checkpoint(input) || is_batch
}

/// Returns whether the whole batch is valid.
pub(crate) fn read_batch(batch: &[u8]) -> bool {
    let Ok(commands) = BatchCommands::of(batch) else {
        return false;
    };
    let mut blobs = Vec::new();
    let mut is_valid = true;
    for command in commands {
        match command {
            Ok(BatchCommand::Publish {
                blob_at, blob_len, ..
            }) => {
                blobs.push((blob_at, blob_len));
                is_valid &= read_blob(batch, blob_at, blob_len);
            }
            Ok(BatchCommand::Watermark { up_to_index, .. }) => {
                assert!(first_id_after(up_to_index) >= up_to_index);
            }
            Ok(BatchCommand::Intent { intent, .. }) => drop(intent.decode()),
            Ok(
                BatchCommand::Remove { .. }
                | BatchCommand::Returned { .. }
                | BatchCommand::Keys { .. }
                | BatchCommand::Stream { .. },
            ) => {}
            Err(_) => is_valid = false,
        }
    }
    assert_eq!(blobs_by_fast_path(batch), blobs);
    is_valid
}

/// Reads the blobs with the leader's fast path for similar publishes, which must number them as the
/// followers do.
fn blobs_by_fast_path(batch: &[u8]) -> Vec<(u32, u32)> {
    let mut commands = BatchCommands::of(batch).expect("the caller has checked the version");
    let mut blobs = Vec::new();
    while let Some(Ok(command)) = commands.next() {
        if let BatchCommand::Publish {
            blob_at, blob_len, ..
        } = command
        {
            blobs.push((blob_at, blob_len));
            blobs.extend(std::iter::from_fn(|| commands.next_similar_publish()));
        }
    }
    blobs
}

fn read_blob(batch: &[u8], at: u32, len: u32) -> bool {
    let place = BlobSpan::of(batch, at, len);
    let bytes = &batch[at as usize..][..len as usize];
    let Some(blob) = Blob::parse(bytes) else {
        return false;
    };
    assert_eq!(place.map(|place| place.lengths), Some(blob.lengths()));
    let mut again = Vec::new();
    batch::put_blob(&mut again, &blob.as_new_message());
    // The first byte may have had unknown flags.
    assert_eq!(again[1..], bytes[1..]);
    true
}

fn read_checkpoint(bytes: &[u8]) -> bool {
    let Some(checkpoint) = QueueCheckpoint::read(bytes) else {
        return false;
    };
    let floor = checkpoint.floor;
    let ends = checkpoint
        .removed
        .iter()
        .flat_map(|(first, last)| [first, last]);
    let near = ends
        .chain([floor])
        .flat_map(|id| [id.wrapping_sub(1), id, id.wrapping_add(1)]);
    let probes = Vec::from_iter(near.map(|id| (id, checkpoint.is_removed(id))));
    let mut checkpoint_state = CheckpointState::from_checkpoint(checkpoint);
    // Joining must keep every live entry alive.
    let live = Vec::from_iter(
        probes
            .iter()
            .filter(|(_, is_dead)| !is_dead)
            .map(|(id, _)| *id),
    );
    checkpoint_state.merge_ranges(|from| live.iter().copied().filter(|id| *id >= from).min());
    let mut written = Vec::new();
    checkpoint_state.write(floor, &mut written);
    let again = QueueCheckpoint::read(&written).expect("a written checkpoint can be read");
    for (id, is_dead) in probes {
        assert_eq!(again.is_removed(id), is_dead, "entry {id}");
    }
    true
}

fn sample_state(requeue_state: RequeueState) -> DeliveryState {
    DeliveryState {
        delivery_count: 1,
        acquired_count: 2,
        requeue_state,
    }
}

/// Returns a batch with every kind of command.
pub(crate) fn valid_batch() -> Vec<u8> {
    let properties = PropertiesBuilder::from(Properties::empty())
        .header("x-death", 1_i32)
        .expect("a small table")
        .build();
    let message = NewMessage {
        exchange: "orders",
        routing_key: RoutingKey::new(b"eu.new"),
        properties: &properties,
        body: b"body",
        dead_lettered: true,
        ..NewMessage::EMPTY
    };
    let meta = EntryMeta {
        persistent: true,
        priority: Some(3),
        expires_at: Some(Timestamp(9)),
        ..EntryMeta::default()
    };
    let mut batch = vec![batch::BATCH_VERSION];
    let first = batch::put_publish(&mut batch, &meta, [1_u64, 2].into_iter(), &message);
    first.append_similar(&mut batch, None, b"another body");
    batch::put_remove(&mut batch, 1, &[3, 4]);
    for requeue_state in [
        RequeueState::Ready,
        RequeueState::Unacked,
        RequeueState::Delayed(Timestamp(5)),
        RequeueState::DeadLetterPending(DeathReason::Expired),
    ] {
        batch::put_returned(&mut batch, 1, 5, &sample_state(requeue_state));
    }
    batch::put_watermark(&mut batch, 1, 64);
    batch
}

/// Returns valid inputs: a batch, a checkpoint, and a batch with rules.
pub fn seeds() -> Vec<Vec<u8>> {
    let mut checkpoint_state = CheckpointState::default();
    for id in [3, 4, 9, 20] {
        checkpoint_state.record_removal(EntryId(id), true);
    }
    checkpoint_state.record_return(
        EntryId(7),
        sample_state(RequeueState::Delayed(Timestamp(5))),
    );
    let mut checkpoint = Vec::new();
    checkpoint_state.write(2, &mut checkpoint);
    let rules = broker_core::queue::ArrivalRules {
        ttl: Some(broker_core::Millis(7)),
        key_source: 1,
    };
    let mut with_rules = valid_batch();
    batch::put_rules(&mut with_rules, &[(1, rules)].into());
    vec![valid_batch(), checkpoint, with_rules]
}
