//! Which deliveries are recorded, on a standalone node whose journal is not started.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use broker_core::flow::FlowPolicy;
use broker_core::metadata::GroupId;
use broker_core::queue::ChannelId;
use broker_core::settings::QueueSettings;
use storage::Storage;

use super::*;
use crate::base::data_dir::DataDir;
use crate::client::flow::{FlowControl, FlowOptions};
use crate::client::trace::Firehose;
use crate::queue::QueueRole;
use crate::queue::delivery_log::tests::{quorum_record, stored_entry};
use crate::queue::{CommittedIntent, Deferred, QueueDriver};

fn context(dir: &Path) -> Arc<QueueContext> {
    let (storage, _) = Storage::open(dir, storage::Options::default()).unwrap();
    let flow = FlowControl::new(FlowOptions::default(), FlowPolicy::default());
    let firehose = Firehose::new(String::new());
    QueueContext::new(storage, DataDir::local(dir), flow, firehose, None, None)
}

fn limited() -> QueueSettings {
    QueueSettings {
        delivery_limit: Some(5),
        ..QueueSettings::default()
    }
}

/// Returns a quorum queue with the stored messages 1 to `count`.
fn queue(context: &QueueContext, settings: QueueSettings, count: u64) -> Arc<Queue> {
    let record = quorum_record(settings);
    let role = QueueRole::of(&record, &context.flow.memory);
    let queue = Queue::new(&record, role, QueueDriver::Logged(GroupId(1)));
    for id in 1..=count {
        let entry = stored_entry(EntryId(id), 32 * id as u32);
        assert!(queue.lock().unwrap().machine.restore(entry));
    }
    queue.with_state(|state| state.take_over(queue.driver));
    Arc::new(queue)
}

/// Returns the messages that a crash would count.
fn recorded(queue: &Queue) -> Vec<u64> {
    queue
        .with_state(|state| {
            let records = state.checkpoint.delivery_states();
            let unacked = records.filter(|(_, record)| is_unacked(record));
            unacked.map(|(id, _)| id.0).collect()
        })
        .unwrap()
}

#[test]
fn deliveries_beyond_the_limit_of_one_check_are_recorded_by_the_next() {
    let dir = tempfile::tempdir().unwrap();
    let context = context(dir.path());
    let most = RECORDS_PER_CHECK_MAX as u64;
    let queue = queue(&context, limited(), most + 2);
    queue.with_state(|state| {
        let ids = Vec::from_iter((1..=most + 2).map(EntryId));
        let machine = &mut state.machine;
        machine.restore_unacked(Timestamp(1_000), ChannelId(1), None, &ids);
    });
    let check = |at| {
        queue
            .with_state(|state| queue.check_unacked(&context, Timestamp(at), state))
            .unwrap()
    };
    assert!(check(2_000));
    assert_eq!(recorded(&queue), Vec::from_iter(1..=most));
    assert!(!check(2_100));
    assert_eq!(recorded(&queue), Vec::from_iter(1..=most + 2));
}

#[test]
fn every_client_waits_until_the_first_intent_is_committed() {
    let dir = tempfile::tempdir().unwrap();
    let context = context(dir.path());
    let queue = queue(&context, QueueSettings::default(), 1);
    let prepare = || queue.prepare_deliveries(&context, 1, &mut Deferred::default());
    assert_eq!([prepare(), prepare()], [Some(GroupId(1)); 2]);
    let committed = CommittedIntent::Exact(0, Default::default());
    queue.on_intent_committed(&context, committed, &mut Deferred::default());
    assert_eq!(prepare(), None);
}

#[test]
fn the_first_deliveries_are_recorded_ahead_unless_the_queue_is_paused() {
    let dir = tempfile::tempdir().unwrap();
    let context = context(dir.path());
    for (paused, expected) in [(false, vec![1, 2]), (true, vec![])] {
        let queue = queue(
            &context,
            QueueSettings {
                paused,
                ..limited()
            },
            3,
        );
        queue.prepare_deliveries(&context, 2, &mut Deferred::default());
        assert_eq!(recorded(&queue), expected);
    }
}

#[test]
fn a_stopping_node_records_nothing_ahead_of_a_delivery_that_it_will_not_make() {
    let dir = tempfile::tempdir().unwrap();
    let context = context(dir.path());
    let queue = queue(&context, limited(), 3);
    queue.prepare_deliveries(&context, 1, &mut Deferred::default());
    context.is_stopping.store(true, Ordering::Release);
    queue.withdraw_intents(&context);
    queue.prepare_deliveries(&context, 1, &mut Deferred::default());
    assert_eq!(recorded(&queue), [0; 0]);
}

#[test]
fn a_leader_that_steps_down_and_its_successor_withdraw_the_records_that_no_channel_holds() {
    let dir = tempfile::tempdir().unwrap();
    let context = context(dir.path());
    let [stepping_down, successor] = [(); 2].map(|()| {
        let queue = queue(&context, limited(), 3);
        queue.prepare_deliveries(&context, 3, &mut Deferred::default());
        queue.with_state(|state| {
            let machine = &mut state.machine;
            machine.restore_unacked(Timestamp(1), ChannelId(1), None, &[EntryId(1)]);
        });
        assert_eq!(recorded(&queue), [1, 2, 3]);
        queue
    });
    stepping_down.step_down(&context, &limited());
    assert_eq!(recorded(&stepping_down), [1]);
    successor.with_state(|state| successor.cancel_recovery(&context, state));
    assert_eq!(recorded(&successor), [1]);
}
