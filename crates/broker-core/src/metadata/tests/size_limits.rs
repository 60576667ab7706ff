//! Tests of the hard limits on the number of objects.

use amqp::Table;

use crate::metadata::{
    BINDINGS_MAX, Destination, FilePolicy, Metadata, MetadataChange, VhostRecord,
};
use crate::names::VhostName;
use crate::policy::{ApplyTo, POLICIES_PER_VHOST_MAX, PolicyForm, PolicyScope};
use crate::policy_value::PolicyValue;
use crate::refusal::{Refusal, Result};

fn with_vhosts(names: &[&str]) -> Metadata {
    let mut metadata = Metadata::default();
    for name in names {
        let put = MetadataChange::PutVhost {
            vhost: VhostName::new(*name),
            record: VhostRecord::default(),
        };
        metadata.apply(&put).unwrap();
    }
    metadata
}

fn is_full<T>(result: Result<T>) -> bool {
    matches!(result, Err(Refusal::TableFull { .. }))
}

fn policy(name: &str) -> PolicyForm {
    let definition = PolicyValue::Map(vec![("max-length".into(), PolicyValue::Integer(1))]);
    PolicyForm::new(name, "", ApplyTo::Queues, 0, definition)
}

/// Returns a change with this many file policies for each vhost.
fn file_policies(counts: &[(&str, usize)]) -> MetadataChange {
    let mut policies = Vec::new();
    for &(vhost, count) in counts {
        policies.extend((0..count).map(|number| FilePolicy {
            vhost: VhostName::new(vhost),
            scope: PolicyScope::User,
            policy: policy(&number.to_string()),
        }));
    }
    MetadataChange::ReplaceFilePolicies {
        policies,
        defaults: Vec::new(),
    }
}

#[test]
fn file_policies_count_against_the_limit_of_their_own_vhost() {
    let mut metadata = with_vhosts(&["a", "b"]);
    let fitting = file_policies(&[("a", POLICIES_PER_VHOST_MAX), ("b", 1)]);
    assert!(
        is_full(metadata.check(&fitting)),
        "as release 0.1.0 decided"
    );
    metadata.apply(&MetadataChange::UpgradeRules).unwrap();
    assert_eq!(metadata.check(&fitting), Ok(()));
    let too_many = file_policies(&[("a", POLICIES_PER_VHOST_MAX + 1)]);
    assert!(is_full(metadata.check(&too_many)));

    let set_over_http = MetadataChange::SetPolicy {
        vhost: VhostName::new("a"),
        scope: PolicyScope::User,
        policy: policy("other"),
    };
    metadata.apply(&set_over_http).unwrap();
    assert!(is_full(metadata.check(&fitting)));
}

#[test]
fn an_existing_binding_can_be_repeated_at_the_limit() {
    let bind = |key: &str| MetadataChange::Bind {
        vhost: VhostName::new("/"),
        source: "amq.direct".into(),
        destination: Destination::Exchange("amq.fanout".into()),
        key: key.into(),
        arguments: Table::new(),
        connection: None,
    };
    let mut metadata = with_vhosts(&["/"]);
    metadata.binding_count = BINDINGS_MAX - 1;
    for _ in 0..2 {
        metadata.apply(&bind("last")).unwrap();
        assert_eq!(metadata.binding_count(), BINDINGS_MAX);
    }
    assert!(is_full(metadata.apply(&bind("new"))));
}
