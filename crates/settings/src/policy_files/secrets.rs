//! Reads the secrets that policy files refer to. Loading the files does not, so that they can be checked
//! where the secrets are not available.

use std::fmt::Write as _;
use std::ops::Range;
use std::path::{Path, PathBuf};

use broker_core::UserName;
use broker_core::desired_state::Password;
use broker_core::policy_value::PolicyValue;

use super::PolicyFiles;
use crate::error::{Diagnostic, Problem, SettingsError};
use crate::load::{file_origin, read_secret_file, secret_in};

/// The prefixes of a link's keys for each of its ends.
pub(super) const LINK_ENDS: [&str; 3] = ["", "src-", "dest-"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SecretSource {
    File(PathBuf),
    Variable(String),
}

/// Where a user's password is, and the policy file and key that say so.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PasswordSource {
    pub(super) user: UserName,
    pub(super) secret: SecretSource,
    pub(super) file: PathBuf,
    pub(super) key: String,
}

impl SecretSource {
    pub(super) fn file_beside(policy_file: &Path, secret: &str) -> Self {
        Self::File(policy_file.with_file_name("").join(secret))
    }

    fn read(&self) -> Result<String, String> {
        match self {
            Self::File(path) => read_secret_file(path),
            Self::Variable(name) => {
                let source = format!("the environment variable {name}");
                let unset = format!("{source} is not set, or is not UTF-8");
                secret_in(&std::env::var(name).map_err(|_| unset)?, &source)
            }
        }
    }
}

impl PolicyFiles {
    /// Returns the files that have users' passwords.
    pub fn password_files(&self) -> Vec<PathBuf> {
        let files = self
            .password_sources
            .iter()
            .filter_map(|own| match &own.secret {
                SecretSource::File(path) => Some(path.clone()),
                SecretSource::Variable(_) => None,
            });
        files.collect()
    }

    /// Adds the users' passwords to the state.
    ///
    /// # Errors
    /// Those that cannot be read. The others have been added.
    pub fn read_passwords(&mut self) -> Result<(), SettingsError> {
        let mut errors = Vec::new();
        for own in &self.password_sources {
            match own.secret.read() {
                Ok(text) => {
                    let objects = &mut self.state.objects;
                    objects.passwords.insert(own.user.clone(), Password(text));
                }
                Err(why) => errors.push(Diagnostic {
                    origin: file_origin(&own.file),
                    key: Some(own.key.clone()),
                    problem: Problem::Refused { why },
                }),
            }
        }
        if errors.is_empty() {
            Ok(())
        } else {
            Err(SettingsError { errors })
        }
    }

    /// Replaces the references of shovels and upstreams by their secrets. A broker reads secrets only for
    /// its own files.
    ///
    /// # Errors
    /// The first secret that cannot be read, with the name of its link.
    pub fn insert_link_secrets(&mut self) -> Result<(), String> {
        let links = self.state.objects.definitions.parameters.iter_mut();
        for link in links.flatten() {
            if let PolicyValue::Map(keys) = &mut link.value {
                let inserted = LINK_ENDS
                    .into_iter()
                    .try_for_each(|end| insert_secrets(keys, end));
                inserted.map_err(|why| format!("{} {:?}: {why}", link.component, link.name))?;
            }
        }
        Ok(())
    }
}

fn insert_secrets(keys: &mut Vec<(Box<str>, PolicyValue)>, end: &str) -> Result<(), String> {
    let mut secrets = |name: &str| {
        let mut take = |suffix: &str| {
            let position = keys
                .iter()
                .position(|(key, _)| **key == format!("{end}{name}-{suffix}"));
            position.map_or_else(Vec::new, |own| texts(&keys.remove(own).1))
        };
        let files = take("file")
            .into_iter()
            .map(|path| SecretSource::File(path.into()));
        let all = files.chain(take("env").into_iter().map(SecretSource::Variable));
        all.map(|own| own.read()).collect::<Result<Vec<_>, _>>()
    };
    let (more_uris, password) = (secrets("uri")?, secrets("password")?.pop());
    let key = format!("{end}uri");
    if !more_uris.is_empty() {
        let given = keys
            .extract_if(.., |(own, _)| **own == key)
            .flat_map(|(_, own)| texts(&own));
        let mut all = Vec::from_iter(given.chain(more_uris).map(PolicyValue::text));
        let value = if all.len() == 1 {
            all.remove(0)
        } else {
            PolicyValue::List(all)
        };
        keys.push((key.as_str().into(), value));
    }
    if let Some(password) = password {
        let mut encoded = String::from(":");
        for byte in password.bytes() {
            // Writing to a string cannot fail.
            let _ = write!(encoded, "%{byte:02X}");
        }
        for (_, uris) in keys.iter_mut().filter(|(own, _)| **own == key) {
            replace_passwords(uris, &encoded);
        }
    }
    Ok(())
}

/// Returns a text, or those of a list.
pub(super) fn texts(value: &PolicyValue) -> Vec<String> {
    match value {
        PolicyValue::List(items) => items.iter().flat_map(texts).collect(),
        other => Vec::from_iter(other.as_text().map(str::to_owned)),
    }
}

/// Replaces the colon and the password in each URI that names a user.
pub(super) fn replace_passwords(uris: &mut PolicyValue, replacement: &str) {
    match uris {
        PolicyValue::List(items) => {
            for own in items {
                replace_passwords(own, replacement);
            }
        }
        PolicyValue::Text(uri) => {
            if let Some(range) = password_range(uri) {
                *uri = [&uri[..range.start], replacement, &uri[range.end..]]
                    .concat()
                    .into();
            }
        }
        _ => {}
    }
}

fn password_range(uri: &str) -> Option<Range<usize>> {
    let start = uri.find("://")? + "://".len();
    let authority = uri[start..].split(['/', '?']).next()?;
    let login = &authority[..authority.rfind('@')?];
    Some(start + login.find(':').unwrap_or(login.len())..start + login.len())
}
