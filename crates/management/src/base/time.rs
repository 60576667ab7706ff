//! The clocks of `platform::clock`, and timestamps in RabbitMQ's format. A time is broker time until it
//! is put into a response.
//!
//! The formatting of `time` ends at the year 9999, which a token's expiry or a delay can exceed.

use std::time::Duration;

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

pub(crate) use platform::clock::{from_wall_ms, now_ms, system_ms, to_wall_ms, wall_ms};

/// The Gregorian calendar repeats after 400 years, which have 146,097 days.
const CYCLE_YEARS: u64 = 400;
const CYCLE_MS: u64 = 146_097 * 86_400_000;

/// Formats a broker time as a date.
pub(crate) fn date_of(at_ms: u64) -> String {
    iso8601(to_wall_ms(at_ms))
}

/// Formats a wall time as ISO 8601 with milliseconds, in UTC.
pub(crate) fn iso8601(at_ms: u64) -> String {
    // The library ends at the year 9999, so whole cycles are counted separately.
    let time = OffsetDateTime::UNIX_EPOCH + Duration::from_millis(at_ms % CYCLE_MS);
    let year = u64::from(time.year().unsigned_abs()) + at_ms / CYCLE_MS * CYCLE_YEARS;
    let (month, day) = (u8::from(time.month()), time.day());
    let (hour, minute, second, millis) = time.to_hms_milli();
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{millis:03}+00:00")
}

/// Parses a time in RFC 3339's format, or a number of milliseconds since the epoch. Returns the
/// latter; an earlier time becomes 0.
pub(crate) fn parse_time(text: &str) -> Option<u64> {
    if let Ok(ms) = text.parse() {
        return Some(ms);
    }
    let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    Some(u64::try_from(time.unix_timestamp_nanos() / 1_000_000).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_in_utc_with_milliseconds() {
        assert_eq!(iso8601(0), "1970-01-01T00:00:00.000+00:00");
        assert_eq!(iso8601(951_782_400_001), "2000-02-29T00:00:00.001+00:00");
        assert_eq!(iso8601(1_796_072_680_883), "2026-11-30T21:04:40.883+00:00");
    }

    #[test]
    fn a_time_is_parsed_with_its_zone() {
        assert_eq!(parse_time(&iso8601(951_782_400_001)), Some(951_782_400_001));
        assert_eq!(parse_time("1970-01-01T02:00:01+02:00"), Some(1000));
        assert_eq!(parse_time("1969-01-01T00:00:00Z"), Some(0));
        assert_eq!(parse_time("1500"), Some(1500));
        assert_eq!(parse_time("2026-01-31 08:00"), None);
    }

    #[test]
    fn years_after_9999_are_formatted() {
        assert_eq!(
            iso8601(253_402_300_800_000),
            "10000-01-01T00:00:00.000+00:00"
        );
        assert_eq!(iso8601(u64::MAX), "584556019-04-03T14:25:51.615+00:00");
    }
}
