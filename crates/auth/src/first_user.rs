//! The administrator and the virtual host that an empty broker starts with.
//!
//! The values come from the settings. The environment variables of RabbitMQ's container images
//! override them.

use std::fs::File;
use std::io::Read;
use std::path::PathBuf;

/// The size limit for a file named by a `_FILE` variable. Secrets are short, so a larger file is a
/// mistake.
pub const FIRST_USER_FILE_BYTES_MAX: u64 = 64 << 10;

const USER: &str = "RABBITMQ_DEFAULT_USER";
const PASSWORD: &str = "RABBITMQ_DEFAULT_PASS";
const VHOST: &str = "RABBITMQ_DEFAULT_VHOST";

/// The user and virtual host to create when there is no user yet.
#[derive(Clone, PartialEq, Eq)]
pub struct FirstUser {
    /// The administrator's name.
    pub user: String,
    /// The administrator's password.
    pub password: String,
    /// The virtual host on which the administrator has all permissions.
    pub vhost: String,
    /// Whether the user name came from the environment. Such a user is created even if other users
    /// exist.
    pub is_explicit: bool,
    /// Whether this user only takes the place of `guest`, so that a user of the policy files replaces it.
    pub is_fallback: bool,
}

impl std::fmt::Debug for FirstUser {
    fn fmt(&self, f: &mut std::fmt::Formatter) -> std::fmt::Result {
        f.debug_struct("FirstUser")
            .field("user", &self.user)
            .field("vhost", &self.vhost)
            .finish_non_exhaustive()
    }
}

/// An environment variable for the first user cannot be applied.
#[derive(Debug, thiserror::Error)]
pub enum FirstUserError {
    /// A variable and its `_FILE` variant are both set.
    #[error("environment variables {variable} and {variable}_FILE are both set; unset one of them")]
    BothSet {
        /// The variable without `_FILE`.
        variable: &'static str,
    },
    /// The file named by a `_FILE` variable cannot be read as text.
    #[error(
        "environment variable {variable}_FILE: {} cannot be read: {why}; \
         check the path and its permissions", path.display()
    )]
    Unreadable {
        /// The variable without `_FILE`.
        variable: &'static str,
        /// The file.
        path: PathBuf,
        /// The I/O error.
        why: std::io::Error,
    },
    /// The file is empty or larger than [`FIRST_USER_FILE_BYTES_MAX`].
    #[error(
        "environment variable {variable}_FILE: {} is empty or larger than \
         {FIRST_USER_FILE_BYTES_MAX} bytes; it must contain only the value", path.display()
    )]
    EmptyOrTooLarge {
        /// The variable without `_FILE`.
        variable: &'static str,
        /// The file.
        path: PathBuf,
    },
}

impl FirstUser {
    /// Returns where the user name came from, for the log.
    pub fn origin(&self) -> &'static str {
        if self.is_explicit {
            "environment variable RABBITMQ_DEFAULT_USER"
        } else {
            "auth.default_user"
        }
    }

    /// Overrides the fields with `RABBITMQ_DEFAULT_USER`, `RABBITMQ_DEFAULT_PASS` and
    /// `RABBITMQ_DEFAULT_VHOST`. With the suffix `_FILE`, each variable names a file that contains
    /// the value. An empty variable counts as unset.
    ///
    /// # Errors
    /// [`FirstUserError`] if a variable and its `_FILE` variant are both set, or a file does not
    /// contain a value.
    pub fn with_environment_overrides(
        self,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, FirstUserError> {
        let set = |name: &str| variable(name).filter(|value| !value.is_empty());
        let value = |name| match (set(name), set(&format!("{name}_FILE"))) {
            (Some(_), Some(_)) => Err(FirstUserError::BothSet { variable: name }),
            (Some(value), None) => Ok(Some(value)),
            (None, Some(path)) => from_file(name, path.into()).map(Some),
            (None, None) => Ok(None),
        };
        let user = value(USER)?;
        Ok(Self {
            is_explicit: self.is_explicit || user.is_some(),
            is_fallback: self.is_fallback,
            user: user.unwrap_or(self.user),
            password: value(PASSWORD)?.unwrap_or(self.password),
            vhost: value(VHOST)?.unwrap_or(self.vhost),
        })
    }
}

