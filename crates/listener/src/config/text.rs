//! The text of a configuration: its size, its encoding, and what editors add to it.

use std::borrow::Cow;

use serde::de::DeserializeOwned;

pub(super) const BYTES_MAX: usize = 1 << 20;

/// Decodes UTF-8, or the encoding that a byte order mark names. PowerShell's `>` writes UTF-16.
pub(super) fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, String> {
    if bytes.len() > BYTES_MAX {
        return Err("the configuration is larger than 1 MiB".into());
    }
    let (text, encoding, has_errors) = encoding_rs::UTF_8.decode(bytes);
    if has_errors && let Some((valid, _)) = text.split_once(char::REPLACEMENT_CHARACTER) {
        let (line, name) = (valid.split('\n').count(), encoding.name());
        return Err(format!(
            "line {line} is not valid {name}; save the file as UTF-8"
        ));
    }
    Ok(text)
}

/// Parses YAML. An error in a line that is indented with a tab says so, which the parser does not.
pub(super) fn parse_yaml<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    serde_yaml::from_str(text).map_err(|error| {
        let line = error
            .location()
            .and_then(|location| text.lines().nth(location.line().saturating_sub(1)));
        if line.is_some_and(|line| line.trim_start_matches(' ').starts_with('\t')) {
            format!("{error}; indent this line with spaces, not tabs")
        } else {
            error.to_string()
        }
    })
}
