//! Writes a table of settings below each line `<!-- settings: SECTION -->` of a page.

use broker_core::policy::PolicyScope;
use broker_core::setting_table::{Conflict, Order, SETTINGS, Section, Setting, Unit, Values};
use broker_core::settings::QueueKind;

const MARKER: &str = "<!-- settings: ";

pub(super) fn with_tables(page: &str) -> String {
    let (mut text, mut listed) = (String::new(), 0);
    let mut lines = page.lines().peekable();
    while let Some(line) = lines.next() {
        text += &format!("{line}\n");
        let Some(name) = line.strip_circumfix(MARKER, " -->") else {
            continue;
        };
        while lines.next_if(|line| line.starts_with('|')).is_some() {}
        let rows = Vec::from_iter(
            SETTINGS
                .iter()
                .filter(|own| format!("{:?}", own.section) == name),
        );
        let titles = Vec::from_iter(cells(rows[0]).into_iter().map(|(title, _)| title));
        text += &format!(
            "| {} |\n|{}\n",
            titles.join(" | "),
            "---|".repeat(titles.len())
        );
        for row in &rows {
            let cells = Vec::from_iter(cells(row).into_iter().map(|(_, cell)| cell));
            text += &format!("| {} |\n", cells.join(" | "));
        }
        listed += rows.len();
    }
    assert_eq!(listed, SETTINGS.len(), "the page lacks a section");
    text
}

fn cells(setting: &Setting) -> Vec<(&'static str, String)> {
    let key = ("Key", format!("`{}`", setting.key));
    let (meaning, values) = (("Meaning", meaning(setting)), ("Values", values(setting)));
    let default = ("Default", setting.default.to_owned());
    match setting.section {
        Section::Federation | Section::Exchanges => vec![key, meaning],
        Section::Streams => vec![key, meaning, values, default],
        Section::Declaration => vec![
            ("Argument", format!("`x-{}`", setting.key)),
            meaning,
            values,
            default,
        ],
        Section::WithoutEffect => {
            let skips = setting
                .policy
                .iter()
                .flat_map(|own| own.skips)
                .map(|kind| kind.name());
            vec![
                key,
                (
                    "The policy is skipped for the types",
                    Vec::from_iter(skips).join(", "),
                ),
            ]
        }
        _ => vec![
            key,
            meaning,
            values,
            default,
            ("Conflict", conflict(setting).to_owned()),
            ("Operator", operator(setting).to_owned()),
        ],
    }
}

fn meaning(setting: &Setting) -> String {
    let mut parts = vec![setting.description.to_owned()];
    let kinds = setting.argument.as_ref().map(|own| own.kinds);
    match (kinds, setting.section) {
        (_, Section::Federation | Section::Exchanges | Section::Streams) => {}
        (None, _) => parts.push("It has no argument".to_owned()),
        (Some([QueueKind::Quorum]), _) if setting.is_policy_key_of(QueueKind::Classic) => {
            parts.push("Classic queues take only the policy key".to_owned());
        }
        (Some([kind]), _) => parts.push(format!("Only for {} queues", kind.name())),
        _ => {}
    }
    parts.extend(
        setting
            .argument_names()
            .skip(1)
            .map(|(name, _)| format!("The argument `{name}` means the same")),
    );
    parts.join(". ")
}

fn values(setting: &Setting) -> String {
    let quoted =
        |words: &[&str]| Vec::from_iter(words.iter().map(|word| format!("`{word}`"))).join(", ");
    match (setting.values, setting.unit) {
        (_, Some(Unit::Bytes)) => "a size".to_owned(),
        (Values::Integer { max: Some(ms), .. }, Some(Unit::Milliseconds)) => {
            format!(
                "a duration of up to {}",
                crate::TimeSpan::ms(ms.unsigned_abs())
            )
        }
        (_, Some(Unit::Milliseconds)) => "a duration".to_owned(),
        (Values::Choice { words, .. }, _) => quoted(words),
        (Values::Bool, _) => quoted(&["true", "false"]),
        (values, _) => values.describe(),
    }
}

fn conflict(setting: &Setting) -> &'static str {
    match setting.conflict {
        _ if setting.argument.is_none() => "",
        Conflict::Argument => "argument",
        Conflict::Policy => "policy",
        Conflict::ArgumentIfClassic => "classic: argument; quorum: policy",
        Conflict::Stricter | Conflict::Smaller => "smaller",
        Conflict::SlowerRate => "slower rate",
    }
}

fn operator(setting: &Setting) -> &'static str {
    match setting.order {
        _ if !setting.is_settable(PolicyScope::Operator) => "",
        _ if setting.argument_overrides_operator => "yes, but an argument can override it",
        Order::None | Order::True => "overrides",
        _ => "limits",
    }
}
