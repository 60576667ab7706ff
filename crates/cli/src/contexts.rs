//! Saved contexts: named connection settings, stored in a file of the user.
//!
//! The file contains passwords, so only its owner may read it.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::failure::{EX_DATAERR, EX_SOFTWARE, Failure, Result};

/// The default URL of the HTTP API.
pub(crate) const URL_DEFAULT: &str = "http://127.0.0.1:15672";
/// The default user name, and also the default password.
pub(crate) const USER_DEFAULT: &str = "guest";

/// The connection settings for one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SavedContext {
    pub(crate) url: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) password: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) vhost: Option<String>,
    /// The file of CA certificates that verify the broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ca: Option<PathBuf>,
}

/// The contents of the contexts file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SavedContexts {
    /// The name of the current context.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) current: Option<String>,
    /// The name of the previous context, for `context use -`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) previous: Option<String>,
    #[serde(default)]
    pub(crate) contexts: BTreeMap<String, SavedContext>,
}

impl SavedContexts {
    /// Reads the file. A missing file counts as empty.
    pub(crate) fn load() -> Result<Self> {
        // Services and monitoring agents often run without `HOME`.
        let Ok(path) = path() else {
            return Ok(Self::default());
        };
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Ok(Self::default());
            }
            Err(error) => {
                return Err(
                    Failure::new(EX_SOFTWARE, format!("cannot read {}", path.display()))
                        .why(error.to_string()),
                );
            }
        };
        serde_yaml::from_str(&text).map_err(|error| {
            Failure::new(
                EX_DATAERR,
                format!("invalid contexts file {}", path.display()),
            )
            .why(error.to_string())
            .next_step("fix the file, or delete it and run sluicectl context add NAME --url URL")
        })
    }

    /// Replaces the file atomically, so a reader sees either the old or the new contents.
    pub(crate) fn save(&self) -> Result<()> {
        let path = path()?;
        let cannot = |error: std::io::Error| Failure::cannot_write(path.display(), &error);
        let text = serde_yaml::to_string(self)
            .map_err(|error| Failure::new(EX_SOFTWARE, error.to_string()))?;
        let dir = path.parent().unwrap_or(&path);
        fs::create_dir_all(dir).map_err(cannot)?;
        let draft = path.with_extension("yaml.new");
        crate::private_file::write(&draft, &text).map_err(cannot)?;
        fs::rename(&draft, &path).map_err(cannot)
    }

    pub(crate) fn named(&self, name: &str) -> Result<&SavedContext> {
        self.contexts.get(name).ok_or_else(|| self.not_found(name))
    }

    /// Makes a context current and returns its name. `-` selects the previous one.
    pub(crate) fn switch(&mut self, name: &str) -> Result<String> {
        let name = match name {
            "-" => self.previous.clone().ok_or_else(|| {
                Failure::new(EX_DATAERR, "there is no previous context")
                    .next_step("sluicectl context list")
            })?,
            name => name.to_owned(),
        };
        self.named(&name)?;
        if self.current.as_deref() != Some(name.as_str()) {
            self.previous = self.current.replace(name.clone());
        }
        Ok(name)
    }

    pub(crate) fn remove(&mut self, name: &str) -> Result<()> {
        if self.contexts.remove(name).is_none() {
            return Err(self.not_found(name));
        }
        for slot in [&mut self.current, &mut self.previous] {
            if slot.as_deref() == Some(name) {
                *slot = None;
            }
        }
        Ok(())
    }

    fn not_found(&self, name: &str) -> Failure {
        let known: Vec<_> = self.contexts.keys().map(String::as_str).collect();
        let failure = Failure::new(EX_DATAERR, format!("context '{name}' not found"));
        if known.is_empty() {
            failure.next_step(format!(
                "sluicectl context add {name} --url URL --user USER"
            ))
        } else {
            failure
                .why(format!("available contexts: {}", known.join(", ")))
                .next_step("sluicectl context use NAME")
        }
    }
}

/// Returns the file's path: `SLUICECTL_CONFIG`, or else a file in the user's configuration
/// directory.
fn path() -> Result<PathBuf> {
    let from = |key: &str| std::env::var_os(key).filter(|value| !value.is_empty());
    if let Some(path) = from("SLUICECTL_CONFIG") {
        return Ok(path.into());
    }
    let dir = from("XDG_CONFIG_HOME")
        .map(PathBuf::from)
        .or_else(|| from("HOME").map(|home| PathBuf::from(home).join(".config")));
    let dir = dir.ok_or_else(|| {
        Failure::new(EX_SOFTWARE, "cannot determine where to store contexts")
            .why("none of SLUICECTL_CONFIG, XDG_CONFIG_HOME and HOME is set")
            .next_step("set SLUICECTL_CONFIG to a file path")
    })?;
    Ok(dir.join("sluicectl").join("contexts.yaml"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn two() -> SavedContexts {
        let mut contexts = SavedContexts::default();
        for name in ["one", "two"] {
            contexts
                .contexts
                .insert(name.into(), SavedContext::default());
        }
        contexts
    }

    #[test]
    fn dash_switches_to_the_previous_context() {
        let mut contexts = two();
        assert!(contexts.switch("-").is_err());
        contexts.switch("one").expect("a context");
        contexts.switch("two").expect("a context");
        assert_eq!(contexts.switch("-").expect("back"), "one");
        assert_eq!(contexts.switch("-").expect("back"), "two");
    }

    #[test]
    fn switching_to_the_current_context_keeps_the_previous_one() {
        let mut contexts = two();
        for name in ["one", "two", "two"] {
            contexts.switch(name).expect("a context");
        }
        assert_eq!(contexts.switch("-").expect("back"), "one");
    }

    #[test]
    fn removed_context_is_no_longer_current() {
        let mut contexts = two();
        contexts.switch("one").expect("a context");
        contexts.remove("one").expect("a context");
        assert_eq!(contexts.current, None);
        insta::assert_snapshot!(contexts.named("one").expect_err("gone").to_string(), @r"
        error: context 'one' not found
          why:  available contexts: two
          next: sluicectl context use NAME
        ");
    }
}
