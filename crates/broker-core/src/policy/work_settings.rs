//! Merges the work queue settings of a queue.
//!
//! In a conflict the smaller number wins, and otherwise the argument. Of two rates the slower one
//! wins, with its period. A vhost default applies only where neither an argument nor a policy sets
//! its key.

use amqp::Table;

use super::work_keys::{WORK_KEYS, valid_argument};
use super::{Definition, Policy};
use crate::policy_value::PolicyValue;
use crate::settings::SettingOrigin;
use crate::work_queue::{
    DEDUPLICATION_HEADER_DEFAULT, DEDUPLICATION_MAX_KEYS_DEFAULT, DeduplicationKeep,
    DeduplicationSettings, DeliveryRate, GroupSettings, KeySource, WorkSettings,
};

/// A value that is in effect, with its key and its origin.
pub(super) type Chosen = (&'static str, PolicyValue, SettingOrigin);

/// The work queue keys of one origin.
struct Layer {
    values: Definition,
    origin: SettingOrigin,
}

impl Layer {
    fn number(&self, key: &str) -> Option<u64> {
        u64::try_from(self.values.get(key)?.as_integer()?).ok()
    }

    fn rate(&self) -> Option<DeliveryRate> {
        rate_of(|key| self.values.get(key))
    }
}

/// Returns the rate that a definition sets, with the default burst.
pub(super) fn rate_of<'a>(get: impl Fn(&str) -> Option<&'a PolicyValue>) -> Option<DeliveryRate> {
    let number = |key| u64::try_from(get(key)?.as_integer()?).ok();
    Some(DeliveryRate::new(
        number("delivery-rate")?,
        number("delivery-rate-period"),
    ))
}

/// Returns the settings, unless they enable nothing, and the values that are in effect.
pub(super) fn work_settings(
    arguments: &Table,
    [policy, operator]: [Option<&Policy>; 2],
    vhost_defaults: &Definition,
) -> (Option<WorkSettings>, Vec<Chosen>) {
    let argument = |key: &'static str| Some((key.into(), valid_argument(arguments, key)?));
    let mut layers = vec![Layer {
        values: WORK_KEYS.into_iter().filter_map(argument).collect(),
        origin: SettingOrigin::Argument,
    }];
    let mut add = |definition: &Definition, origin| {
        let own = |key: &'static str| Some((key.into(), definition.get(key)?.clone()));
        let values = WORK_KEYS.into_iter().filter_map(own).collect();
        layers.push(Layer { values, origin });
    };
    if let Some(policy) = policy {
        add(
            &policy.definition,
            SettingOrigin::Policy(policy.name.clone()),
        );
    }
    add(vhost_defaults, SettingOrigin::VhostDefault);
    if let Some(policy) = operator {
        add(
            &policy.definition,
            SettingOrigin::OperatorPolicy(policy.name.clone()),
        );
    }
    let mut merger = WorkMerger {
        layers: &layers,
        chosen: Vec::new(),
    };
    let settings = WorkSettings {
        deduplication: merger.deduplication(),
        groups: merger.groups(),
        rate: merger.rate(),
        max_unacked: merger.smallest("max-unacked", |number| number),
    };
    let is_used = settings != WorkSettings::default();
    (is_used.then_some(settings), merger.chosen)
}

struct WorkMerger<'a> {
    /// In order of precedence.
    layers: &'a [Layer],
    chosen: Vec<Chosen>,
}

