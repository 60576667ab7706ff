//! Tests of incremental policy selection and of the limits on new patterns.

use amqp::Table;
use proptest::prelude::*;

use crate::metadata::{
    ClusterDefaults, FilePolicy, Metadata, MetadataChange, NodeId, QueueDeclaration,
    SLOW_NAMES_MAX, VhostRecord,
};
use crate::names::{QueueName, UserName, VhostName};
use crate::policy::{ApplyTo, PolicyForm, PolicyScope};
use crate::policy_value::PolicyValue;

fn vhost() -> VhostName {
    VhostName::new("/")
}

fn with_queues(names: impl IntoIterator<Item = String>) -> Metadata {
    let mut metadata = Metadata::new(ClusterDefaults::default());
    let put = MetadataChange::PutVhost {
        vhost: vhost(),
        record: VhostRecord::default(),
    };
    metadata.apply(&put).unwrap();
    for name in names {
        let declare = MetadataChange::DeclareQueue(QueueDeclaration {
            vhost: vhost(),
            queue: QueueName::new(name),
            server_named: false,
            durable: true,
            exclusive: false,
            auto_delete: false,
            arguments: Table::new(),
            connection: None,
            user: None,
            node: NodeId(0),
            groups: 1,
            group: None,
        });
        metadata.apply(&declare).unwrap();
    }
    metadata
}

fn max_length(length: i64) -> PolicyValue {
    PolicyValue::Map(vec![("max-length".into(), PolicyValue::Integer(length))])
}

fn set_policy(pattern: &str, apply_to: ApplyTo) -> MetadataChange {
    MetadataChange::SetPolicy {
        vhost: vhost(),
        scope: PolicyScope::User,
        policy: PolicyForm::new("p", pattern, apply_to, 0, max_length(1)),
    }
}

fn any_policy() -> impl Strategy<Value = FilePolicy> {
    let scope = prop::sample::select(vec![PolicyScope::User, PolicyScope::Operator]);
    let pattern = prop::sample::select(vec!["", "a", "^b", "c$", "^(?!a)", "none"]);
    let apply_to = prop::sample::select(vec![ApplyTo::All, ApplyTo::Queues, ApplyTo::Exchanges]);
    (scope, "[p-s]", pattern, apply_to, 0..3_i64, 1..4_i64).prop_map(
        |(scope, name, pattern, apply_to, priority, length)| FilePolicy {
            vhost: vhost(),
            scope,
            policy: PolicyForm::new(&name, pattern, apply_to, priority, max_length(length)),
        },
    )
}

fn any_change() -> impl Strategy<Value = MetadataChange> {
    prop_oneof![
        4 => any_policy().prop_map(|file| MetadataChange::SetPolicy {
            vhost: file.vhost,
            scope: file.scope,
            policy: file.policy,
        }),
        2 => any_policy().prop_map(|file| MetadataChange::DeletePolicy {
            vhost: file.vhost,
            scope: file.scope,
            name: file.policy.name,
        }),
        1 => prop::collection::vec(any_policy(), 0..4).prop_map(|policies| {
            MetadataChange::ReplaceFilePolicies { policies, defaults: Vec::new() }
        }),
        1 => (1..4_i64).prop_map(|length| MetadataChange::SetVhostDefaults {
            vhost: vhost(),
            definition: max_length(length),
        }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// A restored snapshot is the reference, because restoring tries every policy on every object.
    #[test]
    fn incremental_selection_equals_trying_every_policy(
        changes in prop::collection::vec(any_change(), 1..20),
    ) {
        let mut metadata = with_queues(["a", "ab", "bc", "c"].map(String::from));
        for change in &changes {
            // A change to a policy that came from a file is refused.
            let _ = metadata.apply(change);
            let restored = Metadata::try_from(metadata.snapshot()).unwrap();
            for queue in metadata.queues() {
                prop_assert_eq!(Some(queue), restored.queue_by_id(queue.id));
            }
            let expected = restored.vhost(&vhost()).unwrap();
            for exchange in metadata.vhost(&vhost()).unwrap().exchanges() {
                let record = exchange.record();
                prop_assert_eq!(record, expected.exchange(record.name.as_str()).unwrap().record());
            }
        }
    }
}

#[test]
fn a_pattern_that_is_slow_on_many_names_is_refused_unless_it_is_stored() {
    const SLOW: &str = r"^(\w+(?!tmp)_?)+(?<!a)$";
    let names = |count: usize| (0..count).map(|nth| format!("{nth:030}a"));
    let change = set_policy(SLOW, ApplyTo::Queues);
    let few = with_queues(names(SLOW_NAMES_MAX));
    assert!(few.new_patterns(&change).check().is_ok());

    let mut many = with_queues(names(SLOW_NAMES_MAX + 1));
    let refusal = many.new_patterns(&change).check().unwrap_err();
    assert!(
        format!("{refusal:?}").contains("5000 backtracking steps"),
        "{refusal:?}"
    );
    for harmless in [
        set_policy(SLOW, ApplyTo::Exchanges),
        set_policy(r"^(?!amq\.).*", ApplyTo::All),
    ] {
        assert!(many.new_patterns(&harmless).check().is_ok());
    }

    // A logged change is applied without the check.
    many.apply(&change).unwrap();
    assert!(many.new_patterns(&change).is_empty());
}

#[test]
fn a_pattern_that_is_too_large_is_refused_in_policies_and_permissions() {
    let large: String = (0..20)
        .map(|nth| format!(r"(?=\p{{L}}{{20}}{nth})"))
        .collect();
    let permission = MetadataChange::SetPermission {
        user: UserName::new("u"),
        vhost: vhost(),
        configure: "".into(),
        write: "".into(),
        read: large.as_str().into(),
    };
    let metadata = with_queues(Vec::new());
    for change in [permission, set_policy(&large, ApplyTo::All)] {
        let refusal = metadata.new_patterns(&change).check().unwrap_err();
        assert!(
            format!("{refusal:?}").contains("limit of 4 MiB"),
            "{refusal:?}"
        );
    }
}
