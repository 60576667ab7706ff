//! Finds the settings in a file of the form `[{application, [{key, value}]}].`

/// One setting of an application.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ErlangSetting {
    pub(super) application: String,
    pub(super) key: String,
    /// The term without comments, spaces and the quotes of atoms.
    pub(super) value: String,
    /// The line on which the setting begins, from 1.
    pub(super) line: usize,
}

/// Returns the settings in order. Only braces give the structure, so a file with a syntax error
/// still yields most of them.
pub(super) fn settings(text: &str) -> Vec<ErlangSetting> {
    let mut found: Vec<ErlangSetting> = Vec::new();
    let mut application = String::new();
    let mut depth = 0_usize;
    // Whether the first element of an application's or a setting's tuple is being read.
    let mut is_name = false;
    for (line, character, is_quoted) in code(text) {
        match (character, is_quoted, depth) {
            ('{', false, 0) => {
                application.clear();
                (depth, is_name) = (1, true);
            }
            ('{', false, 1) => {
                found.push(ErlangSetting {
                    application: application.clone(),
                    line,
                    ..ErlangSetting::default()
                });
                (depth, is_name) = (2, true);
            }
            ('}', false, 1 | 2) => (depth, is_name) = (depth - 1, false),
            (',', false, _) if is_name => is_name = false,
            (_, _, 1) if is_name => application.push(character),
            (_, _, 0 | 1) => {}
            _ => {
                depth += usize::from(character == '{' && !is_quoted);
                depth -= usize::from(character == '}' && !is_quoted);
                match found.last_mut() {
                    Some(setting) if is_name => setting.key.push(character),
                    Some(setting) => setting.value.push(character),
                    None => {}
                }
            }
        }
    }
    found
}

/// Returns the text of a string or a binary, and any other term as it is. Returns `None` if that
/// has further quotes or escapes.
pub(super) fn unquoted(term: &str) -> Option<&str> {
    let text = match term.strip_circumfix("<<", ">>") {
        Some(binary) => binary.trim_suffix("/utf8").strip_circumfix("\"", "\"")?,
        None => term.strip_circumfix("\"", "\"").unwrap_or(term),
    };
    (!text.contains(['"', '\\'])).then_some(text)
}

/// Returns the characters that matter, each with its line and whether it is within quotes.
fn code(text: &str) -> Vec<(usize, char, bool)> {
    let mut kept = Vec::new();
    let mut quote: Option<char> = None;
    for (line, characters) in (1..).zip(text.lines()) {
        let mut is_escaped = false;
        for character in characters.chars() {
            let was_quoted = quote.is_some();
            match quote {
                Some(open) if character == open && !is_escaped => quote = None,
                None if character == '%' => break,
                None if character.is_whitespace() => continue,
                None if matches!(character, '"' | '\'') => quote = Some(character),
                _ => {}
            }
            is_escaped = character == '\\' && !is_escaped;
            let is_quoted = was_quoted && quote.is_some();
            if character != '\'' || is_quoted {
                kept.push((line, character, is_quoted));
            }
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_found_between_comments_and_strings() {
        let text = "% {a, [{b, c}]}\n[{'rabbit', [ {pass, <<\"%} \\\"x\">>}, % it's\n\
                    {tcp, [{\"::\", 1}]}]},\n{other, [{key, true}]}].";
        let found = settings(text).into_iter();
        let found: Vec<String> = found
            .map(|one| format!("{} {} {} {}", one.line, one.application, one.key, one.value))
            .collect();
        let expected = [
            "2 rabbit pass <<\"%} \\\"x\">>",
            "3 rabbit tcp [{\"::\",1}]",
            "4 other key true",
        ];
        assert_eq!(found, expected);
    }
}
