//! CSV cells (RFC 4180) that a spreadsheet does not evaluate.
//!
//! The crate `csv` has no guard against formulas, and does not quote a cell for a semicolon or a tab.

use serde_json::Value;

use crate::escape;

/// When a cell is enclosed in quotes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Quoting {
    WhenNeeded,
    Always,
}

/// Returns the cell for `text`, which is the formatted `value`. Unless the value is a number, a
/// text that begins like a formula gets a leading apostrophe.
pub(crate) fn cell(text: &str, value: Option<&Value>, quoting: Quoting) -> String {
    let is_formula =
        text.starts_with(['\t', '\r']) || text.trim_start().starts_with(['=', '+', '-', '@']);
    let mut text = escape::on_terminal(text, escape::line);
    if is_formula && !value.is_some_and(Value::is_number) {
        text.insert(0, '\'');
    }
    // Depending on the locale, spreadsheets also split at semicolons and tabs.
    if quoting == Quoting::Always || text.contains([',', ';', '\t', '"', '\n', '\r']) {
        format!("\"{}\"", text.replace('"', "\"\""))
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn formulas_become_text_and_numbers_stay_numbers() {
        for text in ["=1+1", "+49 sales", "-draft", "@home", " =1"] {
            let shown = cell(text, Some(&json!(text)), Quoting::WhenNeeded);
            assert_eq!(shown, format!("'{text}"));
        }
        assert_eq!(cell("-1", Some(&json!(-1)), Quoting::WhenNeeded), "-1");
        assert_eq!(cell("a;=1", None, Quoting::WhenNeeded), "\"a;=1\"");
        assert_eq!(cell("=1", None, Quoting::Always), "\"'=1\"");
    }
}
