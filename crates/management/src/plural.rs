//! Counts with their nouns, for texts that users read.

use std::fmt::Display;

/// Returns `1 message` or `2 messages`. The noun must form its plural with `s`.
pub(crate) fn counted(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    let ending = if count == "1" { "" } else { "s" };
    format!("{count} {noun}{ending}")
}
