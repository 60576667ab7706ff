//! Deletes a target of an exchange while a route through that exchange is resolved.

use std::thread;

use amqp::{Table, Value};
use broker_core::MetadataChange;
use broker_core::metadata::{
    Destination, MetadataEvent, QueueDeclaration, QueueDeleteReason, initial_changes,
};

use crate::engine::Engine;

/// The exchange in `/` that the routes begin at.
pub(crate) const EXCHANGE: &str = "all";
/// The targets that come before the deleted one. Resolving them takes longer than a deletion.
const STEADY_TARGETS: u64 = 2_000;
const DELETIONS: usize = 100;

/// Applies a change as if it had been committed.
fn apply(engine: &Engine, change: &MetadataChange) {
    let json = serde_json::to_vec(change).expect("a change can be encoded");
    let entry = [&(json.len() as u32).to_le_bytes()[..], &json[..]].concat();
    let register = |events: &[MetadataEvent]| engine.register_new_queues(events);
    engine
        .metadata
        .apply_entry_with(1, &entry, register, |_, outcome, _| {
            engine.on_events(&outcome.expect("the change is valid").events);
        });
}

fn declare_fanout(engine: &Engine, name: &str, arguments: Table) {
    let change = MetadataChange::DeclareExchange {
        vhost: "/".into(),
        exchange: name.into(),
        exchange_type: "fanout".into(),
        durable: false,
        auto_delete: false,
        internal: false,
        arguments,
    };
    apply(engine, &change);
}

fn bind(engine: &Engine, source: &str, destination: Destination) {
    let change = MetadataChange::Bind {
        vhost: "/".into(),
        source: source.into(),
        destination,
        key: "".into(),
        arguments: Table::default(),
        connection: None,
    };
    apply(engine, &change);
}

/// Declares a transient queue and binds it. Returns the change that deletes it.
fn add_target(engine: &Engine, exchange: &str, name: &str) -> MetadataChange {
    let declaration = QueueDeclaration {
        vhost: "/".into(),
        queue: name.into(),
        server_named: false,
        durable: false,
        exclusive: false,
        auto_delete: false,
        arguments: Table::default(),
        connection: None,
        user: None,
        node: engine.node_id(),
        groups: 1,
        group: None,
    };
    apply(engine, &MetadataChange::DeclareQueue(declaration));
    bind(engine, exchange, Destination::Queue(name.into()));
    let metadata = engine.metadata.read();
    let vhost = metadata.vhost(&"/".into()).expect("it was created");
    MetadataChange::RemoveQueue {
        queue: vhost.queue(name).expect("it was declared").id,
        why: QueueDeleteReason::Deleted,
    }
}

/// Asserts that each route from [`EXCHANGE`] has either the target that is being deleted, or the queue
/// that an alternate exchange puts in its place. `count_targets` resolves one such route.
pub(crate) fn assert_routes_are_whole(count_targets: impl Fn(&Engine) -> u64) {
    let dir = tempfile::tempdir().expect("a directory");
    let shared = super::engine(dir.path());
    let engine: &Engine = &shared;
    for change in initial_changes(&"/".into(), &"guest".into(), "".into(), "".into()) {
        apply(engine, &change);
    }
    let alternate = [("alternate-exchange", Value::from("spare"))];
    declare_fanout(engine, EXCHANGE, Table::default());
    declare_fanout(engine, "spare", Table::default());
    declare_fanout(engine, "last", alternate.into_iter().collect());
    for number in 0..STEADY_TARGETS {
        add_target(engine, EXCHANGE, &format!("steady.{number}"));
    }
    add_target(engine, "spare", "substitute");
    bind(engine, EXCHANGE, Destination::Exchange("last".into()));

    for _ in 0..DELETIONS {
        let deletion = add_target(engine, "last", "deleted");
        thread::scope(|scope| {
            let deleting = scope.spawn(|| apply(engine, &deletion));
            loop {
                assert_eq!(count_targets(engine), STEADY_TARGETS + 1);
                if deleting.is_finished() {
                    break;
                }
            }
        });
    }
}
