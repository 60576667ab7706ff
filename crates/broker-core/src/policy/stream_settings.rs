//! Merges the settings of a stream. Unlike with other queue types, a policy overrides the argument
//! even if its value is larger, so that retention can be extended without declaring a new stream.

use amqp::Table;

use super::merge::{EffectiveDefinition, EffectiveSettings, SettingSource};
use crate::policy_value::PolicyValue;
use crate::settings::{LeaderLocator, QueueKind, QueueSettings, SettingOrigin};
use crate::time::Millis;

/// Computes the settings of a stream from its arguments and its merged policies.
// rabbitmq: rabbit_stream_queue, policy_precedence
pub(super) fn stream_settings(
    arguments: &Table,
    definition: &EffectiveDefinition,
) -> EffectiveSettings {
    let mut merger = StreamMerger {
        arguments,
        definition,
        sources: Vec::new(),
    };
    let bytes = |value: &PolicyValue| u64::try_from(value.as_integer()?).ok();
    let settings = QueueSettings {
        max_length_bytes: merger.value("max-length-bytes", bytes),
        max_age_ms: merger.value("max-age", |value| {
            Some(Millis::parse_age(value.as_text()?)?.0)
        }),
        segment_bytes: merger.value("stream-max-segment-size-bytes", bytes),
        initial_group_size: merger.value("initial-cluster-size", |value| {
            let size = value.as_integer().filter(|size| *size > 0)?;
            Some(u32::try_from(size).unwrap_or(u32::MAX))
        }),
        leader_locator: merger
            .value("queue-leader-locator", |value| {
                LeaderLocator::parse(value.as_text()?)
            })
            .unwrap_or_default(),
        ..QueueSettings::default()
    };
    EffectiveSettings {
        kind: QueueKind::Stream,
        settings,
        sources: merger.sources,
    }
}

struct StreamMerger<'a> {
    arguments: &'a Table,
    definition: &'a EffectiveDefinition,
    sources: Vec<SettingSource>,
}

impl StreamMerger<'_> {
    /// Returns the first value that `parse` accepts of those of the policies, the argument and the
    /// vhost default.
    fn value<T>(
        &mut self,
        key: &'static str,
        parse: impl Fn(&PolicyValue) -> Option<T>,
    ) -> Option<T> {
        let argument = self
            .arguments
            .get(format!("x-{key}"))
            .map(|value| (PolicyValue::from(value), SettingOrigin::Argument));
        let candidates = match self.definition.get(key).cloned() {
            default @ Some((_, SettingOrigin::VhostDefault)) => [argument, default],
            policy => [policy, argument],
        };
        candidates
            .into_iter()
            .flatten()
            .find_map(|(value, origin)| {
                let parsed = parse(&value)?;
                self.sources.push(SettingSource { key, value, origin });
                Some(parsed)
            })
    }
}
