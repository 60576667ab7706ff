//! Tests of what redeclarations, deletions and imports cost.

use amqp::Table;

use super::BINDINGS_VISITED;
use crate::metadata::{
    ConnectionId, Destination, EpochChange, Metadata, MetadataChange, NodeId, QueueDeclaration,
    VhostRecord,
};

fn queue(name: &str, owner: Option<u64>) -> MetadataChange {
    MetadataChange::DeclareQueue(QueueDeclaration {
        vhost: "/".into(),
        queue: name.into(),
        server_named: false,
        durable: owner.is_none(),
        exclusive: owner.is_some(),
        auto_delete: false,
        arguments: Table::new(),
        connection: owner.map(ConnectionId),
        user: None,
        node: NodeId(1),
        groups: 1,
        group: None,
    })
}

fn exchange(auto_delete: bool) -> MetadataChange {
    MetadataChange::DeclareExchange {
        vhost: "/".into(),
        exchange: "x".into(),
        exchange_type: "direct".into(),
        durable: true,
        auto_delete,
        internal: false,
        arguments: Table::new(),
    }
}

fn bind(source: &str, key: &str, connection: u64) -> MetadataChange {
    MetadataChange::Bind {
        vhost: "/".into(),
        source: source.into(),
        destination: Destination::Queue("q".into()),
        key: key.into(),
        arguments: Table::new(),
        connection: Some(ConnectionId(connection)),
    }
}

fn metadata_with(changes: impl IntoIterator<Item = MetadataChange>) -> Metadata {
    let mut metadata = Metadata::with_all_features();
    let vhost = MetadataChange::PutVhost {
        vhost: "/".into(),
        record: VhostRecord::default(),
    };
    for change in [vhost].into_iter().chain(changes) {
        metadata.apply(&change).unwrap();
    }
    metadata
}

#[test]
fn a_redeclaration_has_the_event_that_applying_it_would_have() {
    let mut metadata = metadata_with([]);
    for change in [queue("q", Some(1)), exchange(false), bind("x", "k", 1)] {
        assert_eq!(metadata.redeclaration(&change), None);
        metadata.apply(&change).unwrap();
        let event = metadata.redeclaration(&change).unwrap();
        assert_eq!(metadata.apply(&change).unwrap().events, [event]);
    }
    for refused in [queue("q", Some(2)), exchange(true), bind("x", "k", 2)] {
        assert!(metadata.check(&refused).is_err());
        assert_eq!(metadata.redeclaration(&refused), None);
    }
}

#[test]
fn a_declaration_that_saves_an_unbound_exchange_is_a_change() {
    let mut metadata = metadata_with([queue("q", Some(1)), exchange(true), bind("x", "k", 1)]);
    let step = EpochChange::End {
        node: NodeId(1),
        number: 0,
    };
    metadata
        .apply(&MetadataChange::ChangeEpochs { step })
        .unwrap();
    assert_eq!(metadata.redeclaration(&exchange(true)), None);
    metadata.apply(&exchange(true)).unwrap();
    assert!(metadata.redeclaration(&exchange(true)).is_some());
}

#[test]
fn deleting_an_exchange_visits_each_binding_once() {
    let bindings = (0..1_000).map(|key| bind("x", &key.to_string(), 1));
    let others = [
        queue("q", None),
        exchange(false),
        bind("amq.direct", "k", 1),
    ];
    let mut metadata = metadata_with(others.into_iter().chain(bindings));
    let deletion = MetadataChange::DeleteExchange {
        vhost: "/".into(),
        exchange: "x".into(),
        if_unused: false,
    };
    assert_eq!(metadata.objects_touched(&deletion), 1_000);
    let before = BINDINGS_VISITED.get();
    metadata.apply(&deletion).unwrap();
    assert_eq!(BINDINGS_VISITED.get() - before, 1_001);
    let vhost = metadata.vhost(&"/".into()).unwrap();
    assert_eq!(vhost.bindings_to(&Destination::Queue("q".into())).len(), 1);
}

fn unbind(key: usize) -> MetadataChange {
    MetadataChange::Unbind {
        vhost: "/".into(),
        source: "x".into(),
        destination: Destination::Queue("q".into()),
        key: key.to_string().as_str().into(),
        arguments: Table::new(),
        connection: None,
    }
}

fn bound_keys(metadata: &Metadata) -> Vec<usize> {
    let vhost = metadata.vhost(&"/".into()).unwrap();
    let bindings = vhost.bindings_to(&Destination::Queue("q".into()));
    Vec::from_iter(
        bindings
            .iter()
            .map(|binding| binding.key.parse::<usize>().unwrap()),
    )
}

#[test]
fn unbinding_one_by_one_takes_linear_work_and_keeps_the_order() {
    const COUNT: usize = 1_000;
    let bindings = (0..COUNT).map(|key| bind("x", &key.to_string(), 1));
    let mut metadata = metadata_with(
        [queue("q", None), exchange(false)]
            .into_iter()
            .chain(bindings),
    );
    let mut expected = Vec::from_iter(0..COUNT);
    let before = BINDINGS_VISITED.get();
    // The stride has no factor in common with the count, so every key has its turn.
    for key in (0..COUNT).map(|nth| nth * 37 % COUNT) {
        metadata.apply(&unbind(key)).unwrap();
        expected.retain(|other| *other != key);
        assert_eq!(bound_keys(&metadata), expected);
        if expected.len() == COUNT / 3 {
            metadata = Metadata::restore(metadata.snapshot()).unwrap();
            metadata.apply(&bind("x", "0", 1)).unwrap();
            expected.push(0);
            assert_eq!(bound_keys(&metadata), expected);
            metadata.apply(&unbind(0)).unwrap();
            expected.pop();
        }
    }
    let visited = BINDINGS_VISITED.get() - before;
    assert!((COUNT..=2 * (COUNT + 1)).contains(&visited), "{visited}");
}

#[test]
fn an_import_with_a_refused_part_changes_nothing() {
    let mut metadata = metadata_with([]);
    let before = metadata.snapshot();
    let import = MetadataChange::Import {
        changes: vec![queue("q", None), bind("x", "k", 1)],
        author: None,
    };
    assert!(metadata.apply(&import).is_err());
    assert_eq!(metadata.snapshot(), before);
}
