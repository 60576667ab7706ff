//! Selects the messages of a stream by the filter value that their publisher gave them.

use amqp::{Properties, Value};
use serde::{Deserialize, Serialize};

use crate::refusal::ArgumentError;

/// The header in which a publisher gives a message its filter value.
pub const FILTER_VALUE_HEADER: &str = "x-stream-filter-value";

/// The maximum number of values in one filter.
pub const FILTER_VALUES_MAX: usize = 4096;

/// An exact filter: a message passes if its filter value is one of a set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamFilter {
    /// Sorted, for a binary search.
    values: Vec<Vec<u8>>,
    /// Whether messages without a filter value pass.
    match_unfiltered: bool,
}

impl StreamFilter {
    /// Parses the value of `x-stream-filter`: a string or an array of strings.
    pub(super) fn parse(value: &Value, match_unfiltered: bool) -> Result<Self, ArgumentError> {
        let elements = value.as_array().unwrap_or(std::slice::from_ref(value));
        if elements.is_empty() || elements.len() > FILTER_VALUES_MAX {
            return Err(ArgumentError::FilterValueCount(FILTER_VALUES_MAX));
        }
        let mut values = Vec::with_capacity(elements.len());
        for element in elements {
            let Some(bytes) = element.as_bytes() else {
                return Err(ArgumentError::UnacceptableType(element.type_name().into()));
            };
            values.push(bytes.to_vec());
        }
        values.sort_unstable();
        Ok(Self {
            values,
            match_unfiltered,
        })
    }

    /// Returns whether a message passes. A filter value that is not a string counts as none.
    pub fn matches(&self, properties: Properties<'_>) -> bool {
        let header = properties.header(FILTER_VALUE_HEADER);
        match header.as_ref().and_then(Value::as_bytes) {
            Some(value) => self
                .values
                .binary_search_by(|own| own.as_slice().cmp(value))
                .is_ok(),
            None => self.match_unfiltered,
        }
    }
}

#[cfg(test)]
mod tests {
    use amqp::{PropertiesBuilder, Table};

    use super::*;

    fn passes(filter: &StreamFilter, value: impl Into<Value>) -> bool {
        let headers: Table = [(FILTER_VALUE_HEADER, value.into())].into_iter().collect();
        let raw = PropertiesBuilder::new().headers(&headers).build();
        filter.matches(Properties::trusted(&raw))
    }

    #[test]
    fn a_message_passes_if_its_whole_value_is_listed() {
        let values = Value::Array(vec!["south".into(), "a,b".into(), "north".into()]);
        let filter = StreamFilter::parse(&values, false).unwrap();
        for value in ["north", "south", "a,b"] {
            assert!(passes(&filter, value), "{value}");
        }
        for value in ["North", "nort", "a", ""] {
            assert!(!passes(&filter, value), "{value}");
        }
        assert!(!filter.matches(Properties::empty()));
    }

    #[test]
    fn match_unfiltered_adds_only_messages_without_a_value() {
        let filter = StreamFilter::parse(&"north".into(), true).unwrap();
        assert!(filter.matches(Properties::empty()));
        assert!(passes(&filter, Value::I32(1)));
        assert!(!passes(&filter, "south"));
    }
}