fn from_file(variable: &'static str, path: PathBuf) -> Result<String, FirstUserError> {
    let mut text = String::new();
    let read = File::open(&path).and_then(|file| {
        file.take(FIRST_USER_FILE_BYTES_MAX + 1)
            .read_to_string(&mut text)
    });
    if let Err(why) = read {
        return Err(FirstUserError::Unreadable {
            variable,
            path,
            why,
        });
    }
    // Editors and `echo` end a file with a line break that is not part of the value.
    let value = text.trim_suffix('\n');
    let value = value.trim_suffix('\r');
    if value.is_empty() || text.len() as u64 > FIRST_USER_FILE_BYTES_MAX {
        return Err(FirstUserError::EmptyOrTooLarge { variable, path });
    }
    Ok(value.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> FirstUser {
        let text = str::to_owned;
        FirstUser {
            user: text("guest"),
            password: text("guest"),
            vhost: text("/"),
            is_explicit: false,
            is_fallback: false,
        }
    }

    fn with(variables: &[(&str, &str)]) -> Result<FirstUser, FirstUserError> {
        let find = |name: &str| variables.iter().find(|(n, _)| *n == name);
        settings()
            .with_environment_overrides(|name| find(name).map(|(_, value)| (*value).to_owned()))
    }

    #[test]
    fn settings_apply_without_variables() {
        assert_eq!(with(&[]).expect("no errors"), settings());
        assert_eq!(
            with(&[("RABBITMQ_DEFAULT_USER", "")]).expect("empty is unset"),
            settings()
        );
    }

    #[test]
    fn each_variable_replaces_its_own_value() {
        let first = with(&[
            ("RABBITMQ_DEFAULT_USER", "admin"),
            ("RABBITMQ_DEFAULT_VHOST", "prod"),
        ])
        .expect("two values");
        assert_eq!(
            (first.user.as_str(), first.vhost.as_str()),
            ("admin", "prod")
        );
        assert_eq!(first.password, "guest");
    }

    #[test]
    fn a_file_holds_the_value_with_or_without_a_line_break() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("secret");
        for (content, password) in [
            ("a b", "a b"),
            ("x\n", "x"),
            ("x\r\n", "x"),
            ("x\n\n", "x\n"),
        ] {
            std::fs::write(&path, content).expect("written");
            let path = path.to_str().expect("a text");
            let first = with(&[("RABBITMQ_DEFAULT_PASS_FILE", path)]).expect("a value");
            assert_eq!(first.password, password, "{content:?}");
        }
    }

    #[test]
    fn a_variable_and_its_file_together_are_refused() {
        let pair = [
            ("RABBITMQ_DEFAULT_PASS", "x"),
            ("RABBITMQ_DEFAULT_PASS_FILE", "/y"),
        ];
        assert_eq!(
            with(&pair).expect_err("both").to_string(),
            "environment variables RABBITMQ_DEFAULT_PASS and RABBITMQ_DEFAULT_PASS_FILE are both \
             set; unset one of them"
        );
    }

    #[test]
    fn a_missing_or_empty_file_is_reported_with_variable_and_path() {
        let missing = with(&[("RABBITMQ_DEFAULT_USER_FILE", "/nowhere/user")]);
        assert_eq!(
            missing.expect_err("no such file").to_string(),
            "environment variable RABBITMQ_DEFAULT_USER_FILE: /nowhere/user cannot be read: \
             No such file or directory (os error 2); check the path and its permissions"
        );
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let path = file.path().to_str().expect("a text");
        let empty = with(&[("RABBITMQ_DEFAULT_USER_FILE", path)]).expect_err("an empty file");
        assert_eq!(
            empty.to_string(),
            format!(
                "environment variable RABBITMQ_DEFAULT_USER_FILE: {path} is empty or larger than \
                 65536 bytes; it must contain only the value"
            )
        );
    }

    #[test]
    fn a_password_does_not_print_in_a_dump() {
        let first = with(&[("RABBITMQ_DEFAULT_PASS", "hunter2")]).expect("a value");
        assert!(!format!("{first:?}").contains("hunter2"));
    }
}
