//! Lists every setting of a queue with its origin, including the defaults, so that an operator can
//! see why a queue has a given limit.

use super::merge::{EffectiveSettings, SettingSource};
use crate::policy_value::PolicyValue;
use crate::settings::{
    DelayedRetry, QueueKind, QueueSettings, SEGMENT_BYTES_DEFAULT, SettingOrigin,
};
use crate::work_queue::{KeySource, WorkSettings};

impl EffectiveSettings {
    /// Returns one entry for each setting that a queue can have, in a fixed order and under its
    /// policy key. Settings that nothing sets have their default, and `PolicyValue::Null` means no
    /// limit.
    pub fn every_setting(&self) -> Vec<SettingSource> {
        let values = match self.kind {
            QueueKind::Classic | QueueKind::Quorum => values(&self.settings),
            QueueKind::Stream => stream_defaults(),
        };
        let every = values.into_iter().map(|(key, value)| {
            // If a key has several sources, the last one is effective.
            let explicit = self.sources.iter().rev().find(|source| source.key == key);
            explicit.cloned().unwrap_or(SettingSource {
                key,
                value,
                origin: SettingOrigin::Default,
            })
        });
        every.collect()
    }
}

fn number(value: Option<impl Into<u64>>) -> PolicyValue {
    value.map_or(PolicyValue::Null, |value| {
        PolicyValue::Integer(i64::try_from(value.into()).unwrap_or(i64::MAX))
    })
}

fn text(value: Option<&str>) -> PolicyValue {
    value.map_or(PolicyValue::Null, PolicyValue::text)
}

fn values(settings: &QueueSettings) -> Vec<(&'static str, PolicyValue)> {
    let s = settings;
    let dead_letter_exchange = s.dead_letter_exchange.as_ref();
    let mut values = vec![
        ("message-ttl", number(s.message_ttl_ms)),
        ("expires", number(s.expires_ms)),
        ("expire-anywhere", PolicyValue::Bool(s.expire_anywhere)),
        ("max-length", number(s.max_length)),
        ("max-length-bytes", number(s.max_length_bytes)),
        ("overflow", PolicyValue::text(s.overflow.name())),
        (
            "dead-letter-exchange",
            text(dead_letter_exchange.map(|name| name.as_str())),
        ),
        (
            "dead-letter-routing-key",
            text(s.dead_letter_routing_key.as_deref()),
        ),
        (
            "dead-letter-strategy",
            PolicyValue::text(s.dead_letter_strategy.name()),
        ),
        (
            "default-dead-letter-queue",
            PolicyValue::Bool(s.default_dead_letter_queue),
        ),
        ("max-priority", number(s.max_priority)),
        (
            "single-active-consumer",
            PolicyValue::Bool(s.single_active_consumer),
        ),
        ("max-consumers", number(s.max_consumers)),
        ("delivery-limit", number(s.delivery_limit)),
        (
            "delivery-limit-counts",
            PolicyValue::text(s.delivery_limit_counts.name()),
        ),
        ("consumer-timeout", number(s.consumer_timeout_ms)),
        (
            "consumer-timeout-action",
            PolicyValue::text(s.consumer_timeout_action.name()),
        ),
        (
            "consumer-disconnected-timeout",
            number(Some(s.consumer_disconnected_timeout_ms)),
        ),
        ("poison-loop-returns", number(s.poison_loop_returns)),
        (
            "queue-leader-locator",
            PolicyValue::text(s.leader_locator.name()),
        ),
        ("quorum-initial-group-size", number(s.initial_group_size)),
        ("target-group-size", number(s.target_group_size)),
        ("capacity", number(s.capacity_bytes)),
        ("flow-resume-capacity", number(s.flow_resume_capacity_bytes)),
        ("capacity-messages", number(s.capacity_messages)),
        ("flow-resume-messages", number(s.flow_resume_messages)),
        ("hold-timeout", number(s.hold_timeout_ms)),
        ("memory-limit", number(s.memory_limit_bytes)),
        ("memory-high-water", number(s.memory_high_water_percent)),
    ];
    values.extend(retry_values(s.delayed_retry));
    values.extend(work_values(&s.work.as_deref().cloned().unwrap_or_default()));
    values
}

