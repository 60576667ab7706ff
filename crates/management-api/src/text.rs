//! Text formatting that the broker and the command line tools share.

use std::borrow::Cow;
use std::fmt::Display;

use crate::usage::Usage;

/// Returns `1 message` or `2 messages`. The noun must form its plural with `s`.
pub fn counted(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    let ending = if count == "1" { "" } else { "s" };
    format!("{count} {noun}{ending}")
}

/// Formats a size in the largest binary unit that fits.
pub fn bytes(count: u64) -> String {
    bytesize::ByteSize(count).display().iec().to_string()
}

/// Formats the used bytes with the limit and the percentage.
pub fn usage(usage: &Usage) -> String {
    let used = bytes(usage.used_bytes);
    match usage.limit_bytes.zip(usage.percent) {
        Some((limit, percent)) => format!("{used} of {} ({percent:.1}%)", bytes(limit)),
        None => format!("{used}, no limit"),
    }
}

/// Formats a duration in its two largest units. `humantime` would print all of them.
pub fn duration_ms(ms: u64) -> String {
    let seconds = ms / 1000;
    let (days, hours, minutes) = (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60);
    match (days, hours, minutes) {
        (0, 0, 0) if ms < 1000 => format!("{ms} ms"),
        (0, 0, 0) => format!("{seconds} s"),
        (0, 0, minutes) => format!("{minutes} min {} s", seconds % 60),
        (0, hours, minutes) => format!("{hours} h {minutes} min"),
        (days, hours, _) => format!("{days} d {hours} h"),
    }
}

/// Returns `0.3.0 (0123abcd)`, or only the version if the commit is unknown.
pub fn version(version: &str, commit: Option<&str>) -> String {
    match commit {
        Some(commit) => format!("{version} ({commit})"),
        None => version.to_owned(),
    }
}

/// Quotes a word for a command that the reader may paste into a shell.
pub fn shell_quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Returns true for the characters with which a name could add a line or control a terminal: C0,
/// DEL, C1, the Unicode line separators and the bidirectional controls.
pub fn needs_escape(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

/// Replaces the characters of [`needs_escape`] that JSON allows in strings with `\uXXXX`. The text
/// still has the same value, and is safe to print.
pub fn terminal_safe_json(json: &str) -> Cow<'_, str> {
    // C0 characters are either escaped already, or white space between values.
    let is_unsafe = |character: char| character >= ' ' && needs_escape(character);
    if !json.contains(is_unsafe) {
        return Cow::Borrowed(json);
    }
    let mut safe = String::with_capacity(json.len());
    for character in json.chars() {
        if is_unsafe(character) {
            safe.push_str(&format!("\\u{:04x}", u32::from(character)));
        } else {
            safe.push(character);
        }
    }
    Cow::Owned(safe)
}
