//! Shortens texts whose length a client controls.

pub(crate) const ELLIPSIS: &str = "…";

/// Returns at most `bytes_max` bytes of the text, and an ellipsis if there is more.
pub(crate) fn shortened(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    format!("{}{ELLIPSIS}", &text[..text.floor_char_boundary(bytes_max)])
}

/// Replaces the middle of a text with an ellipsis, so that it has at most `bytes_max` bytes. A
/// sentence that quotes a long name thus keeps its end. `bytes_max` must be at least 3.
pub fn shortened_in_middle(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    let half = bytes_max.saturating_sub(ELLIPSIS.len()) / 2;
    let start = &text[..text.floor_char_boundary(half)];
    let end = &text[text.ceil_char_boundary(text.len() - half)..];
    format!("{start}{ELLIPSIS}{end}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_ends_stay_and_no_character_is_split() {
        assert_eq!(shortened_in_middle("abcdefg", 7), "abcdefg");
        assert_eq!(shortened_in_middle("abcdefgh", 7), "ab…gh");
        assert_eq!(shortened_in_middle("éééééé", 9), "é…é");
    }
}
