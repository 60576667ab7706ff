//! Rewrites validation errors for the authors of YAML files.
//!
//! The validators word their errors as RabbitMQ does, in Erlang's notation, because clients of the
//! HTTP API match on those texts.

use broker_core::parameter_error::{Expected, ParameterError};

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
pub(crate) fn link_error_text(error: &ParameterError) -> String {
    match error {
        ParameterError::WrongValue {
            key,
            expected,
            found,
        } => {
            let found = without_erlang(found);
            let hint = quoting_hint(expected, &found);
            let expected = match expected {
                Expected::Text => "a string".to_owned(),
                other => other.to_string(),
            };
            format!("{key} should be {expected}, actually was {found}{hint}")
        }
        ParameterError::UnknownKeys(pairs) => {
            let pairs = pairs.split("{<<\"");
            let pairs: Vec<String> = pairs
                .map(|pair| pair.replacen("\">>,", "\": ", 1))
                .collect();
            format!("unknown keys {}", without_erlang(&pairs.join("{\"")))
        }
        ParameterError::Other(text) => without_erlang(text),
    }
}

fn quoting_hint(expected: &Expected, found: &str) -> &'static str {
    match expected {
        _ if !is_number_or_boolean(found.trim_matches('"')) => "",
        Expected::Number | Expected::Boolean if found.starts_with('"') => "; remove the quotes",
        Expected::Text => "; put it in quotes",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use broker_core::policy_value::PolicyValue;

    use super::*;

    #[test]
    fn link_errors_have_no_erlang_terms() {
        let wrong = ParameterError::wrong_value;
        let unknown = r#"[{<<"a">>,1},{<<"b">>,<<"x">>}] in s"#;
        for (error, message, plain) in [
            (
                wrong("count", Expected::Number, &PolicyValue::text("1200")),
                r#"count should be a number, actually was <<"1200">>"#,
                r#"count should be a number, actually was "1200"; remove the quotes"#,
            ),
            (
                wrong("count", Expected::Number, &PolicyValue::text("zwölf")),
                r#"count should be a number, actually was <<"zwölf"/utf8>>"#,
                r#"count should be a number, actually was "zwölf""#,
            ),
            (
                wrong("exchange", Expected::Text, &PolicyValue::Integer(5)),
                "exchange should be binary, actually was 5",
                "exchange should be a string, actually was 5; put it in quotes",
            ),
            (
                ParameterError::UnknownKeys(unknown.to_owned()),
                r#"Unrecognised terms [{<<"a">>,1},{<<"b">>,<<"x">>}] in s"#,
                r#"unknown keys [{"a": 1},{"b": "x"}] in s"#,
            ),
        ] {
            assert_eq!(error.to_string(), message);
            assert_eq!(link_error_text(&error), plain);
        }
    }
}
