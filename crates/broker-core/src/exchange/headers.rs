//! The headers exchange, whose bindings list the headers that a message must carry.
//!
//! Values are compared regardless of their width on the wire. Each binding is parsed once, when it
//! is created. `index` selects the bindings that a message is tested against.

mod index;

use amqp::{ShortString, Table, TableIndex, Value};

pub(crate) use self::index::HeadersTable;
use crate::arguments::render_value;
use crate::policy_value::ErlangBinary;
use crate::refusal::BindingError;

const X_MATCH: &str = "x-match";

/// A binding with more headers than this indexes those of a message before it looks for them.
const HEADERS_SEARCHED_MAX: usize = 32;

/// Whether all headers of the binding must match, or any one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MatchMode {
    All,
    Any,
}

/// A parsed headers binding.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct HeadersMatch {
    mode: MatchMode,
    /// The binding arguments that take part in matching.
    expected: Box<[(ShortString, Value)]>,
}

impl HeadersMatch {
    /// Parses the arguments of a binding.
    // rabbitmq docs: headers exchange, x-match
    pub(crate) fn parse(arguments: &Table) -> Result<Self, BindingError> {
        let (quantity, with_x) = parse_mode(arguments.get(X_MATCH))?;
        let takes_part =
            |key: &[u8]| key != X_MATCH.as_bytes() && (with_x || !key.starts_with(b"x-"));
        let wanted = arguments
            .iter()
            .filter(|(key, _)| takes_part(key.as_bytes()))
            .cloned()
            .collect();
        Ok(Self {
            mode: quantity,
            expected: wanted,
        })
    }

    /// Returns whether a message with these headers matches.
    pub(crate) fn matches(&self, headers: &Table) -> bool {
        if self.expected.len() <= HEADERS_SEARCHED_MAX {
            return self.matches_by(|key| headers.get(key));
        }
        let index = TableIndex::new(headers);
        self.matches_by(|key| index.get(key))
    }

    #[inline]
    fn matches_by<'a>(&self, header: impl Fn(&ShortString) -> Option<&'a Value>) -> bool {
        let mut found = self.expected.iter().map(|(key, wanted)| {
            header(key).is_some_and(|value| {
                // A void value only requires that the header is present.
                matches!(wanted, Value::Void) || same_value(wanted, value)
            })
        });
        match self.mode {
            MatchMode::All => found.all(|is_found| is_found),
            MatchMode::Any => found.any(|is_found| is_found),
        }
    }
}

/// Formats a value for this exchange's error texts, which show strings as Erlang binaries.
fn render_for_error(value: &Value) -> String {
    match value.as_bytes() {
        Some(bytes) => ErlangBinary(&String::from_utf8_lossy(bytes)).to_string(),
        None => render_value(value),
    }
}

fn parse_mode(mode: Option<&Value>) -> Result<(MatchMode, bool), BindingError> {
    let Some(value) = mode else {
        return Ok((MatchMode::All, false));
    };
    let Value::LongString(word) = value else {
        return Err(BindingError::HeadersMatchType {
            type_name: value.type_name().into(),
            value: render_for_error(value).into(),
        });
    };
    match word.as_bytes() {
        b"all" => Ok((MatchMode::All, false)),
        b"any" => Ok((MatchMode::Any, false)),
        b"all-with-x" => Ok((MatchMode::All, true)),
        b"any-with-x" => Ok((MatchMode::Any, true)),
        other => Err(BindingError::HeadersMatchValue(
            String::from_utf8_lossy(other).into(),
        )),
    }
}

/// Returns whether two values are equal, ignoring their width. An integer never equals a float, a
/// string or a boolean.
pub(crate) fn same_value(one: &Value, other: &Value) -> bool {
    if let (Some(one), Some(other)) = (one.as_i64(), other.as_i64()) {
        return one == other;
    }
    if let (Some(one), Some(other)) = (one.as_bytes(), other.as_bytes()) {
        return one == other;
    }
    if let (Some(one), Some(other)) = (as_float(one), as_float(other)) {
        return one == other;
    }
    match (one, other) {
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len()
                && one
                    .iter()
                    .zip(other)
                    .all(|(one, other)| same_value(one, other))
        }
        (Value::Table(one), Value::Table(other)) => same_table(one, other),
        _ => one == other,
    }
}

fn as_float(value: &Value) -> Option<f64> {
    match value {
        Value::F32(number) => Some(f64::from(*number)),
        Value::F64(number) => Some(*number),
        _ => None,
    }
}

fn same_table(one: &Table, other: &Table) -> bool {
    let covers = |one: &Table, other: &Table| {
        let other = TableIndex::new(other);
        one.iter()
            .all(|(key, value)| other.get(key).is_some_and(|found| same_value(value, found)))
    };
    one.len() == other.len() && covers(one, other) && covers(other, one)
}

#[cfg(test)]
mod tests {
    use amqp::ByteString;

    use super::*;

    fn check(one: impl Into<Value>, other: impl Into<Value>, same: bool) {
        let (one, other) = (one.into(), other.into());
        assert_eq!(same_value(&one, &other), same, "{one:?} {other:?}");
        assert_eq!(same_value(&other, &one), same, "{other:?} {one:?}");
    }

    fn table(entries: &[(&'static str, i64)]) -> Value {
        Value::Table(entries.iter().map(|(key, value)| (*key, *value)).collect())
    }

    #[test]
    fn numeric_widths_do_not_affect_equivalence() {
        check(1i8, 1i64, true);
        check(200u8, 200i16, true);
        check(1.5f32, 1.5f64, true);
        check("x", Value::ByteArray(ByteString::new(*b"x")), true);
        check(
            vec![Value::I8(1), Value::from("a")],
            vec![Value::I64(1), Value::from("a")],
            true,
        );
        check(Value::Timestamp(5), Value::Timestamp(5), true);
    }

    #[test]
    fn value_kinds_affect_equivalence() {
        check(1i64, 1.0f64, false);
        check(1i64, "1", false);
        check(true, 1i64, false);
        check(Value::Timestamp(5), 5i64, false);
        check(Value::Void, "", false);
        check(
            vec![Value::I8(1), Value::I8(2)],
            vec![Value::I8(2), Value::I8(1)],
            false,
        );
        check(vec![Value::I8(1)], vec![Value::I8(1), Value::I8(1)], false);
    }

    #[test]
    fn tables_are_the_same_in_any_order() {
        check(
            table(&[("a", 1), ("b", 2)]),
            table(&[("b", 2), ("a", 1)]),
            true,
        );
        check(table(&[("a", 1)]), table(&[("a", 2)]), false);
        check(table(&[("a", 1)]), table(&[("a", 1), ("b", 2)]), false);
    }
}
