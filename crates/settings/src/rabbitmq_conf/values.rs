//! Converts single values from RabbitMQ's notation to this broker's.

use serde_yaml::Value;

use crate::scalar::{PasswordHashing, TimeSpan};
use crate::validate::{CONNECTIONS_MAX, FRAME_BYTES_MAX};

/// The converted value, or what was expected instead. A string is then checked by the key's type.
pub(super) type Converted = Result<Value, &'static str>;

pub(super) fn plain(value: &str) -> Converted {
    Ok(value.into())
}

/// Rejects an encrypted value, which would otherwise be used literally as the password.
pub(super) fn secret(value: &str) -> Converted {
    if value.starts_with("encrypted:") {
        Err("a value that is not encrypted; use $(VARIABLE) to keep it out of the file")
    } else {
        plain(value)
    }
}

pub(super) fn is_true(value: &str) -> Result<bool, &'static str> {
    match value.to_ascii_lowercase().as_str() {
        "true" | "on" => Ok(true),
        "false" | "off" => Ok(false),
        _ => Err("true or false"),
    }
}

pub(super) fn flag(value: &str) -> Converted {
    is_true(value).map(Value::Bool)
}

pub(super) fn user_or_none(value: &str) -> Converted {
    match value {
        "none" => Ok(Value::Null),
        _ => plain(value),
    }
}

pub(super) fn timeout_response(value: &str) -> Converted {
    match value {
        "notify_consumer" => plain("cancel"),
        "close_channel" => plain("close"),
        _ => Err("notify_consumer or close_channel"),
    }
}

/// Converts a size. `2GB` and `2G` are powers of 1000, `2GiB` and `2Gi` powers of 1024, in any
/// letter case.
pub(super) fn size(value: &str) -> Converted {
    const EXPECTED: &str = "a number of bytes, or a size such as 500MB or 2GiB";
    let unit = value.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    let number = &value[..value.len() - unit.len()];
    let unit = unit.trim().to_ascii_lowercase();
    let unit = match unit.trim_suffix('b') {
        _ if number.is_empty() => return Err(EXPECTED),
        "" => "B",
        "k" => "kB",
        "m" => "MB",
        "g" => "GB",
        "t" => "TB",
        "ki" => "KiB",
        "mi" => "MiB",
        "gi" => "GiB",
        "ti" => "TiB",
        _ => return Err(EXPECTED),
    };
    Ok(format!("{number}{unit}").into())
}

pub(super) fn seconds(value: &str) -> Converted {
    match value.parse::<u32>() {
        Ok(0) => plain("off"),
        Ok(seconds) => Ok(format!("{seconds}s").into()),
        Err(_) if is_unlimited(value) => plain("off"),
        Err(_) => Err("a whole number of seconds"),
    }
}

/// Converts a timeout in milliseconds. A value beyond the supported range becomes `off`, because
/// users disable a timeout by setting it to many years.
pub(super) fn timeout(value: &str) -> Converted {
    let is_beyond_range = value.parse::<u128>().is_ok() && value.parse::<TimeSpan>().is_err();
    if is_unlimited(value) || is_beyond_range {
        plain("off")
    } else {
        plain(value)
    }
}

/// Converts a timeout in milliseconds that cannot be disabled here. No limit becomes a minute.
pub(super) fn finite_timeout(value: &str) -> Converted {
    if is_unlimited(value) {
        plain("1m")
    } else {
        plain(value)
    }
}

pub(super) fn lowercase(value: &str) -> Converted {
    plain(&value.to_ascii_lowercase())
}

fn is_unlimited(value: &str) -> bool {
    value.eq_ignore_ascii_case("infinity") || value == "undefined"
}

pub(super) fn count_limit(value: &str) -> Converted {
    if is_unlimited(value) {
        plain("unlimited")
    } else {
        plain(value)
    }
}

/// Converts a count, or Erlang's `{Global, Count}`. A prefetch always applies to each consumer.
pub(super) fn prefetch(value: &str) -> Converted {
    let pair = value
        .strip_suffix('}')
        .and_then(|pair| pair.split_once(','));
    match pair.map_or(value, |(_, count)| count.trim()) {
        "0" => plain("unlimited"),
        count => plain(count),
    }
}

/// Turns "no limit", and any number above `greatest`, into `greatest`.
fn at_most(value: &str, greatest: u64) -> Converted {
    match value.parse::<u64>() {
        Ok(number) if (1..greatest).contains(&number) => Ok(number.into()),
        Err(_) if !is_unlimited(value) => plain(value),
        _ => Ok(greatest.into()),
    }
}

pub(super) fn channels(value: &str) -> Converted {
    at_most(value, u16::MAX.into())
}

pub(super) fn connections(value: &str) -> Converted {
    match value {
        // To RabbitMQ this means "no connections", so it must not become "no limit".
        "0" => plain(value),
        _ => at_most(value, CONNECTIONS_MAX.into()),
    }
}

pub(super) fn frame_size(value: &str) -> Converted {
    at_most(value, FRAME_BYTES_MAX)
}

pub(super) fn queue_type(value: &str) -> Converted {
    plain(match value {
        "rabbit_classic_queue" => "classic",
        "rabbit_quorum_queue" => "quorum",
        "rabbit_stream_queue" => "stream",
        other => other,
    })
}

pub(super) fn hashing_module(value: &str) -> Converted {
    let name = value.trim_prefix("rabbit_password_hashing_");
    match name.parse::<PasswordHashing>() {
        Ok(_) => plain(name),
        Err(_) => Err(
            "rabbit_password_hashing_sha256, rabbit_password_hashing_sha512 or \
                       rabbit_password_hashing_pbkdf2_sha256",
        ),
    }
}

pub(super) fn login_from(value: &str) -> Converted {
    plain(match value {
        "subject_alt_name" => "subject_alternative_name",
        other => other,
    })
}

pub(super) fn level(value: &str) -> Converted {
    plain(match value.to_ascii_lowercase().as_str() {
        "emergency" | "alert" | "critical" | "error" => "error",
        "warning" => "warn",
        "notice" | "info" => "info",
        "debug" => "debug",
        "none" => "off",
        _ => value,
    })
}

pub(super) fn log_format(value: &str) -> Converted {
    plain(match value {
        "plaintext" => "text",
        other => other,
    })
}
