//! Reads YAML policy files into a validated [`DesiredState`], or reports every error with its position.
//!
//! Each set of files is validated as a whole and without a broker. Files have policies and vhost defaults
//! (`policies`), and users, topology and links (`objects`). With `version: 2`, a duration needs its unit,
//! and objects must refer only to each other. The entry point is [`load_policy_sets`].

mod export;
mod objects;
mod policies;
mod reader;
mod secrets;
mod sets;

use std::path::{Path, PathBuf};

use broker_core::VhostName;
use broker_core::desired_state::DesiredState;
use broker_core::metadata::SetFiles;
use broker_core::parameter_error::ParameterError;
use broker_core::policy_value::PolicyValue;
use broker_core::settings::QueueKind;
use serde_yaml::Value;

pub use self::export::{Export, export_policy_file, with_unit};
use self::secrets::PasswordSource;
pub use self::sets::PolicySet;
use crate::blank_file::BlankFile;
use crate::error::{Diagnostic, SettingsError};
use crate::link_file::{DeclaredLink, LinkFile};
use crate::load::{files_in, unreadable};
use crate::yaml;

/// A policy file larger than this is not read. It has room for about 100,000 objects.
const POLICY_FILE_BYTES_MAX: u64 = 16 << 20;

/// The validated contents of a set of policy files.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PolicyFiles {
    /// The files, in the order in which they were read.
    pub files: Vec<PathBuf>,
    /// A hash of the name and the text of each file.
    pub digests: Vec<[u8; 32]>,
    /// Those of the files that state nothing.
    pub blank_files: Vec<BlankFile>,
    /// What they ask for. It has passwords only after [`PolicyFiles::read_passwords`].
    pub state: DesiredState,
    /// What is valid, but probably a mistake.
    pub warnings: Vec<Diagnostic>,
    /// The vhosts that the files with `version: 2` name, in order, or `None` without such a file. Only
    /// the revision by which a cluster knows the files depends on this.
    pub versioned_vhosts: Option<Vec<VhostName>>,
    password_sources: Vec<PasswordSource>,
}

/// Returns the errors in the values of a shovel or an upstream.
pub type LinkCheck<'a> = &'a dyn Fn(LinkFile, &DeclaredLink) -> Vec<ParameterError>;

/// Reads a policy file and the directory `NAME.d` beside it, or a directory of `*.yaml` and `*.yml` files.
/// The result has every `known` set, even one that has lost its files.
///
/// # Errors
/// The files cannot be listed. Any other error is one of a set.
pub fn load_policy_sets(
    path: &Path,
    check_link: LinkCheck<'_>,
    known: &SetFiles,
) -> Result<Vec<PolicySet>, SettingsError> {
    sets::read(path, check_link, known, None)
}

/// Like [`load_policy_sets`], and also finds an object that two sets define, and warns of what each set
/// would do in an empty broker with this default queue type. A running broker has better warnings,
/// because it knows the objects of clients.
///
/// # Errors
/// Those of [`load_policy_sets`].
pub fn check_policy_sets(
    path: &Path,
    check_link: LinkCheck<'_>,
    default_type: QueueKind,
) -> Result<Vec<PolicySet>, SettingsError> {
    sets::read(path, check_link, &SetFiles::new(), Some(default_type))
}

/// Reads files for a summary. Of several sets, it returns the first, with the files, warnings, policies,
/// defaults and users of the others. Of shovels and upstreams, only the keys are checked.
///
/// # Errors
/// Those of every set.
pub fn load_policies(path: &Path) -> Result<PolicyFiles, SettingsError> {
    summarize(load_policy_sets(
        path,
        &|_, _| Vec::new(),
        &SetFiles::new(),
    )?)
}

/// Like [`load_policies`], with the checks of [`check_policy_sets`].
///
/// # Errors
/// Those of every set.
pub fn check_policies(
    path: &Path,
    check_link: LinkCheck<'_>,
    default_type: QueueKind,
) -> Result<PolicyFiles, SettingsError> {
    summarize(check_policy_sets(path, check_link, default_type)?)
}

fn summarize(sets: Vec<PolicySet>) -> Result<PolicyFiles, SettingsError> {
    let sum = sets
        .into_iter()
        .reduce(|mut sum, PolicySet { files, errors }| {
            sum.errors.extend(errors);
            sum.files.files.extend(files.files);
            sum.files.blank_files.extend(files.blank_files);
            sum.files.warnings.extend(files.warnings);
            sum.files.password_sources.extend(files.password_sources);
            let state = &mut sum.files.state;
            state.policies.extend(files.state.policies);
            state.defaults.extend(files.state.defaults);
            let users = files.state.objects.definitions.users.into_iter().flatten();
            state
                .objects
                .definitions
                .users
                .get_or_insert_default()
                .extend(users);
            sum
        });
    sum.map_or_else(|| Ok(PolicyFiles::default()), PolicySet::into_files)
}

/// Returns the policy files that a path refers to, as far as they can be listed.
pub fn policy_paths(path: &Path) -> Vec<PathBuf> {
    files_of(path, &mut Vec::new())
}

/// Returns the policy files that a path refers to.
pub(crate) fn files_of(path: &Path, errors: &mut Vec<Diagnostic>) -> Vec<PathBuf> {
    let (mut files, dir) = if path.is_dir() {
        (Vec::new(), path.to_owned())
    } else {
        (vec![path.to_owned()], path.with_extension("d"))
    };
    if dir.is_dir() {
        match files_in(&dir, &["yaml", "yml"]) {
            Ok(found) => files.extend(found),
            Err(why) => errors.push(unreadable(&dir, why)),
        }
    }
    files
}

pub(crate) fn to_policy_value(value: &Value) -> PolicyValue {
    match value {
        Value::Null => PolicyValue::Null,
        Value::Bool(truth) => PolicyValue::Bool(*truth),
        Value::Number(number) => match number.as_i64() {
            Some(number) => PolicyValue::Integer(number),
            None => PolicyValue::Float(number.as_f64().unwrap_or(f64::NAN)),
        },
        Value::String(text) => PolicyValue::text(text),
        Value::Sequence(items) => PolicyValue::List(items.iter().map(to_policy_value).collect()),
        Value::Mapping(entries) => PolicyValue::Map(
            entries
                .iter()
                .map(|(key, value)| (yaml::format_key(key).into(), to_policy_value(value)))
                .collect(),
        ),
        Value::Tagged(tagged) => to_policy_value(&tagged.value),
    }
}

#[cfg(test)]
mod export_tests;
#[cfg(test)]
mod generated;
#[cfg(test)]
mod tests;
