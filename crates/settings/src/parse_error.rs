//! Rewords the errors of the JSON and YAML parsers for operators.

use std::fmt::Display;

use broker_core::storable;

/// What both parsers report for a document with more than about 128 levels.
const RECURSION_LIMIT: &str = "recursion limit exceeded";

/// The text of a parser's error. If the document is nested too deep, the text names the broker's
/// nesting limit instead of the parser's.
pub fn parse_error_text(error: impl Display) -> String {
    let text = error.to_string();
    if text.contains(RECURSION_LIMIT) {
        return storable::too_deep("a value").to_string();
    }
    text
}
