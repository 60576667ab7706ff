//! The text of a configuration: its size, its encoding, and what editors add to it.

use serde::de::DeserializeOwned;

pub(super) const BYTES_MAX: usize = 1 << 20;

/// Returns the bytes as text, without the byte order mark that some editors write. The YAML parser
/// would count the mark as indentation.
pub(super) fn decode(bytes: &[u8]) -> Result<&str, String> {
    if bytes.len() > BYTES_MAX {
        return Err("the configuration is larger than 1 MiB".into());
    }
    // PowerShell's `>` writes UTF-16.
    if matches!(bytes, [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..]) {
        return Err("the file is encoded as UTF-16; save it as UTF-8".into());
    }
    match std::str::from_utf8(bytes) {
        Ok(text) => Ok(text.trim_start_matches('\u{feff}')),
        Err(error) => {
            let valid = bytes.get(..error.valid_up_to()).unwrap_or_default();
            let line = valid.split(|byte| *byte == b'\n').count();
            Err(format!(
                "line {line} is not valid UTF-8; save the file as UTF-8"
            ))
        }
    }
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