/// Returns the settings of a stream with their defaults. Every other value has a source.
fn stream_defaults() -> Vec<(&'static str, PolicyValue)> {
    let locator = QueueSettings::default().leader_locator;
    vec![
        ("max-length-bytes", PolicyValue::Null),
        ("max-age", PolicyValue::Null),
        (
            "stream-max-segment-size-bytes",
            number(Some(SEGMENT_BYTES_DEFAULT)),
        ),
        ("initial-cluster-size", PolicyValue::Null),
        ("queue-leader-locator", PolicyValue::text(locator.name())),
    ]
}

fn work_values(work: &WorkSettings) -> [(&'static str, PolicyValue); 13] {
    let (keys, groups, rate) = (work.deduplication.as_ref(), work.groups.as_ref(), work.rate);
    let source = |source: Option<&KeySource>, is_header: bool| {
        let source = source.filter(|source| matches!(source, KeySource::Header(_)) == is_header);
        text(source.map(KeySource::name))
    };
    let (key_source, group_source) = (keys.map(|own| &own.source), groups.map(|own| &own.source));
    [
        ("message-deduplication", PolicyValue::Bool(keys.is_some())),
        ("deduplication-header", source(key_source, true)),
        ("deduplication-property", source(key_source, false)),
        (
            "deduplication-window",
            number(keys.map(|own| own.window_ms)),
        ),
        (
            "deduplication-max-keys",
            number(keys.map(|own| own.max_keys)),
        ),
        ("deduplication-keep", text(keys.map(|own| own.keep.name()))),
        ("group-header", source(group_source, true)),
        ("group-property", source(group_source, false)),
        (
            "group-max-unacked",
            number(groups.and_then(|own| own.max_unacked)),
        ),
        ("delivery-rate", number(rate.map(|rate| rate.deliveries))),
        (
            "delivery-rate-period",
            number(rate.map(|rate| rate.period_ms)),
        ),
        ("delivery-burst", number(rate.map(|rate| rate.burst))),
        ("max-unacked", number(work.max_unacked)),
    ]
}

fn retry_values(retry: Option<DelayedRetry>) -> [(&'static str, PolicyValue); 5] {
    let multiplier = retry.and_then(|retry| retry.multiplier_permille);
    [
        (
            "delayed-retry-type",
            PolicyValue::text(retry.map_or("disabled", |retry| retry.kind.name())),
        ),
        ("delayed-retry-min", number(retry.map(|retry| retry.min_ms))),
        ("delayed-retry-max", number(retry.map(|retry| retry.max_ms))),
        (
            "delayed-retry-multiplier",
            multiplier.map_or(PolicyValue::Null, |permille| {
                PolicyValue::Float(f64::from(permille) / 1000.0)
            }),
        ),
        (
            "delayed-retry-jitter",
            number(retry.map(|retry| retry.jitter_percent)),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::QueueSettings;

    #[test]
    fn explicit_settings_name_their_origin_and_the_rest_is_default() {
        let source = |value, origin| SettingSource {
            key: "max-length",
            value: PolicyValue::Integer(value),
            origin,
        };
        let effective = EffectiveSettings {
            kind: QueueKind::Classic,
            settings: QueueSettings::default(),
            sources: vec![
                source(9, SettingOrigin::Argument),
                source(5, SettingOrigin::Policy("p".into())),
            ],
        };
        let every = effective.every_setting();
        let find = |key| every.iter().find(|setting| setting.key == key).unwrap();
        assert_eq!(
            *find("max-length"),
            source(5, SettingOrigin::Policy("p".into()))
        );
        assert_eq!(find("overflow").origin, SettingOrigin::Default);
        assert_eq!(find("overflow").value, PolicyValue::text("drop-head"));
        assert_eq!(find("expires").value, PolicyValue::Null);
        let mut keys: Vec<_> = every.iter().map(|setting| setting.key).collect();
        keys.sort_unstable();
        keys.dedup();
        assert_eq!(keys.len(), every.len());
    }
}