impl<'a> WorkMerger<'a> {
    fn deduplication(&mut self) -> Option<DeduplicationSettings> {
        self.first(&["message-deduplication"])?
            .1
            .as_bool()
            .filter(|is_on| *is_on)?;
        let keys = ["deduplication-header", "deduplication-property"];
        let source = self.source(keys, KeySource::parse_deduplication_property);
        let keep = self.first(&["deduplication-keep"]);
        let keep = keep.and_then(|(_, word)| DeduplicationKeep::parse(word.as_text()?));
        let window_ms = match keep {
            Some(DeduplicationKeep::Last) => None,
            _ => self.smallest("deduplication-window", |number| number),
        };
        let max_keys = self.smallest("deduplication-max-keys", |number| number);
        Some(DeduplicationSettings {
            source: source
                .unwrap_or_else(|| KeySource::Header(DEDUPLICATION_HEADER_DEFAULT.into())),
            window_ms: window_ms.unwrap_or(0),
            max_keys: max_keys.unwrap_or(DEDUPLICATION_MAX_KEYS_DEFAULT),
            keep: keep.unwrap_or_default(),
        })
    }

    fn groups(&mut self) -> Option<GroupSettings> {
        let source = self.source(
            ["group-header", "group-property"],
            KeySource::parse_group_property,
        )?;
        // An operator policy only lowers a limit, and the default of 1 is the lowest.
        let has_own_limit = self
            .candidates("group-max-unacked")
            .any(|layer| !matches!(layer.origin, SettingOrigin::OperatorPolicy(_)));
        // 0 means unlimited, so it ranks last.
        let rank = |number: u64| number.wrapping_sub(1);
        let limit = has_own_limit.then(|| self.smallest("group-max-unacked", rank));
        let limit = limit.flatten().unwrap_or(1);
        Some(GroupSettings {
            source,
            max_unacked: (limit > 0).then(|| u32::try_from(limit).unwrap_or(u32::MAX)),
        })
    }

    fn rate(&mut self) -> Option<DeliveryRate> {
        let rates = self.candidates("delivery-rate");
        let rates = rates.filter_map(|layer| Some((layer, layer.rate()?)));
        let (layer, rate) = rates.reduce(|slowest, next| {
            if next.1.is_slower_than(&slowest.1) {
                next
            } else {
                slowest
            }
        })?;
        self.choose("delivery-rate", layer);
        self.choose("delivery-rate-period", layer);
        let burst = self.smallest("delivery-burst", |number| number);
        Some(DeliveryRate {
            burst: burst.unwrap_or(rate.burst),
            ..rate
        })
    }

    /// Returns the header or the property of the first layer that names either.
    fn source(
        &mut self,
        [header, property]: [&'static str; 2],
        parse: fn(&str) -> Option<KeySource>,
    ) -> Option<KeySource> {
        match self.first(&[header, property])? {
            (key, name) if key == header => Some(KeySource::Header(name.as_text()?.into())),
            (_, word) => parse(word.as_text()?),
        }
    }

    /// Returns the layers that set a key. The vhost defaults count only if no layer before them does.
    fn candidates(&self, key: &'static str) -> impl Iterator<Item = &'a Layer> + use<'a> {
        let setting = self
            .layers
            .iter()
            .filter(move |layer| layer.values.contains_key(key));
        let counts =
            |(at, layer): &(usize, &Layer)| *at == 0 || layer.origin != SettingOrigin::VhostDefault;
        setting.enumerate().filter(counts).map(|(_, layer)| layer)
    }

    /// Returns the first of these keys in the first layer that sets any, with its value.
    fn first(&mut self, keys: &[&'static str]) -> Option<(&'static str, &'a PolicyValue)> {
        let layers = self.layers;
        let mut all = layers
            .iter()
            .flat_map(|layer| keys.iter().map(move |key| (*key, layer)));
        all.find_map(|(key, layer)| Some((key, self.choose(key, layer)?)))
    }

    /// Returns the number with the lowest rank.
    fn smallest(&mut self, key: &'static str, rank: impl Fn(u64) -> u64) -> Option<u64> {
        let layer = self
            .candidates(key)
            .min_by_key(|layer| layer.number(key).map(&rank))?;
        self.choose(key, layer);
        layer.number(key)
    }

    fn choose(&mut self, key: &'static str, layer: &'a Layer) -> Option<&'a PolicyValue> {
        let value = layer.values.get(key)?;
        self.chosen.push((key, value.clone(), layer.origin.clone()));
        Some(value)
    }
}
