//! Reads `rabbitmqadmin.conf`, which has one section per broker.
//!
//! The file is TOML. Version 1 used the same file name with unquoted values, so that form is read
//! too. Errors never quote the file, because it contains passwords.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{ErrorKind, Read};

use serde_json::Value;

use crate::failure::{EX_DATAERR, Failure, Result};
use crate::terminal::print_error;

use super::expand_home;
use super::settings::{Setting, Settings};

const DEFAULT_PATH: &str = "~/.rabbitmqadmin.conf";
const DEFAULT_SECTION: &str = "default";
const FILE_BYTES_MAX: u64 = 1 << 20;

type Sections = BTreeMap<String, BTreeMap<String, Value>>;

/// Returns the settings of one section. The default file and its default section are optional.
pub(super) fn read(path: Option<&str>, section: Option<&str>) -> Result<Settings> {
    let section = section.unwrap_or(DEFAULT_SECTION);
    let is_optional = path.is_none() && section == DEFAULT_SECTION;
    let path = expand_home(path.unwrap_or(DEFAULT_PATH));
    let shown = path.display();
    let unreadable = |why: String| {
        Failure::new(
            EX_DATAERR,
            format!("cannot read the configuration file {shown}"),
        )
        .why(why)
        .next_step("correct the file, or name another one with --config FILE")
    };
    let mut bytes = Vec::new();
    let file = File::open(&path);
    match file.and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)) {
        Ok(count) if count as u64 > FILE_BYTES_MAX => {
            return Err(unreadable("it is larger than the limit of 1 MiB".into()));
        }
        Ok(_) => {}
        // A container that runs as another user may have a home directory that it cannot enter.
        Err(error) if is_optional && (error.kind() == ErrorKind::NotFound || !path.exists()) => {
            return Ok(Settings::default());
        }
        Err(error) => return Err(unreadable(error.to_string())),
    }
    let text = settings::decode_text(bytes).map_err(unreadable)?;
    let mut sections = parse(&text).map_err(unreadable)?;
    let mut settings = Settings::default();
    let Some(entries) = sections.remove(section) else {
        if is_optional {
            return Ok(settings);
        }
        let names: Vec<String> = sections.into_keys().collect();
        return Err(Failure::new(
            EX_DATAERR,
            format!("section [{section}] not found in {shown}"),
        )
        .why(format!("available sections: {}", names.join(", ")))
        .next_step("select a section with --node NAME"));
    };
    for (key, value) in entries {
        let Some(setting) = Setting::of_key(&key) else {
            print_error(&format!("warning: ignoring unknown key '{key}' in {shown}"));
            continue;
        };
        let value = match value {
            Value::String(text) => text,
            Value::Number(_) | Value::Bool(_) => value.to_string(),
            _ => return Err(unreadable(format!("'{key}' must be a single value"))),
        };
        settings.set(setting, value, &format!("'{key}' in {shown}"))?;
    }
    Ok(settings)
}

fn parse(text: &str) -> Result<Sections, String> {
    toml::from_str::<Sections>(text).or_else(|error| {
        parse_unquoted(text).ok_or_else(|| {
            let offset = error.span().map_or(0, |span| span.start);
            let breaks = text.bytes().take(offset).filter(|byte| *byte == b'\n');
            let line = breaks.count() + 1;
            format!("line {line} is not valid: expected TOML with [SECTION] and KEY = \"VALUE\"")
        })
    })
}

/// Parses the INI form of version 1. Returns `None` if a value is quoted, since the file is then
/// more likely TOML with a mistake.
fn parse_unquoted(text: &str) -> Option<Sections> {
    let mut sections = Sections::new();
    let mut section = None;
    for line in text.lines().map(str::trim) {
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        if let Some(header) = line.strip_prefix('[') {
            section = Some(header.strip_suffix(']')?);
            continue;
        }
        let (key, value) = line.split_once(['=', ':'])?;
        let value = value.trim();
        if value.starts_with(['"', '\'']) {
            return None;
        }
        let entries = sections.entry(section?.to_owned()).or_default();
        entries.insert(key.trim().to_owned(), value.into());
    }
    Some(sections)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_of_the_file_are_read() {
        for text in [
            "[default]\npassword = \"a#b=c\" # a comment\n",
            "; a comment\n[default]\npassword = a#b=c\n",
        ] {
            let sections = parse(text).expect("a valid file");
            assert_eq!(sections["default"]["password"], "a#b=c");
        }
    }

    #[test]
    fn an_error_names_the_line_without_quoting_it() {
        let error = parse("[default]\npassword = \"secret\n").expect_err("an open quote");
        assert!(error.starts_with("line 2 "), "{error}");
        assert!(!error.contains("secret"), "{error}");
    }
}
