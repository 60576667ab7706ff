//! The name `sluicemq.retry-after`, which users could declare in release 0.5.0.

use serde_json::json;

use crate::metadata::{Metadata, MetadataChange};
use crate::names::VhostName;
use crate::refusal::Refusal;

const NAME: &str = "sluicemq.retry-after";

fn declaration(vhost: &VhostName) -> MetadataChange {
    MetadataChange::DeclareExchange {
        vhost: vhost.clone(),
        exchange: NAME.into(),
        exchange_type: "fanout".into(),
        durable: true,
        auto_delete: false,
        internal: false,
        arguments: amqp::Table::new(),
    }
}

#[test]
fn an_exchange_from_before_the_upgrade_keeps_its_name_until_it_is_deleted() {
    let (taken, free) = (VhostName::new("taken"), VhostName::new("free"));
    let mut metadata = Metadata::default();
    for vhost in [&taken, &free] {
        let change = json!({"change": "put_vhost", "vhost": vhost.as_str(), "record": {}});
        let change: MetadataChange = serde_json::from_value(change).unwrap();
        metadata.apply(&change).unwrap();
    }
    metadata.apply(&declaration(&taken)).unwrap();

    let mut metadata = metadata.upgraded();
    assert!(metadata.has_control_exchange(&free, NAME).unwrap());
    let refused = metadata.apply(&declaration(&free));
    assert!(matches!(refused, Err(Refusal::BuiltInExchange { .. })));
    metadata.apply(&declaration(&taken)).unwrap();
    assert!(!metadata.has_control_exchange(&taken, NAME).unwrap());

    let deletion = MetadataChange::DeleteExchange {
        vhost: taken.clone(),
        exchange: NAME.into(),
        if_unused: false,
    };
    metadata.apply(&deletion).unwrap();
    assert!(metadata.has_control_exchange(&taken, NAME).unwrap());
}
