//! The cost of policies grows linearly with their number and with the length of names.

use broker_core::QueueName;
use broker_core::metadata::{ClusterDefaults, FilePolicy, Metadata, MetadataChange, VhostRecord};
use broker_core::policy::{ApplyTo, PolicyForm, PolicyScope};
use broker_core::policy_value::PolicyValue;

use crate::case::Case;
use crate::counting::counted;
use crate::routing::{declaration, vhost};

const QUEUES: u64 = 500;

pub(crate) fn cases() -> Vec<Case> {
    vec![
        Case::doubled("growth: policies, imported twice", 40, import),
        Case::doubled("growth: policies, replaced by a file", 1_000, replace),
        Case::doubled(
            "growth: policies, backtracking on longer names",
            6,
            backtrack,
        ),
    ]
}

fn with_queues(names: impl Iterator<Item = String>) -> Metadata {
    let mut metadata = Metadata::new(ClusterDefaults::default());
    let put = MetadataChange::PutVhost {
        vhost: vhost(),
        record: VhostRecord::default(),
    };
    metadata.apply(&put).expect("a valid vhost");
    for name in names {
        let declare = MetadataChange::DeclareQueue(declaration(QueueName::new(name)));
        metadata.apply(&declare).expect("a valid queue");
    }
    metadata
}

fn policy(number: u64, pattern: &str) -> PolicyForm {
    let definition = PolicyValue::Map(vec![("max-length".into(), PolicyValue::Integer(1))]);
    PolicyForm::new(
        &format!("p{number}"),
        pattern,
        ApplyTo::Queues,
        0,
        definition,
    )
}

fn set(metadata: &mut Metadata, policy: PolicyForm) {
    let change = MetadataChange::SetPolicy {
        vhost: vhost(),
        scope: PolicyScope::User,
        policy,
    };
    metadata.apply(&change).expect("a valid policy");
}

fn queues_with_a_policy(metadata: &Metadata) -> u64 {
    metadata
        .queues()
        .filter(|queue| queue.policy.is_some())
        .count() as u64
}

/// An import sets policies one by one. The second import replaces them.
fn import(policies: u64) {
    let mut metadata = with_queues((0..QUEUES).map(|number| format!("q{number}")));
    counted(&mut || {
        for number in (0..policies).chain(0..policies) {
            set(&mut metadata, policy(number, &format!("^q{number}$")));
        }
    });
    assert_eq!(queues_with_a_policy(&metadata), policies);
}

/// The pattern needs no compilation, which would hide the cost of finding policies by name.
fn replace(policies: u64) {
    let mut metadata = with_queues(std::iter::once("q".to_owned()));
    let of_file = |number| FilePolicy {
        vhost: vhost(),
        scope: PolicyScope::User,
        policy: policy(number, ""),
    };
    let change = MetadataChange::ReplaceFilePolicies {
        policies: (0..policies).map(of_file).collect(),
        defaults: Vec::new(),
    };
    metadata.apply(&change).expect("valid policies");
    counted(&mut || assert!(metadata.apply(&change).expect("valid policies").is_empty()));
}

/// With backtracking alone, each further letter of a name doubles the steps.
fn backtrack(letters: u64) {
    let word = "a".repeat(letters as usize);
    let mut metadata = with_queues((0..QUEUES).map(|number| format!("{word}.{number}")));
    counted(&mut || set(&mut metadata, policy(0, r"^(\w+(?!tmp)_?)+$")));
    assert_eq!(queues_with_a_policy(&metadata), 0);
}
