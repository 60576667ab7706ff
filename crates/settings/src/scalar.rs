//! Scalar setting types: sizes, durations, listen addresses, watermarks, limits and enums.
//!
//! Each type parses the forms that its documentation lists, and prints a form that it can parse
//! again. A [`ScalarError`] has no file or key; the caller adds them.

mod address_range;
mod byte_size;
mod count_limit;
mod duration;
mod enums;
mod listen;
mod secret;
mod size_limit;
mod timeout;
mod watermark;

pub use address_range::AddressRange;
pub use byte_size::ByteSize;
pub use count_limit::CountLimit;
pub use duration::{TimeSpan, as_age};
pub use enums::{
    ClientCertificates, DeadLetterStrategy, DelayedRetry, DeliveryLimitCounts, DeliveryLimitCycles,
    FlowSignalMode, HttpMethod, ListenerName, LogFormat, LoginFrom, PasswordHashing, QueueType,
    SanType, TimeoutAction, TlsVersion,
};
pub use listen::{Listen, Port};
pub use secret::Secret;
pub use size_limit::SizeLimit;
pub use timeout::Timeout;
pub use watermark::Watermark;

/// An error from parsing a scalar.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{found:?} is not {expected}{}", hint.as_deref().map(|h| format!(": {h}")).unwrap_or_default())]
pub struct ScalarError {
    /// The text as written.
    pub found: String,
    /// A description of the valid values, worded to follow "expected".
    pub expected: &'static str,
    /// What to write instead, if that can be inferred from the text.
    pub hint: Option<String>,
}

impl ScalarError {
    fn new(found: impl Into<String>, expected: &'static str) -> Self {
        Self {
            found: found.into(),
            expected,
            hint: None,
        }
    }

    fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}

/// Separates the message from the hint in a serde error, which can carry only text.
pub(crate) const HINT_MARK: &str = " (hint) ";

/// Whether the text means `off`. Tools that read YAML 1.1, such as Helm, turn `off` into `false`.
pub(crate) fn is_off(text: &str) -> bool {
    matches!(text, "off" | "false")
}

/// Implements `Serialize` with `Display` and `Deserialize` with `FromStr`. A YAML number is parsed
/// from its digits, and `false` is read as `off` if the type has that value. Anything else is a
/// type error that quotes `EXPECTED`, so `true` or `[]` is never treated as a string.
macro_rules! serde_as_text {
    ($type:ty) => {
        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
                struct Read;
                impl serde::de::Visitor<'_> for Read {
                    type Value = $type;

                    fn expecting(&self, f: &mut std::fmt::Formatter) -> std::fmt::Result {
                        f.write_str(<$type>::EXPECTED)
                    }

                    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<$type, E> {
                        text.parse().map_err(|e| crate::scalar::to_serde_error(&e))
                    }

                    fn visit_bool<E: serde::de::Error>(self, value: bool) -> Result<$type, E> {
                        let off = "off".parse().ok().filter(|_| !value);
                        off.ok_or_else(|| {
                            E::invalid_type(serde::de::Unexpected::Bool(value), &self)
                        })
                    }

                    fn visit_i64<E: serde::de::Error>(self, number: i64) -> Result<$type, E> {
                        self.visit_str(&number.to_string())
                    }

                    fn visit_u64<E: serde::de::Error>(self, number: u64) -> Result<$type, E> {
                        self.visit_str(&number.to_string())
                    }

                    fn visit_f64<E: serde::de::Error>(self, number: f64) -> Result<$type, E> {
                        self.visit_str(&number.to_string())
                    }
                }
                source.deserialize_any(Read)
            }
        }
    };
}
pub(crate) use serde_as_text;

/// Converts the error to the format of serde's "invalid value" message, with the hint after
/// [`HINT_MARK`].
pub(crate) fn to_serde_error<E: serde::de::Error>(error: &ScalarError) -> E {
    let ScalarError {
        found,
        expected,
        hint,
    } = error;
    let hint = hint
        .as_ref()
        .map(|hint| format!("{HINT_MARK}{hint}"))
        .unwrap_or_default();
    E::custom(format!(
        "invalid value: {found:?}, expected {expected}{hint}"
    ))
}

/// Reads a log level, in which `false` stands for `off`.
pub(crate) fn log_level<'de, D>(deserializer: D) -> Result<String, D::Error>
where
    D: serde::Deserializer<'de>,
{
    let level = match <serde_yaml::Value as serde::Deserialize>::deserialize(deserializer)? {
        serde_yaml::Value::Bool(false) => "false".to_owned(),
        other => serde::Deserialize::deserialize(other).map_err(serde::de::Error::custom)?,
    };
    Ok(if is_off(&level) {
        "off".to_owned()
    } else {
        level
    })
}

/// Deserializes a floating-point factor or null. Options and variables give it as a string.
pub(crate) fn factor<'de, D>(deserializer: D) -> Result<Option<f64>, D::Error>
where
    D: serde::Deserializer<'de>,
{
    #[derive(serde::Deserialize)]
    #[serde(untagged, expecting = "invalid value: this, expected a number or null")]
    enum Written {
        Number(f64),
        Text(String),
    }
    let written: Option<Written> = serde::Deserialize::deserialize(deserializer)?;
    match written {
        None => Ok(None),
        Some(Written::Number(number)) => Ok(Some(number)),
        Some(Written::Text(text)) if text == "null" => Ok(None),
        Some(Written::Text(text)) => text.parse().map(Some).map_err(|_| {
            serde::de::Error::invalid_value(serde::de::Unexpected::Str(&text), &"a number or null")
        }),
    }
}

#[cfg(test)]
mod tests;
