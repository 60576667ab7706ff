//! Which work queue arguments cause a refusal, under the rules of release 0.3.0 and after them.

use amqp::{Table, Value};

use super::queue_arguments::{declaration, with_vhost};
use crate::metadata::{Feature, Metadata, MetadataChange, QueueRecord};
use crate::policy::work_argument_names;
use crate::unknown_arguments::{UnknownArgument, of_queue, of_redeclaration};

const DEDUPLICATION: &str = "x-message-deduplication";
const QPID_GROUP: &str = "qpid.group_header_key";

fn release_0_3_0() -> Metadata {
    let (mut metadata, feature) = (with_vhost(), Feature::MessageAccounting);
    metadata
        .apply(&MetadataChange::EnableFeature { feature })
        .unwrap();
    metadata
}

/// Checks that the declaration is refused before the upgrade. Returns its queue after the upgrade.
fn accepted_after_upgrade(mut metadata: Metadata, kind: &str, arguments: &Table) -> QueueRecord {
    let change = declaration(kind, arguments.clone());
    assert!(metadata.apply(&change).is_err(), "{change:?}");
    for upgrade in metadata.due_upgrades() {
        metadata.apply(&upgrade).unwrap();
    }
    QueueRecord::clone(metadata.apply(&change).unwrap().declared_queue().unwrap())
}

fn names(arguments: Vec<UnknownArgument>) -> Vec<String> {
    Vec::from_iter(arguments.into_iter().map(|argument| argument.name))
}

#[test]
fn an_invalid_value_of_an_own_argument_is_refused_by_name() {
    let mut metadata = release_0_3_0();
    for upgrade in metadata.due_upgrades() {
        metadata.apply(&upgrade).unwrap();
    }
    for name in work_argument_names().filter(|name| ![DEDUPLICATION, QPID_GROUP].contains(name)) {
        let change = declaration("quorum", Table::from_iter([(name, Value::Void)]));
        let refusal = metadata.apply(&change).unwrap_err().to_string();
        assert!(refusal.contains(name), "{refusal}");
    }
}

#[test]
fn an_invalid_value_of_another_brokers_argument_enables_nothing_and_is_reported() {
    let odd = [
        (DEDUPLICATION, "true".into()),
        (DEDUPLICATION, Value::I32(1)),
        (QPID_GROUP, Value::Void),
    ];
    for entry in odd {
        for kind in ["classic", "quorum", "stream"] {
            let arguments = Table::from_iter([entry.clone()]);
            let queue = accepted_after_upgrade(release_0_3_0(), kind, &arguments);
            assert_eq!(queue.settings.work, None);
            assert_eq!(names(of_queue(&queue)), [entry.0]);
        }
    }
}

#[test]
fn the_settings_that_release_0_3_0_lacks_begin_with_the_upgrade() {
    let keep = [
        (DEDUPLICATION, Value::Bool(true)),
        ("x-deduplication-keep", "update".into()),
    ];
    accepted_after_upgrade(release_0_3_0(), "quorum", &Table::from_iter(keep));

    let limit = [
        ("x-group-max-length", Value::I32(5)),
        ("x-group-header", "a".into()),
    ];
    let change = declaration("quorum", Table::from_iter(limit));
    let mut metadata = release_0_3_0();
    for expected in [None, Some(5)] {
        let queue = QueueRecord::clone(metadata.apply(&change).unwrap().declared_queue().unwrap());
        assert_eq!(
            queue.settings.work.as_ref().unwrap().group_max_length(),
            expected
        );
        for upgrade in metadata.due_upgrades() {
            metadata.apply(&upgrade).unwrap();
        }
    }
}

#[test]
fn of_conflicting_arguments_the_one_without_effect_is_reported() {
    let arguments = Table::from_iter([
        (DEDUPLICATION, Value::Bool(true)),
        ("x-deduplication-keep", "last".into()),
        ("x-deduplication-window", Value::I32(5)),
        ("x-group-header", "a".into()),
        ("x-group-property", "app_id".into()),
        ("qpid.group_header_key", "b".into()),
        ("x-delivery-burst", Value::I32(5)),
    ]);
    let queue = accepted_after_upgrade(release_0_3_0(), "quorum", &arguments);
    assert_eq!(
        names(of_queue(&queue)),
        [
            "x-delivery-burst",
            "x-group-property",
            "x-deduplication-window",
            "qpid.group_header_key"
        ]
    );
}

#[test]
fn a_redeclaration_may_omit_add_or_change_an_argument_and_changes_nothing() {
    let table = |value: Option<bool>| Table::from_iter(value.map(|is_on| (DEDUPLICATION, is_on)));
    for (first, second) in [
        (Some(true), None),
        (None, Some(true)),
        (Some(false), Some(true)),
    ] {
        let mut metadata = release_0_3_0();
        metadata
            .apply(&declaration("classic", table(first)))
            .unwrap();
        let queue = accepted_after_upgrade(metadata, "classic", &table(second));
        assert_eq!(queue.settings.work.is_some(), first == Some(true));
        let reported = names(of_redeclaration(&queue, &table(second)));
        assert_eq!(reported, second.map(|_| DEDUPLICATION).as_slice());
    }
}
