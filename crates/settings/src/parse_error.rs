//! Rewords the errors of the JSON and YAML parsers for operators.

use std::fmt::Display;

use broker_core::value_checks;

/// What both parsers report for a document with more than about 128 levels.
const RECURSION_LIMIT: &str = "recursion limit exceeded";

/// Returns whether a parser stopped because the document is nested too deep.
pub(crate) fn is_too_deep(error: &impl Display) -> bool {
    error.to_string().contains(RECURSION_LIMIT)
}

/// The text of a parser's error. If the document is nested too deep, the text names the broker's
/// nesting limit instead of the parser's.
pub fn parse_error_text(error: impl Display) -> String {
    if is_too_deep(&error) {
        return value_checks::too_deep("a value").to_string();
    }
    error.to_string()
}
