//! The options that several commands share, and the parsers of their values.
//!
//! In this crate, doc comments on clap arguments and subcommands are the help text.

use std::path::PathBuf;

use broker_core::setting_table::{self, Unit, Values};
use clap::Args;
use serde_json::{Map, Value};
use settings::{ByteSize, TimeSpan};

use crate::failure::{Failure, Result};
use crate::output::{Format, TableStyle};

/// Options that every command accepts.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Global options")]
pub(crate) struct GlobalOptions {
    /// Whether the command is one of `sluicectl`, and not one of RabbitMQ's tools.
    #[arg(skip)]
    pub(crate) is_sluicectl: bool,
    /// Saved context to use instead of the current one [env: SLUICECTL_CONTEXT].
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// URL of the HTTP API [env: SLUICECTL_URL].
    #[arg(long, global = true)]
    pub(crate) url: Option<String>,
    /// Host of the HTTP API, as an alternative to --url.
    #[arg(short = 'H', long, global = true, conflicts_with = "url")]
    pub(crate) host: Option<String>,
    /// Port of the HTTP API, as an alternative to --url.
    #[arg(short = 'P', long, global = true, conflicts_with = "url")]
    pub(crate) port: Option<u16>,
    /// User to log in as [env: SLUICECTL_USER].
    #[arg(short = 'u', long, global = true, alias = "username")]
    pub(crate) user: Option<String>,
    /// Password to log in with [env: SLUICECTL_PASSWORD].
    #[arg(long, global = true, id = "login_password", value_name = "PASSWORD")]
    pub(crate) password: Option<String>,
    /// OAuth 2 access token to log in with, instead of a password [env: SLUICECTL_ACCESS_TOKEN].
    #[arg(long, global = true, value_name = "TOKEN")]
    pub(crate) access_token: Option<String>,
    /// Virtual host. Defaults to /, except that lists show all virtual hosts.
    #[arg(short = 'p', long, global = true)]
    pub(crate) vhost: Option<String>,
    /// CA certificates (PEM) used to verify the broker's certificate.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// Client certificate (PEM) to present to the broker.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) tls_cert_file: Option<PathBuf>,
    /// Private key (PEM) of the client certificate.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) tls_key_file: Option<PathBuf>,
    /// Do not verify the broker's TLS certificate.
    #[arg(long, global = true)]
    pub(crate) insecure: bool,
    /// Seconds to wait for a response.
    #[arg(long, global = true, value_name = "SECONDS", value_parser = crate::arguments::seconds)]
    pub(crate) timeout: Option<f64>,
    /// Output format.
    #[arg(short, long, global = true, value_enum)]
    pub(crate) output: Option<Format>,
    /// Comma-separated fields to show; use dots for nested fields.
    #[arg(long, global = true, value_delimiter = ',', value_name = "FIELDS")]
    pub(crate) columns: Vec<String>,
    /// Print only results, without progress or status messages.
    #[arg(short, long, global = true)]
    pub(crate) quiet: bool,
    /// Borders of lists; only `rabbitmqadmin` has this option.
    #[arg(skip)]
    pub(crate) table_style: Option<TableStyle>,
}

/// The name of an object, given as a positional argument or with `--name`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ObjectName {
    /// Name of the object.
    #[arg(required_unless_present = "name_option")]
    name: Option<String>,
    #[arg(
        long = "name",
        hide = true,
        conflicts_with = "name",
        value_name = "NAME"
    )]
    name_option: Option<String>,
}

impl ObjectName {
    pub(crate) fn get(&self) -> &str {
        let given = self.name.as_deref().or(self.name_option.as_deref());
        given.unwrap_or_default()
    }
}

/// The optional arguments (`x-` arguments) of a declaration.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct DeclaredArguments {
    /// Optional argument (repeatable). The value is parsed as JSON, or else used as a string.
    #[arg(long = "arg", short = 'a', value_name = "KEY=VALUE")]
    args: Vec<String>,
    /// All optional arguments as a JSON object.
    #[arg(long, value_name = "JSON")]
    arguments: Option<String>,
}

impl DeclaredArguments {
    pub(crate) fn object(&self) -> Result<Map<String, Value>> {
        settings_object(self.arguments.as_deref(), &self.args)
    }
}

/// Parses a JSON object, if there is one, and then sets the `KEY=VALUE` pairs in it.
pub(crate) fn merged_object(json: Option<&str>, pairs: &[String]) -> Result<Map<String, Value>> {
    let mut object = json.map(json_object).transpose()?.unwrap_or_default();
    for pair in pairs {
        let (key, value) = key_value(pair)?;
        object.insert(key, value);
    }
    Ok(object)
}

/// Like [`merged_object`], for policy keys or queue arguments. Their sizes and durations may have units.
pub(crate) fn settings_object(json: Option<&str>, pairs: &[String]) -> Result<Map<String, Value>> {
    let mut object = merged_object(json, pairs)?;
    for (key, value) in &mut object {
        let setting = setting_table::find(key).or_else(|| setting_table::find_argument(key));
        if setting.is_some_and(|own| own.values == Values::Age)
            && let Some(age) = value.as_str().and_then(settings::as_age)
        {
            *value = age.into();
        }
        let (Some(unit), Some(text)) = (setting.and_then(|own| own.unit), value.as_str()) else {
            continue;
        };
        let number = match unit {
            Unit::Bytes => text.parse().map(ByteSize::as_bytes),
            Unit::Milliseconds => text.parse().map(TimeSpan::as_ms),
        };
        // The broker reports any other value.
        if let Ok(number) = number {
            *value = number.into();
        }
    }
    Ok(object)
}

/// Parses a JSON object from the command line.
pub(crate) fn json_object(text: &str) -> Result<Map<String, Value>> {
    let wrong = |why: String| Failure::usage(format!("'{text}' is not a JSON object")).why(why);
    match serde_json::from_str(text) {
        Ok(Value::Object(object)) => Ok(object),
        Ok(_) => Err(wrong("expected {\"key\": value, …}".into())),
        Err(error) => Err(wrong(settings::parse_error_text(error))),
    }
}

/// Parses `key=value`. The value is parsed as JSON, or else used as a string.
pub(crate) fn key_value(pair: &str) -> Result<(String, Value)> {
    let Some((key, value)) = pair.split_once('=') else {
        let what = format!("invalid argument '{pair}'");
        return Err(Failure::usage(what).why("expected KEY=VALUE"));
    };
    let value = serde_json::from_str(value).unwrap_or_else(|_| value.into());
    Ok((key.to_owned(), value))
}

/// Parses a duration with a unit, or a number of seconds.
pub(crate) fn seconds(text: &str) -> std::result::Result<f64, &'static str> {
    let with_unit = || Some(text.parse::<TimeSpan>().ok()?.as_ms() as f64 / 1_000.0);
    let number = text.parse().ok().filter(|number: &f64| !number.is_nan());
    number
        .or_else(with_unit)
        .ok_or("expected a number of seconds, or a duration such as 5m")
}

/// Like [`seconds`], for an option that has no fractions.
pub(crate) fn whole_seconds<T: TryFrom<u64>>(text: &str) -> std::result::Result<T, &'static str> {
    let with_unit = || {
        text.parse::<TimeSpan>()
            .ok()
            .map(TimeSpan::as_ms)
            .filter(|ms| ms.is_multiple_of(1_000))
    };
    let number = text.parse().ok().or_else(|| Some(with_unit()? / 1_000));
    number
        .and_then(|own| T::try_from(own).ok())
        .ok_or("expected a whole number of seconds, or a duration such as 5m")
}
