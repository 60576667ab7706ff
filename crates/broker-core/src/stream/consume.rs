//! Validates a `basic.consume` on a stream.

use amqp::{Table, Value};
use serde::{Deserialize, Serialize};

use super::filter::StreamFilter;
use super::start::StreamStart;
use crate::arguments::{
    CONSUMER_TIMEOUT, PRIORITY, STREAM_OFFSET, STREAM_OFFSET_NAME, invalid_argument,
    render_with_types, unacceptable_type, unsupported_argument,
};
use crate::names::{QueueName, VhostName};
use crate::refusal::{ArgumentError, Refusal, Result, StreamError};
use crate::settings::QueueKind;

const FILTER: &str = "x-stream-filter";
const MATCH_UNFILTERED: &str = "x-stream-match-unfiltered";

/// The maximum length of the name of a named offset, in bytes.
pub const OFFSET_NAME_BYTES_MAX: usize = 255;

/// The maximum number of named offsets of one stream.
pub const OFFSET_NAMES_MAX: usize = 10_000;

/// What a consumer of a stream asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumeRequest {
    /// Where the consumer starts, unless its named offset exists.
    pub start: StreamStart,
    /// The filter. `None` passes every message.
    pub filter: Option<StreamFilter>,
    /// The name under which the broker stores the consumer's position.
    pub offset_name: Option<Box<str>>,
}

impl ConsumeRequest {
    /// Validates a consumer in RabbitMQ's order. Unknown arguments are ignored.
    ///
    /// # Errors
    /// `Stream` without a prefetch or with `no_ack`; `InvalidArgument`; and `UnsupportedArgument`
    /// for a priority or a timeout.
    pub fn parse(
        arguments: &Table,
        prefetch: u16,
        no_ack: bool,
        queue: &QueueName,
        vhost: &VhostName,
    ) -> Result<Self> {
        if prefetch == 0 {
            return Err(Refusal::stream(StreamError::NoPrefetch, queue, vhost));
        }
        if no_ack {
            return Err(Refusal::stream(StreamError::NoAck, queue, vhost));
        }
        let mut unsupported = [PRIORITY, CONSUMER_TIMEOUT].into_iter();
        if let Some(key) = unsupported.find(|key| arguments.contains_key(key)) {
            return Err(unsupported_argument(key, QueueKind::Stream, queue, vhost));
        }
        Self::from_arguments(arguments)
            .map_err(|(key, why)| invalid_argument(key, why, queue, vhost))
    }

    fn from_arguments(arguments: &Table) -> Result<Self, (&'static str, ArgumentError)> {
        let match_unfiltered = optional(arguments, MATCH_UNFILTERED, |value| {
            value.as_bool().ok_or_else(|| unacceptable_type(value))
        })?;
        Ok(Self {
            start: optional(arguments, STREAM_OFFSET, parse_start)?.unwrap_or_default(),
            filter: optional(arguments, FILTER, |value| {
                StreamFilter::parse(value, match_unfiltered.unwrap_or_default())
            })?,
            offset_name: optional(arguments, STREAM_OFFSET_NAME, parse_offset_name)?,
        })
    }
}

/// Parses an argument if it is present. An error comes with the key.
fn optional<T>(
    arguments: &Table,
    key: &'static str,
    parse: impl FnOnce(&Value) -> Result<T, ArgumentError>,
) -> Result<Option<T>, (&'static str, ArgumentError)> {
    let parsed = arguments.get(key).map(parse).transpose();
    parsed.map_err(|why| (key, why))
}

fn parse_start(value: &Value) -> Result<StreamStart, ArgumentError> {
    StreamStart::from_argument(value).ok_or_else(|| {
        let shown = format!("{{{},{}}}", value.type_name(), render_with_types(value));
        ArgumentError::StreamOffset(shown.into())
    })
}

fn parse_offset_name(value: &Value) -> Result<Box<str>, ArgumentError> {
    let name = value.as_str().ok_or_else(|| unacceptable_type(value))?;
    if name.is_empty() || name.len() > OFFSET_NAME_BYTES_MAX {
        return Err(ArgumentError::NameLength(OFFSET_NAME_BYTES_MAX));
    }
    Ok(name.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(arguments: &Table, prefetch: u16, no_ack: bool) -> Result<ConsumeRequest, String> {
        ConsumeRequest::parse(arguments, prefetch, no_ack, &"s".into(), &"/".into())
            .map_err(|refusal| format!("{} {refusal}", refusal.code().number()))
    }

    fn with(key: &str, value: impl Into<Value>) -> Result<ConsumeRequest, String> {
        parse(&[(key, value.into())].into_iter().collect(), 1, false)
    }

    #[test]
    fn a_consumer_needs_a_prefetch_and_acks() {
        assert_eq!(
            parse(&Table::new(), 0, true).unwrap_err(),
            "406 consumer prefetch count is not set for stream queue 's' in vhost '/'"
        );
        assert_eq!(
            parse(&Table::new(), 1, true).unwrap_err(),
            "540 automatic acknowledgement not supported by stream queue 's' in vhost '/'"
        );
        assert_eq!(with(MATCH_UNFILTERED, true), Ok(ConsumeRequest::default()));
    }

    #[test]
    fn a_bad_argument_is_named_in_a_406() {
        assert_eq!(
            with(STREAM_OFFSET, "3").unwrap_err(),
            "406 invalid arg 'x-stream-offset' for queue 's' in vhost '/': \
             {invalid_stream_offset_arg,{longstr,<<\"3\">>}}"
        );
        for (key, value) in [
            (PRIORITY, Value::I32(1)),
            (CONSUMER_TIMEOUT, Value::I32(1)),
            (STREAM_OFFSET, Value::Void),
            (FILTER, Value::I32(1)),
            (FILTER, Value::Array(Vec::new())),
            (FILTER, Value::Array(vec![Value::Bool(true)])),
            (MATCH_UNFILTERED, "true".into()),
            (STREAM_OFFSET_NAME, "".into()),
            (STREAM_OFFSET_NAME, "n".repeat(256).as_str().into()),
            (STREAM_OFFSET_NAME, Value::I32(1)),
        ] {
            let text = with(key, value).unwrap_err();
            assert!(
                text.starts_with(&format!("406 invalid arg '{key}'")),
                "{text}"
            );
        }
    }
}
