//! Reads the keys of a runtime parameter, and reports errors with RabbitMQ's texts.

use std::time::Duration;

use amqp::{SHORT_STRING_BYTES_MAX, Table};
use broker_core::link_keys::URIS_MAX;
use broker_core::parameter_error::{ERROR_BYTES_MAX, Expected, ParameterError};
use broker_core::policy_value::PolicyValue;
use broker_core::secrets::{link_entry, link_value, uri_address};
use broker_core::value_checks::table_of;

use crate::forward::AckMode;
use crate::uri::LinkUri;

/// The longest delay or duration: ten years.
const SECONDS_MAX: f64 = 10.0 * 365.0 * 86_400.0;

/// The errors of a parameter, without its passwords. `Display` gives the reason of the HTTP API.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Validation failed\n\n{}\n", join(.errors, "\n"))]
pub struct InvalidParameter {
    /// One line for each error.
    pub errors: Vec<ParameterError>,
}

impl InvalidParameter {
    /// Returns the errors on one line.
    pub fn summary(&self) -> String {
        join(&self.errors, "; ")
    }
}

fn join(errors: &[ParameterError], separator: &str) -> String {
    let lines: Vec<String> = errors.iter().map(ToString::to_string).collect();
    lines.join(separator)
}

/// Reads a parameter key by key. Each method returns `None` if its key is missing or invalid, and
/// records an error if it is invalid. A key that no method has asked for is an error too.
pub struct ParameterReader<'a> {
    name: &'a str,
    entries: &'a [(Box<str>, PolicyValue)],
    known: Vec<String>,
    errors: Vec<ParameterError>,
}

impl<'a> ParameterReader<'a> {
    /// Starts reading the value of the parameter `name`.
    pub fn new(name: &'a str, value: &'a PolicyValue) -> Self {
        let mut reader = Self {
            name,
            entries: &[],
            known: Vec::new(),
            errors: Vec::new(),
        };
        match value {
            PolicyValue::Map(entries) => reader.entries = entries,
            other => reader.add_error(format!("{name} not a list {}", link_value(other))),
        }
        reader
    }

    /// Records an error. The text must not contain a password.
    pub fn add_error(&mut self, text: impl Into<String>) {
        self.record(ParameterError::Other(text.into()));
    }

    pub(crate) fn record(&mut self, error: ParameterError) {
        self.errors.push(error.truncated());
    }

    /// Returns whether the key is present, whatever its value is.
    pub fn has(&self, key: &str) -> bool {
        self.entries.iter().any(|(name, _)| &**name == key)
    }

    /// Records an error if the key is missing.
    pub fn require(&mut self, key: &str) {
        if !self.has(key) {
            self.add_error(format!("Key \"{key}\" not found in {}", self.name));
        }
    }

    /// Reads a key with `convert`. `expected` completes the text "KEY should be".
    pub fn read<T>(
        &mut self,
        key: &str,
        expected: &str,
        convert: impl FnOnce(&'a PolicyValue) -> Option<T>,
    ) -> Option<T> {
        self.read_as(key, Expected::Other(expected.to_owned()), convert)
    }

    fn read_as<T>(
        &mut self,
        key: &str,
        expected: Expected,
        convert: impl FnOnce(&'a PolicyValue) -> Option<T>,
    ) -> Option<T> {
        let value = self.value(key)?;
        let converted = convert(value);
        if converted.is_none() {
            let entry = link_entry(key, value);
            self.record(ParameterError::wrong_value(key, expected, &entry));
        }
        converted
    }

    /// Returns the value of a key, of any type.
    pub fn value(&mut self, key: &str) -> Option<&'a PolicyValue> {
        self.known.push(key.to_owned());
        let mut entries = self.entries.iter();
        let (_, value) = entries.find(|(name, _)| &**name == key)?;
        Some(value)
    }

    /// Reads a text of any length.
    pub fn text(&mut self, key: &str) -> Option<&'a str> {
        self.read_as(key, Expected::Text, PolicyValue::as_text)
    }

    /// Reads a text of at most 255 bytes, such as a name or a routing key.
    pub fn name(&mut self, key: &str) -> Option<String> {
        let text = self.text(key)?;
        if text.len() > SHORT_STRING_BYTES_MAX {
            self.add_error(format!("{key} should be at most 255 bytes long"));
            return None;
        }
        Some(text.to_owned())
    }

    /// Reads a boolean.
    pub fn boolean(&mut self, key: &str) -> Option<bool> {
        self.read_as(key, Expected::Boolean, PolicyValue::as_bool)
    }

    /// Reads any number.
    pub(crate) fn number(&mut self, key: &str) -> Option<f64> {
        self.read_as(key, Expected::Number, as_number)
    }

