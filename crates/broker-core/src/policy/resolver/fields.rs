//! Fills a queue's settings with the values that win, and applies the rules that involve several.

use std::sync::Arc;

use super::{EffectiveSettings, Layer, SettingSource, SettingsInputs, unsigned};
use crate::internal_purpose::is_buffer;
use crate::names::ExchangeName;
use crate::policy_value::PolicyValue;
use crate::setting_table::{Setting, multiplier_permille, rows};
use crate::settings::{
    ConsumerTimeoutAction, DeadLetterStrategy, DelayedRetry, DelayedRetryKind, DeliveryLimitCounts,
    LeaderLocator, Overflow, QueueKind, QueueSettings, SettingOrigin,
};
use crate::time::Millis;
use crate::work_queue::{
    DEDUPLICATION_HEADER_DEFAULT, DEDUPLICATION_MAX_KEYS_DEFAULT, DeduplicationKeep,
    DeduplicationSettings, DeliveryRate, GroupSettings, KeySource, WorkSettings,
};

/// The limits that `flow-to-disk` turns off.
const SIZE_LIMITS: [&Setting; 5] = [
    rows::MAX_LENGTH,
    rows::MAX_LENGTH_BYTES,
    rows::CAPACITY,
    rows::CAPACITY_MESSAGES,
    rows::MEMORY_LIMIT,
];

/// The keys that name a header and a property, of which a feature reads one.
type SourceKeys = (&'static Setting, &'static Setting);
const DEDUPLICATION_SOURCE: SourceKeys = (rows::DEDUPLICATION_HEADER, rows::DEDUPLICATION_PROPERTY);
const GROUP_SOURCE: SourceKeys = (rows::GROUP_HEADER, rows::GROUP_PROPERTY);

pub(super) fn resolve(inputs: SettingsInputs<'_>) -> EffectiveSettings {
    let mut resolver = Resolver {
        inputs,
        sources: Vec::new(),
    };
    let settings = match inputs.kind {
        QueueKind::Stream => resolver.stream(),
        QueueKind::Classic | QueueKind::Quorum => resolver.queue(),
    };
    EffectiveSettings {
        kind: inputs.kind,
        settings,
        sources: resolver.sources,
    }
}

struct Resolver<'a> {
    inputs: SettingsInputs<'a>,
    /// The values that are in effect.
    sources: Vec<SettingSource>,
}

