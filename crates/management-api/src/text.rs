//! Text formatting that the broker and the command line tools share.

use std::fmt::Display;

/// Returns `1 message` or `2 messages`. The noun must form its plural with `s`.
pub fn counted(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    let ending = if count == "1" { "" } else { "s" };
    format!("{count} {noun}{ending}")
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
