//! Negotiates `channel_max`, `frame_max` and the heartbeat with `connection.tune` and `tune-ok`.

use amqp::protocol::{AMQPClass, connection};

use crate::options::{AmqpServerOptions, FRAME_SIZE_MIN};
use crate::protocol_error::TuneError;

/// The values that the server proposes in `connection.tune`.
#[derive(Clone, Copy, Debug)]
pub(super) struct TuneOffer {
    channel_max: u16,
    frame_max: u32,
    heartbeat_s: u16,
}

/// The negotiated values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TuneParameters {
    /// The limit on open channels, at least 1.
    pub(crate) channel_max: u16,
    /// The frame size limit in bytes, including the envelope.
    pub(crate) frame_max: u32,
    /// The heartbeat interval in seconds. 0 disables heartbeats.
    pub(crate) heartbeat_s: u16,
}

impl TuneOffer {
    pub(super) fn of(options: &AmqpServerOptions) -> Self {
        Self {
            channel_max: options.channel_max,
            frame_max: options.frame_max,
            heartbeat_s: options.heartbeat_s,
        }
    }

    pub(super) fn as_method(&self) -> AMQPClass {
        AMQPClass::Connection(connection::AMQPMethod::Tune(connection::Tune {
            channel_max: self.channel_max,
            frame_max: self.frame_max,
            heartbeat: self.heartbeat_s,
        }))
    }

    /// Validates `tune-ok` against the offer. The client's heartbeat is accepted even if it is
    /// larger than the one offered.
    // rabbitmq: validate_negotiated_integer_value
    pub(super) fn negotiate(
        &self,
        tune_ok: &connection::TuneOk,
    ) -> Result<TuneParameters, TuneError> {
        check_range(
            "frame_max",
            tune_ok.frame_max,
            FRAME_SIZE_MIN,
            self.frame_max,
        )?;
        check_range(
            "channel_max",
            tune_ok.channel_max.into(),
            1,
            self.channel_max.into(),
        )?;
        Ok(TuneParameters {
            channel_max: tune_ok.channel_max,
            frame_max: tune_ok.frame_max,
            heartbeat_s: tune_ok.heartbeat,
        })
    }
}

fn check_range(term: &'static str, value: u32, min: u32, max: u32) -> Result<(), TuneError> {
    match value {
        0 => Err(TuneError::NoLimit { term, max }),
        value if value > max => Err(TuneError::TooHigh { term, value, max }),
        value if value < min => Err(TuneError::TooLow { term, value, min }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settle(channel_max: u16, frame_max: u32, heartbeat: u16) -> Result<TuneParameters, String> {
        let offer = TuneOffer::of(&AmqpServerOptions::default());
        offer
            .negotiate(&connection::TuneOk {
                channel_max,
                frame_max,
                heartbeat,
            })
            .map_err(|error| error.to_string())
    }

    #[test]
    fn tune_ok_within_the_offer_is_accepted_as_sent() {
        let tuned = TuneParameters {
            channel_max: 1,
            frame_max: 4096,
            heartbeat_s: 600,
        };
        assert_eq!(settle(1, 4096, 600), Ok(tuned));
        let tuned = TuneParameters {
            channel_max: 2047,
            frame_max: 131_072,
            heartbeat_s: 0,
        };
        assert_eq!(settle(2047, 131_072, 0), Ok(tuned));
    }

    #[test]
    fn tune_ok_outside_the_offer_is_refused_with_a_reason() {
        for (channel_max, frame_max, text) in [
            (
                0,
                8192,
                "channel_max = 0 (no limit) is higher than the maximum allowed value (2047)",
            ),
            (
                2048,
                8192,
                "channel_max = 2048 is higher than the maximum allowed value (2047)",
            ),
            (
                1,
                0,
                "frame_max = 0 (no limit) is higher than the maximum allowed value (131072)",
            ),
            (
                1,
                131_073,
                "frame_max = 131073 is higher than the maximum allowed value (131072)",
            ),
            (
                1,
                4095,
                "frame_max = 4095 is lower than the minimum allowed value (4096)",
            ),
        ] {
            assert_eq!(
                settle(channel_max, frame_max, 60),
                Err(format!("negotiated {text}"))
            );
        }
    }
}