    /// Reads a whole number from 0 to `max`.
    pub fn integer<N: TryFrom<i64> + Into<u64> + Copy>(&mut self, key: &str, max: N) -> Option<N> {
        self.number(key)?;
        let max: u64 = max.into();
        self.read(key, &format!("a whole number from 0 to {max}"), |value| {
            let number = N::try_from(value.as_integer()?).ok()?;
            let wide: u64 = number.into();
            (wide <= max).then_some(number)
        })
    }

    /// Reads a number of seconds, which may have a fraction.
    pub fn seconds(&mut self, key: &str) -> Option<Duration> {
        let seconds = self.number(key)?;
        self.read(key, &format!("from 0 to {SECONDS_MAX}"), |_| {
            let duration = Duration::try_from_secs_f64(seconds).ok();
            duration.filter(|_| seconds <= SECONDS_MAX)
        })
    }

    /// Reads one of several words.
    pub fn one_of(&mut self, key: &str, words: &[&'static str]) -> Option<&'static str> {
        let atom = |word: &&str| {
            if word.contains('-') {
                format!("'{word}'")
            } else {
                (*word).to_owned()
            }
        };
        let atoms: Vec<String> = words.iter().map(atom).collect();
        self.read(key, &format!("one of [{}]", atoms.join(",")), |value| {
            let text = value.as_text()?;
            words.iter().copied().find(|word| *word == text)
        })
    }

    /// Reads the key `ack-mode`.
    pub fn ack_mode(&mut self) -> Option<AckMode> {
        let word = self.one_of("ack-mode", &["no-ack", "on-publish", "on-confirm"])?;
        Some(match word {
            "no-ack" => AckMode::NoAck,
            "on-publish" => AckMode::OnPublish,
            _ => AckMode::OnConfirm,
        })
    }

    /// Reads a map as a table of arguments.
    pub fn table(&mut self, key: &str) -> Option<Table> {
        self.read(key, "a map", |value| match value {
            PolicyValue::Map(_) => table_of(value, key).ok(),
            // rabbitmq: exports an empty map as an empty list
            PolicyValue::List(items) if items.is_empty() => Some(Table::new()),
            _ => None,
        })
    }

    /// Reads a URI or a list of URIs. The result is never empty.
    pub fn uris(&mut self, key: &str) -> Option<Vec<LinkUri>> {
        let texts = self.texts(key, "URI")?;
        let mut uris = Vec::new();
        for text in &texts {
            match text.parse::<LinkUri>() {
                Ok(uri) => uris.push(uri),
                Err(why) => {
                    let mut address = uri_address(text);
                    address.truncate(address.floor_char_boundary(ERROR_BYTES_MAX / 2));
                    self.add_error(format!("\"{address}\" not a valid URI: {why}"));
                }
            }
        }
        (uris.len() == texts.len()).then_some(uris)
    }

    /// Reads a text for each URI of a link: one, or a list.
    pub(crate) fn texts(&mut self, key: &str, noun: &str) -> Option<Vec<&'a str>> {
        let expected = format!("a {noun} or a list of 1 to {URIS_MAX} {noun}s");
        self.read(key, &expected, |value| match value {
            PolicyValue::Text(text) => Some(vec![&**text]),
            PolicyValue::List(items) if (1..=URIS_MAX).contains(&items.len()) => {
                items.iter().map(PolicyValue::as_text).collect()
            }
            _ => None,
        })
    }

    /// Returns whether it has been asked for exactly these keys.
    pub(crate) fn knows_exactly(&self, keys: &[&str]) -> bool {
        self.known.iter().all(|key| keys.contains(&key.as_str()))
            && keys
                .iter()
                .all(|key| self.known.iter().any(|own| own == key))
    }

    /// Ends the reading.
    ///
    /// # Errors
    /// An error was recorded, or a key is unknown.
    pub fn finish(mut self) -> Result<(), InvalidParameter> {
        let entries = self.entries.iter();
        let unknown: Vec<String> = entries
            .filter(|(key, _)| !self.known.iter().any(|known| **known == **key))
            .map(|(key, value)| {
                let entry = link_entry(key, value);
                format!("{{{},{entry}}}", PolicyValue::text(key))
            })
            .collect();
        if !unknown.is_empty() {
            let (terms, name) = (unknown.join(","), self.name);
            self.record(ParameterError::UnknownKeys(format!("[{terms}] in {name}")));
        }
        if self.errors.is_empty() {
            Ok(())
        } else {
            Err(InvalidParameter {
                errors: self.errors,
            })
        }
    }
}

fn as_number(value: &PolicyValue) -> Option<f64> {
    match value {
        PolicyValue::Integer(number) => Some(*number as f64),
        PolicyValue::Float(number) => Some(*number),
        _ => None,
    }
}
