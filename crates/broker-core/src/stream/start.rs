//! Where a consumer of a stream starts: the values of `x-stream-offset`.

use std::ops::Range;

use amqp::Value;
use serde::{Deserialize, Serialize};

use crate::time::{Millis, Timestamp};

/// The position at which a reader asks to start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamStart {
    /// The oldest retained message.
    First,
    /// The newest message.
    Last,
    /// The first message that is published from now on.
    #[default]
    Next,
    /// This offset. The reader waits for it if it lies beyond the end.
    Offset(u64),
    /// The first message that arrived at or after this time.
    Time(Timestamp),
    /// The first message that is at most this old.
    Age(Millis),
}

/// A start position, resolved as far as is possible without reading the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seek {
    /// Start at this offset, which may lie beyond the end.
    Offset(u64),
    /// Start at the first retained message that arrived at or after this time, or at the end if
    /// there is none.
    Time(Timestamp),
}

impl StreamStart {
    /// Parses the value of `x-stream-offset`. An integer is never a time, and a string is never an
    /// offset.
    // rabbitmq docs: streams, consuming
    pub fn from_argument(value: &Value) -> Option<Self> {
        if let Some(offset) = value.as_i64() {
            return Some(u64::try_from(offset).map_or(Self::First, Self::Offset));
        }
        match value {
            Value::Timestamp(seconds) => Some(Self::Time(Timestamp(seconds.saturating_mul(1000)))),
            other => Self::from_word(other.as_str()?),
        }
    }

    /// Parses `first`, `last`, `next` or an age such as `15m`.
    pub fn from_word(word: &str) -> Option<Self> {
        match word {
            "first" => Some(Self::First),
            "last" => Some(Self::Last),
            "next" => Some(Self::Next),
            age => Millis::parse_age(age).map(Self::Age),
        }
    }

    /// Resolves the position in a stream that has the offsets `retained`. The value of the reader's
    /// named offset, `stored`, takes precedence.
    ///
    /// A stored offset is returned even if retention has passed it, so that
    /// [`StreamCursor::skip_dropped`](super::StreamCursor::skip_dropped) reports the loss. This is
    /// the only case in which the result is below `retained.start`.
    pub fn resolve(self, stored: Option<u64>, retained: Range<u64>, now: Timestamp) -> Seek {
        if let Some(offset) = stored {
            return Seek::Offset(offset);
        }
        let offset = match self {
            Self::First => retained.start,
            Self::Last => retained.end.saturating_sub(1),
            Self::Next => retained.end,
            Self::Offset(offset) => offset,
            Self::Time(time) => return Seek::Time(time),
            Self::Age(age) => return Seek::Time(Timestamp(now.0.saturating_sub(age.0))),
        };
        Seek::Offset(offset.max(retained.start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seek(value: impl Into<Value>, retained: Range<u64>) -> Option<Seek> {
        let start = StreamStart::from_argument(&value.into())?;
        Some(start.resolve(None, retained, Timestamp(100_000)))
    }

    #[test]
    fn every_form_resolves_within_the_retained_offsets() {
        let at = |offset| Some(Seek::Offset(offset));
        assert_eq!(seek("first", 5..9), at(5));
        assert_eq!(seek("last", 5..9), at(8));
        assert_eq!(seek("last", 5..5), at(5));
        assert_eq!(seek("last", 0..0), at(0));
        assert_eq!(seek("next", 5..9), at(9));
        assert_eq!(seek(Value::I8(6), 5..9), at(6));
        assert_eq!(seek(Value::I32(2), 5..9), at(5));
        assert_eq!(seek(Value::I64(-1), 5..9), at(5));
        assert_eq!(seek(Value::U32(20), 5..9), at(20));
        let time = |ms| Some(Seek::Time(Timestamp(ms)));
        assert_eq!(seek(Value::Timestamp(7), 5..9), time(7000));
        assert_eq!(seek("1m", 5..9), time(40_000));
        assert_eq!(seek("1Y", 5..9), time(0));
    }

    #[test]
    fn other_values_are_invalid() {
        for word in ["3", "FIRST", "1d", "0s", ""] {
            assert_eq!(seek(word, 0..1), None, "{word}");
        }
        for value in [Value::F64(1.0), Value::Bool(true), Value::Void] {
            assert_eq!(seek(value, 0..1), None);
        }
    }

    #[test]
    fn a_stored_offset_takes_precedence() {
        let seek = StreamStart::Next.resolve(Some(2), 5..9, Timestamp(0));
        assert_eq!(seek, Seek::Offset(2));
    }
}
