//! Rewrites validation errors for the authors of YAML files.
//!
//! The validators word their errors as RabbitMQ does, in Erlang's notation, because clients of the
//! HTTP API match on those texts.

const REPLACEMENTS: [(&str, &str); 8] = [
    ("<<>>", "\"\""),
    ("<<\"", "\""),
    ("\">> => ", "\": "),
    ("\"/utf8>>", "\""),
    ("\">>", "\""),
    ("#{", "{"),
    ("should be binary", "should be a string"),
    ("should be a binary", "should be a string"),
];

/// Returns the text with strings and maps in YAML's notation.
pub(crate) fn without_erlang(text: &str) -> String {
    let mut plain = text.to_owned();
    for (from, to) in REPLACEMENTS {
        plain = plain.replace(from, to);
    }
    plain
}

/// Returns whether YAML reads the text as a number or a boolean unless it is quoted.
pub(crate) fn is_number_or_boolean(text: &str) -> bool {
    text.parse::<f64>().is_ok_and(f64::is_finite) || text.parse::<bool>().is_ok()
}

/// Returns an error of a shovel or an upstream, with a hint if quotes are its likely cause.
pub(crate) fn link_error_text(message: &str) -> String {
    if let Some(pairs) = message.strip_prefix("Unrecognised terms ") {
        let pairs = pairs.split("{<<\"");
        let pairs: Vec<String> = pairs
            .map(|pair| pair.replacen("\">>,", "\": ", 1))
            .collect();
        return format!("unknown keys {}", without_erlang(&pairs.join("{\"")));
    }
    let plain = without_erlang(message);
    let hint = match plain.split_once(", actually was ") {
        Some((rule, found)) if is_number_or_boolean(found.trim_matches('"')) => {
            let wants_no_string = rule.ends_with("a number") || rule.ends_with("boolean");
            if found.starts_with('"') && wants_no_string {
                "; remove the quotes"
            } else if rule.ends_with("a string") {
                "; put it in quotes"
            } else {
                ""
            }
        }
        _ => "",
    };
    plain + hint
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_errors_have_no_erlang_terms() {
        for (message, plain) in [
            (
                r#"count should be a number, actually was <<"1200">>"#,
                r#"count should be a number, actually was "1200"; remove the quotes"#,
            ),
            (
                r#"count should be a number, actually was <<"zwölf"/utf8>>"#,
                r#"count should be a number, actually was "zwölf""#,
            ),
            (
                "exchange should be binary, actually was 5",
                "exchange should be a string, actually was 5; put it in quotes",
            ),
            (
                r#"Unrecognised terms [{<<"a">>,1},{<<"b">>,<<"x">>}] in s"#,
                r#"unknown keys [{"a": 1},{"b": "x"}] in s"#,
            ),
        ] {
            assert_eq!(link_error_text(message), plain);
        }
    }
}