impl Resolver<'_> {
    fn stream(&mut self) -> QueueSettings {
        QueueSettings {
            max_length_bytes: self.number(rows::MAX_LENGTH_BYTES),
            max_age_ms: self.word(rows::MAX_AGE, Millis::parse_age).map(|age| age.0),
            segment_bytes: self.number(rows::STREAM_MAX_SEGMENT_SIZE_BYTES),
            initial_group_size: self
                .get(rows::INITIAL_CLUSTER_SIZE, |value| {
                    unsigned(value).filter(|size| *size > 0)
                })
                .map(saturated),
            leader_locator: self.leader_locator(),
            ..QueueSettings::of_kind(QueueKind::Stream, self.inputs.defaults)
        }
    }

    fn queue(&mut self) -> QueueSettings {
        let base = QueueSettings::of_kind(self.inputs.kind, self.inputs.defaults);
        let is_quorum = self.inputs.kind == QueueKind::Quorum;
        let strategy = |word: &str| DeadLetterStrategy::parse(word).filter(|_| is_quorum);
        let prefetch = |value: &PolicyValue| u16::try_from(value.as_integer()?).ok();
        let settings = QueueSettings {
            message_ttl_ms: self.number(rows::MESSAGE_TTL),
            expires_ms: self.number(rows::EXPIRES),
            max_length: self.number(rows::MAX_LENGTH),
            max_length_bytes: self.number(rows::MAX_LENGTH_BYTES),
            max_age_ms: None,
            drops_by_source: false,
            is_being_converted: false,
            segment_bytes: None,
            overflow: self.overflow(),
            dead_letter_exchange: self.word(rows::DEAD_LETTER_EXCHANGE, |name| {
                Some(ExchangeName::new(name))
            }),
            // An argument that is not UTF-8 is converted lossily here.
            dead_letter_routing_key: self
                .word(rows::DEAD_LETTER_ROUTING_KEY, |key| Some(key.into())),
            dead_letter_strategy: self
                .word(rows::DEAD_LETTER_STRATEGY, strategy)
                .unwrap_or(base.dead_letter_strategy),
            default_dead_letter_queue: self
                .flag(rows::DEFAULT_DEAD_LETTER_QUEUE)
                .unwrap_or(base.default_dead_letter_queue),
            // `Metadata::effective_settings_of` takes this from the queue's record.
            is_ephemeral: false,
            max_priority: self.get(rows::MAX_PRIORITY, |value| {
                u8::try_from(value.as_integer()?).ok()
            }),
            single_active_consumer: self.flag(rows::SINGLE_ACTIVE_CONSUMER).unwrap_or_default(),
            max_consumers: self.number(rows::MAX_CONSUMERS),
            max_wait_ms: self.number(rows::MAX_WAIT),
            default_prefetch: self
                .get(rows::DEFAULT_PREFETCH, prefetch)
                .or(base.default_prefetch),
            max_prefetch: self.get(rows::MAX_PREFETCH, prefetch).or(base.max_prefetch),
            // `Metadata::settings_of` takes this from the queue's record.
            paused: false,
            delivery_limit: self.delivery_limit(base.delivery_limit),
            ignores_nacks: is_quorum && self.ignores_nacks(base.ignores_nacks),
            delivery_limit_counts: self
                .word(rows::DELIVERY_LIMIT_COUNTS, DeliveryLimitCounts::parse)
                .unwrap_or(base.delivery_limit_counts),
            consumer_timeout_ms: self.consumer_timeout(base.consumer_timeout_ms),
            consumer_timeout_action: self
                .word(rows::CONSUMER_TIMEOUT_ACTION, ConsumerTimeoutAction::parse)
                .unwrap_or(base.consumer_timeout_action),
            consumer_disconnected_timeout_ms: self
                .number(rows::CONSUMER_DISCONNECTED_TIMEOUT)
                .unwrap_or(base.consumer_disconnected_timeout_ms),
            delayed_retry: self.delayed_retry(base.delayed_retry),
            expire_anywhere: self
                .flag(rows::EXPIRE_ANYWHERE)
                .unwrap_or(base.expire_anywhere),
            isolate_poison_messages: is_quorum
                && (self.flag(rows::ISOLATE_POISON_MESSAGES))
                    .unwrap_or(base.isolate_poison_messages),
            record_acks: self.flag(rows::RECORD_ACKS).unwrap_or_default(),
            poison_loop_returns: self
                .number(rows::POISON_LOOP_RETURNS)
                .map_or(base.poison_loop_returns, |own| {
                    (own > 0).then(|| saturated(own))
                }),
            leader_locator: self.leader_locator(),
            placement_tag: self.word(rows::MEMBER_PLACEMENT_TAG, |tag| {
                (is_quorum && !tag.is_empty()).then(|| Arc::from(tag))
            }),
            initial_group_size: self.small_number(rows::QUORUM_INITIAL_GROUP_SIZE),
            target_group_size: self.small_number(rows::TARGET_GROUP_SIZE),
            capacity_bytes: self.limit(rows::CAPACITY),
            flow_resume_capacity_bytes: self.number(rows::FLOW_RESUME_CAPACITY),
            capacity_messages: self.limit(rows::CAPACITY_MESSAGES),
            flow_resume_messages: self.number(rows::FLOW_RESUME_MESSAGES),
            hold_timeout_ms: self.number(rows::HOLD_TIMEOUT),
            memory_limit_bytes: self.limit(rows::MEMORY_LIMIT),
            memory_high_water_percent: self.number(rows::MEMORY_HIGH_WATER),
            work: self.work().map(Arc::new),
        };
        let settings = self.with_operators_size_limits(settings);
        if settings.overflow == Overflow::FlowControl {
            return lengths_as_capacity(settings);
        }
        settings
    }

    /// Returns the value that wins among those that `parse` accepts, and records its origin.
    fn get<T>(
        &mut self,
        setting: &Setting,
        parse: impl Fn(&PolicyValue) -> Option<T>,
    ) -> Option<T> {
        let (value, layer) = self
            .inputs
            .winner(setting, |value| parse(value).is_some())?;
        let parsed = parse(&value);
        self.record(setting, value, self.inputs.origin(setting, layer));
        parsed
    }

    /// Returns the value of one layer, and records it in place of any other.
    fn take(&mut self, setting: &Setting, layer: Layer) -> Option<PolicyValue> {
        self.discard(setting);
        let value = self.inputs.value(setting, layer)?;
        self.record(setting, value.clone(), self.inputs.origin(setting, layer));
        Some(value)
    }

    fn record(&mut self, setting: &Setting, value: PolicyValue, origin: SettingOrigin) {
        self.sources.push(SettingSource {
            key: setting.key,
            value,
            origin,
        });
    }

    /// Notes that the value which has won has no effect.
    fn discard(&mut self, setting: &Setting) {
        self.sources.retain(|source| source.key != setting.key);
    }

    /// Replaces the value that has won by one that follows from the operator policy.
    fn impose(&mut self, setting: &Setting, value: PolicyValue) {
        self.discard(setting);
        self.record(setting, value, self.inputs.origin(setting, Layer::Operator));
    }

    fn number(&mut self, setting: &Setting) -> Option<u64> {
        self.get(setting, unsigned)
    }

    fn small_number(&mut self, setting: &Setting) -> Option<u32> {
        u32::try_from(self.number(setting)?).ok()
    }

    /// Like `number`, for a limit where 0 means unlimited.
    fn limit(&mut self, setting: &Setting) -> Option<u64> {
        let limit = self.number(setting)?;
        if limit == 0 {
            self.discard(setting);
        }
        (limit > 0).then_some(limit)
    }

    fn flag(&mut self, setting: &Setting) -> Option<bool> {
        self.get(setting, PolicyValue::as_bool)
    }

    fn word<T>(&mut self, setting: &Setting, parse: impl Fn(&str) -> Option<T>) -> Option<T> {
        self.get(setting, |value| parse(value.as_text()?))
    }

    /// Records the broker's default as the source of a setting, and returns it.
    fn default_value<T: Copy + Into<u64>>(
        &mut self,
        setting: &Setting,
        value: Option<T>,
    ) -> Option<T> {
        self.record(
            setting,
            PolicyValue::unsigned(value?.into()),
            SettingOrigin::Default,
        );
        value
    }

    fn leader_locator(&mut self) -> LeaderLocator {
        self.word(rows::QUEUE_LEADER_LOCATOR, LeaderLocator::parse)
            .unwrap_or_default()
    }

    fn overflow(&mut self) -> Overflow {
        let overflow = self
            .word(rows::OVERFLOW, Overflow::parse)
            .unwrap_or_default();
        if self.inputs.deviations.quorum_lacks_reject_publish_dlx
            && (overflow, self.inputs.kind) == (Overflow::RejectPublishDlx, QueueKind::Quorum)
        {
            self.discard(rows::OVERFLOW);
            return Overflow::DropHead;
        }
        overflow
    }

    /// Keeps the size limits of an operator policy in force against a `flow-to-disk` from elsewhere.
    /// They block publishers, because the queue's owner has asked that nothing be dropped.
    fn with_operators_size_limits(&mut self, settings: QueueSettings) -> QueueSettings {
        let of_operator = |setting| self.inputs.value(setting, Layer::Operator);
        let is_limited = |setting| of_operator(setting).as_ref().and_then(unsigned) > Some(0);
        if settings.overflow != Overflow::FlowToDisk
            || of_operator(rows::OVERFLOW) == Some(Overflow::FlowToDisk.name().into())
            || !SIZE_LIMITS.into_iter().any(is_limited)
        {
            return settings;
        }
        self.impose(rows::OVERFLOW, Overflow::FlowControl.name().into());
        let [
            max_length,
            max_length_bytes,
            capacity_bytes,
            capacity_messages,
            memory_limit_bytes,
        ] = SIZE_LIMITS
            .map(|setting| unsigned(&self.take(setting, Layer::Operator)?).filter(|own| *own > 0));
        QueueSettings {
            overflow: Overflow::FlowControl,
            max_length,
            max_length_bytes,
            capacity_bytes,
            capacity_messages,
            memory_limit_bytes,
            ..settings
        }
    }

    /// A negative value means unlimited.
    fn delivery_limit(&mut self, default: Option<u32>) -> Option<u32> {
        match self.get(rows::DELIVERY_LIMIT, PolicyValue::as_integer) {
            Some(limit) => u64::try_from(limit).ok().map(saturated),
            // rabbitmq: its link requeues at once what the downstream refuses, and declares no limit
            None if is_buffer(self.inputs.arguments) => None,
            None => self.default_value(rows::DELIVERY_LIMIT, default),
        }
    }

    /// Returns whether the user has chosen neither a limit nor what counts. `by_default` says that of
    /// the node's settings.
    fn ignores_nacks(&self, by_default: bool) -> bool {
        let is_word = |value: &PolicyValue| value.as_text().is_some();
        let is_limit = |value: &PolicyValue| value.as_integer().is_some();
        let counts = self.inputs.winner(rows::DELIVERY_LIMIT_COUNTS, is_word);
        counts.is_none()
            && !self.inputs.defaults.has_chosen_returns
            && match self.inputs.winner(rows::DELIVERY_LIMIT, is_limit) {
                Some((limit, _)) => unsigned(&limit).is_none(),
                None => by_default || is_buffer(self.inputs.arguments),
            }
    }

    fn consumer_timeout(&mut self, default: Option<u64>) -> Option<u64> {
        // rabbitmq: classic queues never evaluate the consumer timeout
        if self.inputs.kind == QueueKind::Classic
            && self.inputs.defaults.classic_queues_ignore_timeout
        {
            return None;
        }
        self.number(rows::CONSUMER_TIMEOUT)
            .or_else(|| self.default_value(rows::CONSUMER_TIMEOUT, default))
    }

    fn delayed_retry(&mut self, default: Option<DelayedRetry>) -> Option<DelayedRetry> {
        // rabbitmq: only quorum queues have delayed retries
        if self.inputs.kind == QueueKind::Classic
            && self.inputs.defaults.classic_queues_ignore_retry
            && !self.inputs.arguments.contains_key("x-delayed-retry-type")
        {
            return None;
        }
        let kind = self.word(rows::DELAYED_RETRY_TYPE, |word| {
            Some(DelayedRetryKind::parse(word))
        });
        let kind = kind.unwrap_or(default.map(|own| own.kind))?;
        let Some(min_ms) = self
            .number(rows::DELAYED_RETRY_MIN)
            .or(default.map(|own| own.min_ms))
        else {
            self.discard(rows::DELAYED_RETRY_TYPE);
            return None;
        };
        let max_ms = self
            .number(rows::DELAYED_RETRY_MAX)
            .or(default.map(|own| own.max_ms));
        let jitter = self.get(rows::DELAYED_RETRY_JITTER, |value| {
            u8::try_from(unsigned(value)?.min(100)).ok()
        });
        Some(DelayedRetry {
            kind,
            min_ms,
            max_ms: max_ms.unwrap_or(min_ms),
            multiplier_permille: self
                .get(rows::DELAYED_RETRY_MULTIPLIER, multiplier_permille)
                .or(default.and_then(|own| own.multiplier_permille)),
            jitter_percent: jitter
                .or(default.map(|own| own.jitter_percent))
                .unwrap_or(0),
        })
    }

    fn work(&mut self) -> Option<WorkSettings> {
        if self.inputs.deviations.ignores_work_keys {
            return None;
        }
        let settings = WorkSettings {
            deduplication: self.deduplication(),
            groups: self.groups(),
            rate: self.rate(),
            max_unacked: self.number(rows::MAX_UNACKED),
        };
        (settings != WorkSettings::default()).then_some(settings)
    }

    fn deduplication(&mut self) -> Option<DeduplicationSettings> {
        let is_flag = |value: &PolicyValue| value.as_bool().is_some();
        let (_, layer) = self.inputs.winner(rows::MESSAGE_DEDUPLICATION, is_flag)?;
        self.flag(rows::MESSAGE_DEDUPLICATION)
            .filter(|is_on| *is_on)?;
        let source = self.layers_of(layer).into_iter().find_map(|layer| {
            self.key_source(
                DEDUPLICATION_SOURCE,
                layer,
                KeySource::parse_deduplication_property,
            )
        });
        let or_default = |source: Option<KeySource>| {
            source.unwrap_or_else(|| KeySource::Header(DEDUPLICATION_HEADER_DEFAULT.into()))
        };
        let source = or_default(source);
        let of_policy = self.named_source(
            DEDUPLICATION_SOURCE,
            Layer::Policy,
            KeySource::parse_deduplication_property,
        );
        let is_on = self
            .inputs
            .value(rows::MESSAGE_DEDUPLICATION, Layer::Policy)
            == Some(true.into());
        let layers = self.feature_layers(layer, is_on && or_default(of_policy) == source);
        // Keeping the last message would turn the window off.
        let has_window = self
            .inputs
            .value(rows::DEDUPLICATION_WINDOW, layer)
            .is_some();
        let keep_layers = if has_window { &layers[..1] } else { &layers };
        let keep = self.refinement(rows::DEDUPLICATION_KEEP, keep_layers, |value| {
            DeduplicationKeep::parse(value.as_text()?)
        });
        let keep = keep.unwrap_or_default();
        Some(DeduplicationSettings {
            source,
            window_ms: match keep {
                DeduplicationKeep::First => self
                    .refinement(rows::DEDUPLICATION_WINDOW, &layers, unsigned)
                    .unwrap_or(0),
                DeduplicationKeep::Last | DeduplicationKeep::Update => 0,
            },
            max_keys: self
                .refinement(rows::DEDUPLICATION_MAX_KEYS, &layers, unsigned)
                .unwrap_or(DEDUPLICATION_MAX_KEYS_DEFAULT),
            keep,
        })
    }

    fn groups(&mut self) -> Option<GroupSettings> {
        let (source, layer) = Layer::ALL.into_iter().find_map(|layer| {
            let source = self.key_source(GROUP_SOURCE, layer, KeySource::parse_group_property)?;
            Some((source, layer))
        })?;
        let of_policy =
            self.named_source(GROUP_SOURCE, Layer::Policy, KeySource::parse_group_property);
        let layers = self.feature_layers(layer, of_policy.as_ref() == Some(&source));
        // Another layer only lowers a limit, and the default of 1 is the lowest.
        let has_own_limit = self
            .layers_of(layer)
            .into_iter()
            .any(|layer| self.inputs.value(rows::GROUP_MAX_UNACKED, layer).is_some());
        let limit =
            has_own_limit.then(|| self.refinement(rows::GROUP_MAX_UNACKED, &layers, unsigned));
        let limit = limit.flatten().unwrap_or(1);
        let is_known = !self.inputs.deviations.merges_work_keys;
        let max_length =
            is_known.then(|| self.refinement(rows::GROUP_MAX_LENGTH, &layers, unsigned));
        Some(GroupSettings {
            source,
            max_unacked: (limit > 0).then(|| saturated(limit)),
            max_length: max_length.flatten().map(saturated),
        })
    }

    /// Returns the layer that has turned a feature on, followed by those that may tighten it. A policy may
    /// if it is about the same keys.
    fn feature_layers(&self, layer: Layer, has_same_source: bool) -> Vec<Layer> {
        let may_tighten = layer == Layer::Argument
            && has_same_source
            && !self.inputs.deviations.ignores_tightening;
        let policy = may_tighten.then_some(Layer::Policy);
        Vec::from_iter([layer].into_iter().chain(policy).chain([Layer::Operator]))
    }

    /// Returns the layers that give the keys of a feature which `layer` has turned on.
    fn layers_of(&self, layer: Layer) -> Vec<Layer> {
        if self.inputs.deviations.merges_work_keys {
            vec![Layer::Argument, Layer::Policy, Layer::VhostDefault]
        } else {
            vec![layer]
        }
    }

    /// Like `get`, for a key of a feature. A later layer counts only if it is stricter.
    fn refinement<T>(
        &mut self,
        setting: &Setting,
        layers: &[Layer],
        parse: impl Fn(&PolicyValue) -> Option<T>,
    ) -> Option<T> {
        if self.inputs.deviations.merges_work_keys {
            return self.get(setting, parse);
        }
        let values = layers
            .iter()
            .filter_map(|own| Some((self.inputs.value(setting, *own)?, *own)));
        let (_, layer) = values.reduce(|winner, next| {
            if setting.order.is_stricter(&next.0, &winner.0) {
                next
            } else {
                winner
            }
        })?;
        parse(&self.take(setting, layer)?)
    }

    /// Like `named_source`, and records the origin.
    fn key_source(
        &mut self,
        keys: SourceKeys,
        layer: Layer,
        parse: fn(&str) -> Option<KeySource>,
    ) -> Option<KeySource> {
        self.take(keys.0, layer)
            .or_else(|| self.take(keys.1, layer));
        self.named_source(keys, layer, parse)
    }

    /// Returns the header or the property that a layer names.
    fn named_source(
        &self,
        (header, property): SourceKeys,
        layer: Layer,
        parse: fn(&str) -> Option<KeySource>,
    ) -> Option<KeySource> {
        match self.inputs.value(header, layer) {
            Some(name) => Some(KeySource::Header(name.as_text()?.into())),
            None => parse(self.inputs.value(property, layer)?.as_text()?),
        }
    }

    fn rate(&mut self) -> Option<DeliveryRate> {
        let of = |layer| Some((layer, self.inputs.rate(layer)?));
        let (argument, policy, operator) =
            (of(Layer::Argument), of(Layer::Policy), of(Layer::Operator));
        let default = of(Layer::VhostDefault).filter(|_| argument.or(policy).is_none());
        let rates = [argument, policy, default, operator].into_iter().flatten();
        let (layer, rate) = rates.reduce(|slowest, next| {
            if next.1.is_slower_than(&slowest.1) {
                next
            } else {
                slowest
            }
        })?;
        self.take(rows::DELIVERY_RATE, layer);
        self.take(rows::DELIVERY_RATE_PERIOD, layer);
        let mut burst = self.number(rows::DELIVERY_BURST).unwrap_or(rate.burst);
        // A large burst would undo the operator's rate. Unless the operator sets one, it is one period's.
        if let Some((_, limit)) = operator
            && burst > limit.deliveries
            && self
                .inputs
                .value(rows::DELIVERY_BURST, Layer::Operator)
                .is_none()
        {
            burst = limit.deliveries;
            self.impose(rows::DELIVERY_BURST, PolicyValue::unsigned(burst));
        }
        Some(DeliveryRate { burst, ..rate })
    }
}

fn saturated(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

/// Turns the length limits into capacities. With `flow-control` overflow, a queue at its limit
/// blocks publishers instead of dropping messages.
fn lengths_as_capacity(settings: QueueSettings) -> QueueSettings {
    let smaller = |one: Option<u64>, other: Option<u64>| one.into_iter().chain(other).min();
    QueueSettings {
        capacity_bytes: smaller(settings.capacity_bytes, settings.max_length_bytes),
        capacity_messages: smaller(settings.capacity_messages, settings.max_length),
        max_length: None,
        max_length_bytes: None,
        ..settings
    }
}
