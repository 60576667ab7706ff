//! The message properties that `dest-publish-properties` overrides.

use amqp::PropertiesBuilder;
use broker_core::policy_value::PolicyValue;

use crate::parameter::ParameterReader;

const TEXT_PROPERTIES: [&str; 10] = [
    "content_type",
    "content_encoding",
    "correlation_id",
    "reply_to",
    "expiration",
    "message_id",
    "type",
    "user_id",
    "app_id",
    "cluster_id",
];

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct PropertyOverrides {
    texts: Vec<(&'static str, String)>,
    delivery_mode: Option<u8>,
    priority: Option<u8>,
    timestamp: Option<u64>,
}

impl PropertyOverrides {
    pub(super) fn read(outer: &mut ParameterReader<'_>, key: &str) -> Option<Self> {
        let value = outer.value(key)?;
        // rabbitmq: exports an empty map as an empty list
        if matches!(value, PolicyValue::List(items) if items.is_empty()) {
            return None;
        }
        let mut keys = ParameterReader::new(key, value);
        let texts = TEXT_PROPERTIES.into_iter();
        let overrides = Self {
            texts: texts
                .filter_map(|name| Some((name, keys.name(name)?)))
                .collect(),
            delivery_mode: keys.integer("delivery_mode", 2),
            priority: keys.integer("priority", u8::MAX),
            timestamp: keys.integer("timestamp", u64::MAX),
        };
        if let Err(invalid) = keys.finish() {
            for reason in invalid.errors {
                outer.record(reason);
            }
        }
        Some(overrides)
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn sets_user_id(&self) -> bool {
        self.texts.iter().any(|(name, _)| *name == "user_id")
    }

    pub(super) fn apply<'a>(&self, mut builder: PropertiesBuilder<'a>) -> PropertiesBuilder<'a> {
        for (name, text) in &self.texts {
            builder = match *name {
                "content_type" => builder.content_type(text),
                "content_encoding" => builder.content_encoding(text),
                "correlation_id" => builder.correlation_id(text),
                "reply_to" => builder.reply_to(text),
                "expiration" => builder.expiration(text),
                "message_id" => builder.message_id(text),
                "type" => builder.type_(text),
                "user_id" => builder.user_id(text),
                "app_id" => builder.app_id(text),
                _ => builder.cluster_id(text),
            };
        }
        if let Some(mode) = self.delivery_mode {
            builder = builder.delivery_mode(mode);
        }
        if let Some(priority) = self.priority {
            builder = builder.priority(priority);
        }
        if let Some(seconds) = self.timestamp {
            builder = builder.timestamp(seconds);
        }
        builder
    }
}
