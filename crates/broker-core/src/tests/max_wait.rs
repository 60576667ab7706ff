//! The setting `max-wait`, which release 0.5.0 does not know.

use amqp::{Table, Value};
use serde_json::json;

use super::additive_policies::{queue, with_queue};
use super::queue_arguments::declaration;
use crate::metadata::MetadataChange;
use crate::refusal::Refusal;
use crate::value_checks::check_change;

fn change(json: serde_json::Value) -> MetadataChange {
    serde_json::from_str(&json.to_string()).unwrap()
}

fn policy(ms: u64) -> MetadataChange {
    let policy = json!({"name": "p", "pattern": "", "definition": {"max-wait": ms}});
    change(json!({"change": "set_policy", "vhost": "/", "scope": "user", "policy": policy}))
}

fn argument(value: Value) -> Table {
    let mut arguments = Table::default();
    arguments.insert("x-max-wait", value);
    arguments
}

#[test]
fn the_smaller_of_the_argument_and_the_policy_wins() {
    for kind in ["classic", "quorum"] {
        let mut metadata = with_queue(kind, argument(Value::I64(500)));
        for (ms, wanted) in [(900, 500), (100, 100)] {
            metadata.apply(&policy(ms)).unwrap();
            assert_eq!(queue(&metadata).settings.max_wait_ms, Some(wanted));
        }
        assert!(metadata.apply(&policy(0)).is_err());
    }
}

#[test]
fn an_invalid_argument_is_refused_unless_an_earlier_release_has_logged_it() {
    for kind in ["quorum", "stream"] {
        assert!(check_change(&declaration(kind, argument(Value::I64(0)))).is_err());
        let replayed = with_queue(kind, argument(Value::I64(0)));
        assert_eq!(queue(&replayed).settings.max_wait_ms, None);
    }
}

#[test]
fn it_is_refused_in_a_log_of_release_0_5_0() {
    let mut metadata = super::features::of_release_0_5_0();
    let vhost = change(json!({"change": "put_vhost", "vhost": "/", "record": {}}));
    metadata.apply(&vhost).unwrap();
    let defaults =
        json!({"change": "set_vhost_defaults", "vhost": "/", "definition": {"max-wait": 5}});
    for change in [policy(5), change(defaults)] {
        let refused = metadata.apply(&change);
        assert!(matches!(refused, Err(Refusal::UpgradeUnfinished { .. })));
        metadata.clone().upgraded().apply(&change).unwrap();
    }
}
