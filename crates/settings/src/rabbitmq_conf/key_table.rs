//! Generates the tables of keys in `docs/reference/rabbitmq-settings.md`, and checks that they are
//! current.

use std::path::Path;

use super::rules::{KEYS, Rule, TLS_OPTIONS};
use crate::keys::Keys;

const BEGIN: &str = "<!-- begin generated keys -->\n";
const END: &str = "<!-- end generated keys -->\n";
const REGENERATE: &str = "REGENERATE_DOCS=1 cargo test -p sluicemq-settings key_table";

fn quoted(words: &str) -> Vec<String> {
    let words = words.split_whitespace();
    words.map(|word| format!("`{word}`")).collect()
}

fn class(name: &str, harmless: &str) -> String {
    match harmless {
        "" => name.to_owned(),
        _ => format!("{name}, unless {}", quoted(harmless).join(" or ")),
    }
}

fn table(rules: &[(&str, Rule)]) -> String {
    let mut text = String::from("| Key | Class | Result |\n|---|---|---|\n");
    for (names, rule) in rules {
        let (class, result) = match *rule {
            Rule::Value(key, _) | Rule::Path(key) => ("applied".to_owned(), format!("`{key}`")),
            Rule::Combined(key, note) => ("applied".to_owned(), format!("`{key}`: {note}")),
            Rule::Irrelevant(why) => ("irrelevant".to_owned(), why.to_owned()),
            Rule::Unsupported(harmless, why) => (class("unsupported", harmless), why.to_owned()),
            Rule::Unprotected(harmless, _, why) => (class("**error**", harmless), why.to_owned()),
        };
        let names = quoted(names).join("<br>");
        text.push_str(&format!("| {names} | {class} | {result} |\n"));
    }
    text
}

#[test]
fn the_documented_tables_are_current() {
    let path =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/rabbitmq-settings.md");
    let page = std::fs::read_to_string(&path).expect("the page exists");
    let (head, rest) = page.split_once(BEGIN).expect("the first marker");
    let (_, tail) = rest.split_once(END).expect("the second marker");
    let (keys, options) = (table(&KEYS.concat()), table(TLS_OPTIONS));
    let wanted = format!("{head}{BEGIN}\n{keys}\n### TLS options\n\n{options}\n{END}{tail}");
    if std::env::var_os("REGENERATE_DOCS").is_some() {
        return std::fs::write(&path, wanted).expect("the page is writable");
    }
    let is_current = page == wanted;
    assert!(is_current, "the tables are stale; run {REGENERATE}");
}

#[test]
fn every_rule_maps_to_an_existing_key() {
    let known = Keys::new().all();
    for (names, rule) in KEYS.iter().copied().flatten().chain(TLS_OPTIONS) {
        if let Rule::Value(key, _) | Rule::Path(key) | Rule::Combined(key, _) = *rule {
            assert!(known.iter().any(|known| known == key), "{names}: {key}");
        }
    }
}
