//! Finds the delivery limits of the source's queues, which a link cannot learn over AMQP.

use std::collections::BTreeMap;

use broker_core::federation::ASSUMED_DELIVERY_LIMIT;
use management_api::api_path;
use serde_json::Value;

use crate::failure::Result;

use super::brokers::Brokers;
use super::queues::{Queue, QueueId, id_of};

const COLUMNS: &str = "vhost,name,type,arguments,delivery_limit,effective_policy_definition";

/// The limits that are lower than a link assumes.
pub(super) type DeliveryLimits = BTreeMap<QueueId, u64>;

pub(super) fn of_source(brokers: &Brokers) -> Result<DeliveryLimits> {
    let listed = list(brokers)?;
    let limits = listed
        .iter()
        .filter_map(|queue| Some((id_of(queue), low_limit(queue)?)));
    Ok(limits.collect())
}

/// Returns whether an argument or a policy limits the deliveries of any of the source's queues.
pub(super) fn is_any_set(brokers: &Brokers) -> Result<bool> {
    Ok(list(brokers)?
        .iter()
        .any(|queue| set_limit(queue).is_some()))
}

fn list(brokers: &Brokers) -> Result<Vec<Value>> {
    let path = api_path(["queues"].into_iter().chain(brokers.only_vhost()));
    brokers.source.list(&format!("{path}?columns={COLUMNS}"))
}

fn set_limit(queue: &Value) -> Option<u64> {
    let stated = [
        &queue["arguments"]["x-delivery-limit"],
        &queue["effective_policy_definition"]["delivery-limit"],
    ];
    let lowest = stated.into_iter().filter_map(Value::as_u64).min();
    lowest.filter(|_| Queue::from_json(queue).kind == "quorum")
}

// rabbitmq: 3.13 does not report the limit itself, which is the smaller of argument and policy
fn low_limit(queue: &Value) -> Option<u64> {
    if Queue::from_json(queue).kind != "quorum" {
        return None;
    }
    let reported = queue["delivery_limit"].as_u64();
    let lowest = reported.into_iter().chain(set_limit(queue)).min();
    lowest.filter(|limit| *limit < ASSUMED_DELIVERY_LIMIT)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_lowest_limit_of_a_quorum_queue_counts_if_it_is_low() {
        let limit = |kind: &str, argument: i64, policy: i64| {
            low_limit(&json!({
                "type": kind,
                "arguments": {"x-delivery-limit": argument},
                "effective_policy_definition": {"delivery-limit": policy},
            }))
        };
        assert_eq!(limit("quorum", 5, 2), Some(2));
        assert_eq!(limit("quorum", -1, 20), None);
        assert_eq!(limit("classic", 5, 2), None);
        let reported = json!({"type": "quorum", "delivery_limit": 3});
        assert_eq!(low_limit(&reported), Some(3));
    }
}
