//! Converts the broker's records and views to the JSON types of `management-api`.

mod audit;
mod balance;
mod client;
mod consequences;
mod disk;
mod flow;
mod incidents;
mod phash2;
mod queue_activity;
pub(crate) mod runtime_version;
mod settings;
pub(crate) mod stats;
mod stream;
mod topology;
mod usage;
mod work_queue;

pub(crate) use audit::audit_record;
pub(crate) use balance::{eviction_text, message_balance, removal_reasons, removal_text};
pub(crate) use client::{
    activity, channel, channel_details, connection, consumer, owner, user_connection,
};
pub(crate) use consequences::consequences;
pub(crate) use disk::{disk, queue_disk};
pub(crate) use flow::{channel_hold, merge_queue_flows, queue_flow};
pub(crate) use incidents::{REASONS, incident};
pub(crate) use queue_activity::{queue_publisher, wait_times};
pub(crate) use settings::{explained_settings, origin as setting_origin, queue_details};
pub(crate) use stream::named_offset;
pub(crate) use topology::{
    QueueDetail, binding, exchange, properties_key, queue, queue_state, vhost,
};
pub(crate) use usage::node_usage;

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use broker_core::metadata::{Limits, PermissionRecord, TopicPermissionRecord, UserRecord};
use broker_core::policy::{Policy, PolicyOrigin};
use broker_core::policy_value::PolicyValue;
use broker_core::{ExchangeName, UserName, VhostName};
use serde::Serialize;
use serde_json::Value;

/// Converts an API type to a JSON value.
pub(crate) fn json(shape: &impl Serialize) -> Value {
    // API types have string keys and infallible fields, so serialization cannot fail.
    serde_json::to_value(shape).unwrap_or_default()
}

/// Converts a `broker-core` value to JSON.
pub(crate) fn policy_value(term: &PolicyValue) -> Value {
    json(term)
}

/// Converts an AMQP field table to JSON, including nested values.
pub(crate) fn table(table: &amqp::Table) -> Value {
    let fields = table.iter().map(|(key, value)| {
        let key = String::from_utf8_lossy(key.as_bytes()).into_owned();
        (key, field(value))
    });
    Value::Object(fields.collect())
}

// rabbitmq: management shows bytes that are not UTF-8 as base64, with a prefix that says so
fn field(value: &amqp::Value) -> Value {
    match value {
        amqp::Value::Table(inner) => table(inner),
        amqp::Value::Array(elements) => elements.iter().map(field).collect(),
        other => match other.as_bytes().filter(|bytes| !is_text(bytes)) {
            Some(bytes) => text(bytes).into(),
            None => json(&PolicyValue::from(other)),
        },
    }
}

/// Returns the bytes unchanged if they are UTF-8, and otherwise as base64 with an explanatory
/// prefix.
pub(crate) fn text(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        Err(_) => format!("Not UTF-8, base64 is: {}", BASE64_STANDARD.encode(bytes)),
    }
}

fn is_text(bytes: &[u8]) -> bool {
    std::str::from_utf8(bytes).is_ok()
}

pub(crate) fn strings(texts: &[Box<str>]) -> Vec<String> {
    texts.iter().map(|text| text.to_string()).collect()
}

pub(crate) fn limits(limits: &Limits) -> BTreeMap<String, i64> {
    limits
        .iter()
        .map(|(name, limit)| (name.to_string(), *limit))
        .collect()
}

pub(crate) fn user(
    name: &UserName,
    record: &UserRecord,
    of_user: Option<&Limits>,
) -> management_api::User {
    management_api::User {
        name: name.to_string(),
        password_hash: record.password_hash.to_string(),
        hashing_algorithm: record.hashing_algorithm.to_string(),
        tags: strings(&record.tags),
        limits: of_user.map(limits).unwrap_or_default(),
    }
}

pub(crate) fn permission(
    user: &UserName,
    vhost: &VhostName,
    record: &PermissionRecord,
) -> management_api::Permission {
    management_api::Permission {
        user: user.to_string(),
        vhost: vhost.to_string(),
        configure: record.configure.as_str().to_owned(),
        write: record.write.as_str().to_owned(),
        read: record.read.as_str().to_owned(),
    }
}

pub(crate) fn topic_permission(
    user: &UserName,
    vhost: &VhostName,
    exchange: &ExchangeName,
    record: &TopicPermissionRecord,
) -> management_api::TopicPermission {
    management_api::TopicPermission {
        user: user.to_string(),
        vhost: vhost.to_string(),
        exchange: exchange.to_string(),
        write: record.write.as_str().to_owned(),
        read: record.read.as_str().to_owned(),
    }
}

pub(crate) fn policy(vhost: &VhostName, policy: &Policy) -> management_api::Policy {
    management_api::Policy {
        vhost: vhost.to_string(),
        name: policy.name.to_string(),
        pattern: policy.pattern.as_str().to_owned(),
        apply_to: policy.apply_to.name().to_owned(),
        definition: policy_value(&policy.definition_value()),
        priority: policy_value(&policy.priority.to_policy_value()),
        origin: (policy.origin == PolicyOrigin::File).then(|| "file".to_owned()),
        additive: policy.is_additive,
        until_ms: policy.until_ms,
    }
}
