//! Escapes control characters, so that a name cannot add a row or control the terminal.
//!
//! The notation is JSON's (`\n`, `\u001b`), so escaped JSON is still JSON with the same values.
//! Backslashes are left alone, so escaping a text twice does no harm.

use std::io::{self, IsTerminal};

use management_api::text::needs_escape;

/// Returns the text as a single line without control characters.
pub(crate) fn line(text: &str) -> String {
    escape_except(text, &[])
}

/// Returns the text without control characters other than its line breaks and tabs.
pub(crate) fn lines(text: &str) -> String {
    escape_except(text, &['\n', '\t'])
}

/// Escapes data for a terminal, and returns it unchanged for a file or a pipe.
pub(crate) fn on_terminal(data: &str, escape: fn(&str) -> String) -> String {
    if io::stdout().is_terminal() {
        escape(data)
    } else {
        data.to_owned()
    }
}

fn escape_except(text: &str, kept: &[char]) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            _ if !needs_escape(character) || kept.contains(&character) => escaped.push(character),
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            '\t' => escaped.push_str("\\t"),
            _ => escaped.push_str(&format!("\\u{:04x}", u32::from(character))),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTROLS: &str = "a\n\t\r\0\x1b\x7f\u{9b}\u{202e}\u{2066}";

    #[test]
    fn control_characters_are_escaped_and_other_text_is_kept() {
        let rest = "\\r\\u0000\\u001b\\u007f\\u009b\\u202e\\u2066";
        assert_eq!(line(CONTROLS), format!("a\\n\\t{rest}"));
        assert_eq!(lines(CONTROLS), format!("a\n\t{rest}"));
        assert_eq!(line("für 注文 ^a\\.b"), "für 注文 ^a\\.b");
    }

    #[test]
    fn escaped_json_has_the_same_values() {
        let value = serde_json::json!({"name": CONTROLS, "after a backslash": "\\\x7f"});
        let escaped = lines(&format!("{value:#}"));
        let parsed: serde_json::Value = serde_json::from_str(&escaped).expect("valid JSON");
        assert_eq!(parsed, value);
    }
}
