//! Loads the settings: reads the layers, merges them and validates the result.
//!
//! Later sources override earlier ones, key by key: built-in defaults, the defaults of
//! `compatibility.rabbitmq`, RabbitMQ's configuration, the configuration file, `conf.d/*.yaml`
//! beside it in name order, environment variables in name order, and options in the order given.
//! Lists are replaced, not concatenated. The `config` crate does the merging and sees only value
//! trees.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use crate::blank_file::BlankFile;
use crate::compatibility;
use crate::encoding::decode_text;
use crate::error::{ConfigOrigin, Diagnostic, Problem, SettingsError};
use crate::key_path::KeyPath;
use crate::keys::Keys;
use crate::layer::{self, Layer, LayerSource};
use crate::overlay::{self, ChangedKey};
use crate::rabbitmq_conf::{self, ConfLine, Finding};
use crate::scalar::Secret;
use crate::sections::{Cluster, Settings, Tls};
use crate::service_links::is_service_link;
use crate::validate;
use crate::yaml;

/// The prefix of environment variables that set a key, as in `SLUICEMQ__LIMITS__HEARTBEAT`.
pub const VARIABLE_PREFIX: &str = "SLUICEMQ__";

/// The defaults of `policies.path`, beside the configuration file. The first that exists is used.
pub(crate) const POLICIES_DEFAULTS: [&str; 3] = ["policies.yaml", "policies.yml", "policies.d"];
/// The default of `shovels.path`, beside the configuration file.
pub(crate) const SHOVELS_DEFAULT: &str = "shovels.yaml";
/// The default of `federation.path`, beside the configuration file.
pub(crate) const FEDERATION_DEFAULT: &str = "federation.yaml";

/// A configuration file larger than this is not read.
pub const FILE_BYTES_MAX: u64 = 1 << 20;

const SECRET_BYTES_MAX: u64 = 16 << 10;

/// The largest number of files in `conf.d`. More are an error.
pub const CONF_D_FILES_MAX: usize = 256;

/// Where settings come from.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// A `rabbitmq.conf`, or the directory that contains it. Its settings are applied where this
    /// broker has an equivalent.
    pub rabbitmq_conf: Option<PathBuf>,
    /// The file given with `--config`. Without one, only the other sources apply.
    pub file: Option<PathBuf>,
    /// Environment variables; those with [`VARIABLE_PREFIX`] or `RABBITMQ_`, and those that a
    /// `rabbitmq.conf` refers to, are used.
    pub variables: Vec<(OsString, OsString)>,
    /// Command-line options that each set one key.
    pub assignments: Vec<Assignment>,
}

/// An option of the command line that sets one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Assignment {
    /// `--set KEY=VALUE`, as written.
    Set(String),
    /// A dedicated option for a key, such as `--data-dir` for `node.data_dir`.
    Named {
        /// The option, with its dashes.
        option: &'static str,
        /// The key.
        key: &'static str,
        /// The value.
        value: String,
    },
}

/// The result of a load.
#[derive(Clone, Debug)]
pub struct LoadedSettings {
    /// The effective settings.
    pub settings: Settings,
    /// The files that were read, in order.
    pub files: Vec<PathBuf>,
    /// Those of the files that state nothing.
    pub blank_files: Vec<BlankFile>,
    /// Keys whose value is not the built-in default, by path.
    pub changed: Vec<ChangedKey>,
    /// How each setting of the `rabbitmq.conf` was used.
    pub rabbitmq_conf: Vec<ConfLine>,
    /// `RABBITMQ_` environment variables that are not supported.
    pub unknown_variables: Vec<String>,
    /// Unsupported settings in RabbitMQ's other files and variables, such as `advanced.config`.
    pub other_findings: Vec<Finding>,
    /// Whether `RABBITMQ_USERNAME` names the first user only because no setting does.
    pub has_fallback_login: bool,
}

impl LoadedSettings {
    /// Returns everything in RabbitMQ's configuration that the broker does not follow.
    pub fn findings(&self) -> Vec<Finding> {
        let of_lines = self.rabbitmq_conf.iter().filter_map(ConfLine::finding);
        of_lines.chain(self.other_findings.clone()).collect()
    }

    /// Returns the unsupported settings for logins, TLS, listeners and definitions. The broker must
    /// not run with any.
    pub fn security_errors(&self) -> Vec<String> {
        let errors = self.findings().into_iter().filter(|found| found.is_error);
        errors.map(|found| found.text).collect()
    }
}

/// Reads all sources and merges them over the defaults.
///
/// # Errors
/// Returns the errors of all layers together. If there are none, returns the errors from validating
/// the merged settings.
pub fn load(sources: &Sources) -> Result<LoadedSettings, SettingsError> {
    let keys = Keys::new();
    // These layers are read first, because they can supply what a rabbitmq.conf lacks.
    let (mut later, mut later_files, mut later_errors) = (Vec::new(), Vec::new(), Vec::new());
    let mut blank_files = Vec::new();
    if let Some(file) = &sources.file {
        for path in config_files(file, &mut later_errors) {
            if let Some(text) = read_text(&path, &mut later_errors) {
                later.extend(layer::from_file(
                    &keys,
                    &path,
                    text,
                    &mut blank_files,
                    &mut later_errors,
                ));
            }
            later_files.push(path);
        }
    }
    later.extend(variable_layers(
        &keys,
        &sources.variables,
        &mut later_errors,
    ));
    later.extend(assignment_layers(
        &keys,
        &sources.assignments,
        &mut later_errors,
    ));
    let mut errors = Vec::new();
    let mut rabbitmq = rabbitmq_conf::read(&keys, sources, &later, &mut errors);
    errors.extend(later_errors);
    fail_if_any(errors)?;

    let mut layers = vec![Layer {
        source: LayerSource::Default,
        tree: keys.defaults().clone(),
    }];
    layers.append(&mut rabbitmq.layers);
    layers.extend(later);
    let mut settings = overlay::merge_layers(&layers)?;
    if settings.compatibility.rabbitmq {
        let mut errors = Vec::new();
        for layer in compatibility::rabbitmq_layers(&keys, &mut errors) {
            layers.insert(1, layer);
        }
        fail_if_any(errors)?;
        settings = overlay::merge_layers(&layers)?;
    }
    let whole = validate::check_settings(&settings);
    fail_if_any(
        whole
            .into_iter()
            .map(|violation| {
                rabbitmq.reword_error(violation.into_diagnostic(&keys, &layers, &settings))
            })
            .collect(),
    )?;
    rabbitmq.judge_protection(&settings, &layers);
    let changed = overlay::changed_keys(&keys, &layers, &settings);
    resolve_paths(&mut settings, sources.file.as_deref());
    read_cluster_secrets(&mut settings.cluster)?;
    Ok(LoadedSettings {
        settings,
        files: [rabbitmq.files, later_files].concat(),
        blank_files: [rabbitmq.blank_files, blank_files].concat(),
        changed,
        rabbitmq_conf: rabbitmq.lines,
        unknown_variables: rabbitmq.unknown_variables,
        other_findings: rabbitmq.findings,
        has_fallback_login: rabbitmq.has_fallback_login,
    })
}

fn read_cluster_secrets(cluster: &mut Cluster) -> Result<(), SettingsError> {
    let secrets = [
        (
            "cluster.secret_file",
            &cluster.secret_file,
            &mut cluster.secret,
        ),
        (
            "cluster.previous_secret_file",
            &cluster.previous_secret_file,
            &mut cluster.previous_secret,
        ),
    ];
    let mut errors = Vec::new();
    for (key, file, secret) in secrets {
        let Some(path) = file else { continue };
        match read_secret_file(path) {
            Ok(text) => *secret = Secret::new(text),
            Err(why) => errors.push(Diagnostic {
                origin: file_origin(path),
                key: Some(key.to_owned()),
                problem: Problem::Refused { why },
            }),
        }
    }
    fail_if_any(errors)
}

/// Returns the [`secret_in`] a file.
pub(crate) fn read_secret_file(path: &Path) -> Result<String, String> {
    // Opening a named pipe would block.
    if !path.is_file() {
        return Err(format!("{} is not a file; check the path", path.display()));
    }
    let mut errors = Vec::new();
    let text = read_bounded_text(path, SECRET_BYTES_MAX, &mut errors);
    let text = text.ok_or_else(|| SettingsError { errors }.to_string())?;
    secret_in(&text, &path.display().to_string())
}

/// Returns a secret without a final line break. An empty one is an error, because a failed template
/// or mount leaves that.
pub(crate) fn secret_in(text: &str, source: &str) -> Result<String, String> {
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(format!("{source} is empty; put the secret into it")),
        secret => Ok(secret.to_owned()),
    }
}

fn fail_if_any(errors: Vec<Diagnostic>) -> Result<(), SettingsError> {
    if errors.is_empty() {
        Ok(())
    } else {
        Err(SettingsError { errors })
    }
}

/// Returns the file itself, followed by `conf.d/*.yaml` beside it, sorted by name.
pub(crate) fn config_files(file: &Path, errors: &mut Vec<Diagnostic>) -> Vec<PathBuf> {
    let mut files = vec![file.to_owned()];
    let dir = file.with_file_name("conf.d");
    if !dir.is_dir() {
        return files;
    }
    match files_in(&dir, &["yaml"]) {
        Ok(found) => files.extend(found),
        Err(why) => errors.push(unreadable(&dir, why)),
    }
    files
}

/// Returns the directory's files with these extensions, sorted by name. Hidden files are skipped.
pub(crate) fn files_in(dir: &Path, endings: &[&str]) -> Result<Vec<PathBuf>, String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).map_err(|error| error.to_string())? {
        let entry = entry.map_err(|error| error.to_string())?;
        let path = entry.path();
        // Kubernetes keeps hidden directories and links beside the mounted files.
        let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
        if path
            .extension()
            .is_some_and(|extension| endings.iter().any(|ending| extension == *ending))
            && !is_hidden
            && path.is_file()
        {
            found.push(path);
        }
        if found.len() > CONF_D_FILES_MAX {
            return Err(format!(
                "the directory has more than {CONF_D_FILES_MAX} files"
            ));
        }
    }
    found.sort();
    Ok(found)
}

pub(crate) fn read_text(path: &Path, errors: &mut Vec<Diagnostic>) -> Option<String> {
    read_bounded_text(path, FILE_BYTES_MAX, errors)
}

/// Returns the file's text. Records an error if the file cannot be read, is larger than `bytes_max`
/// or cannot be decoded.
pub(crate) fn read_bounded_text(
    path: &Path,
    bytes_max: u64,
    errors: &mut Vec<Diagnostic>,
) -> Option<String> {
    let text = match read_bounded_bytes(path, bytes_max) {
        Ok(Some(bytes)) => decode_text(bytes).map_err(|why| Diagnostic {
            origin: file_origin(path),
            key: None,
            problem: Problem::Malformed { why },
        }),
        Ok(None) => Err(too_large(path, bytes_max)),
        Err(error) => Err(unreadable(path, error.to_string())),
    };
    text.map_err(|error| errors.push(error)).ok()
}

fn too_large(path: &Path, max_bytes: u64) -> Diagnostic {
    Diagnostic {
        origin: file_origin(path),
        key: None,
        problem: Problem::TooLarge { max_bytes },
    }
}

/// Returns the file's bytes, or `None` if it is larger than `bytes_max`.
fn read_bounded_bytes(path: &Path, bytes_max: u64) -> std::io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    // Reading one extra byte detects an oversized file without trusting its reported size.
    fs::File::open(path)?
        .take(bytes_max + 1)
        .read_to_end(&mut bytes)?;
    Ok((bytes.len() as u64 <= bytes_max).then_some(bytes))
}

pub(crate) fn file_origin(path: &Path) -> ConfigOrigin {
    ConfigOrigin::File {
        path: path.to_owned(),
        position: None,
    }
}

pub(crate) fn unreadable(path: &Path, why: String) -> Diagnostic {
    Diagnostic {
        origin: file_origin(path),
        key: None,
        problem: Problem::Unreadable { why },
    }
}

fn variable_layers(
    keys: &Keys,
    variables: &[(OsString, OsString)],
    errors: &mut Vec<Diagnostic>,
) -> Vec<Layer> {
    // Sort by name, because the order of the environment is arbitrary.
    let prefixed: BTreeMap<&str, &OsString> = variables
        .iter()
        .filter_map(|(name, value)| Some((name.to_str()?, value)))
        .filter(|(name, _)| name.starts_with(VARIABLE_PREFIX))
        .filter(|(name, value)| !is_service_link(name, &value.to_string_lossy()))
        .collect();
    let mut layers = Vec::new();
    for (name, value) in prefixed {
        let key = name[VARIABLE_PREFIX.len()..]
            .to_ascii_lowercase()
            .replace("__", ".");
        match value.to_str() {
            Some(value) => {
                let source = LayerSource::Variable(name.to_owned());
                layers.push(layer::from_text(keys, source, &key, value, errors));
            }
            None => errors.push(invalid_utf8_error(name, key)),
        }
    }
    layers
}

fn invalid_utf8_error(variable: &str, key: String) -> Diagnostic {
    let problem = Problem::BadValue {
        found: "bytes that are not valid UTF-8".to_owned(),
        expected: "a string".to_owned(),
        hint: None,
    };
    Diagnostic {
        origin: ConfigOrigin::Variable(variable.to_owned()),
        key: Some(key),
        problem,
    }
}

fn assignment_layers(
    keys: &Keys,
    assignments: &[Assignment],
    errors: &mut Vec<Diagnostic>,
) -> Vec<Layer> {
    let mut layers = Vec::new();
    for assignment in assignments {
        let (option, key, value) = match assignment {
            Assignment::Named { option, key, value } => (*option, *key, value.as_str()),
            Assignment::Set(text) => match text.split_once('=') {
                Some((key, value)) => ("--set", key.trim(), value.trim()),
                None => {
                    let origin = ConfigOrigin::Option(format!("--set {text}"));
                    errors.push(Diagnostic {
                        origin,
                        key: None,
                        problem: Problem::NoAssignment,
                    });
                    continue;
                }
            },
        };
        let name = if option == "--set" {
            format!("--set {key}")
        } else {
            option.to_owned()
        };
        layers.push(layer::from_text(
            keys,
            LayerSource::Option(name),
            key,
            value,
            errors,
        ));
    }
    layers
}

/// Resolves relative paths against the configuration file's directory, and looks there for the
/// defaults of `policies.path`, `shovels.path` and `federation.path`.
fn resolve_paths(settings: &mut Settings, file: Option<&Path>) {
    let Some(file) = file else { return };
    let dir = file.with_file_name("");
    for path in settings.auth_backend_paths_mut() {
        *path = dir.join(&*path);
    }
    let (tls, https) = (&mut settings.tls, &mut settings.management_tls);
    let paths = [
        &mut settings.policies.path,
        &mut settings.shovels.path,
        &mut settings.federation.path,
        &mut settings.policymaker_links.tls_directory,
        &mut settings.definitions.path,
        &mut settings.audit.file,
        &mut settings.cluster.target_nodes_file,
        &mut settings.cluster.secret_file,
        &mut settings.cluster.previous_secret_file,
        &mut tls.certificate,
        &mut tls.private_key,
        &mut tls.client_authorities,
        &mut https.certificate,
        &mut https.private_key,
        &mut https.client_authorities,
    ];
    let lists = tls
        .revocation_lists
        .iter_mut()
        .chain(&mut https.revocation_lists);
    for path in paths.into_iter().flatten().chain(lists) {
        *path = dir.join(&*path);
    }
    for entry in &mut tls.certificates_by_name {
        if let Some((name, certificate, key)) = Tls::named_certificate(entry) {
            let [certificate, key] = [certificate, key].map(|path| dir.join(path));
            *entry = format!("{name}={}:{}", certificate.display(), key.display());
        }
    }
    for path in settings.auth_oauth2.paths_mut() {
        *path = dir.join(&*path);
    }
    // A configuration from before these defaults may use their names for another purpose.
    let taken = [
        Some(file),
        settings.policies.path.as_deref(),
        settings.definitions.path.as_deref(),
    ];
    let [shovels, upstreams] = [SHOVELS_DEFAULT, FEDERATION_DEFAULT].map(|name| {
        Some(dir.join(name)).filter(|path| path.exists() && !taken.contains(&Some(path.as_path())))
    });
    settings.shovels.path = settings.shovels.path.take().or(shovels);
    settings.federation.path = settings.federation.path.take().or(upstreams);
    if settings.policies.path.is_none() {
        settings.policies.path = POLICIES_DEFAULTS
            .into_iter()
            .map(|name| dir.join(name))
            .find(|path| path.exists());
    }
}

/// Deserializes a YAML or JSON file. JSON is a subset of YAML.
///
/// # Errors
/// The file cannot be read, is not valid YAML, or does not match `T`.
pub fn read_structured<T: serde::de::DeserializeOwned>(path: &Path) -> Result<T, SettingsError> {
    let mut errors = Vec::new();
    let Some(text) = read_bounded_text(path, STRUCTURED_BYTES_MAX, &mut errors) else {
        return Err(SettingsError { errors });
    };
    let error_at = |position, key, problem| SettingsError {
        errors: vec![Diagnostic {
            origin: ConfigOrigin::File {
                path: path.to_owned(),
                position,
            },
            key,
            problem,
        }],
    };
    // The YAML parser also reads large JSON files, so that both formats get the same error
    // messages.
    let tree = yaml::read(&text).map_err(|why| error_at(why.position, why.key, why.problem))?;
    serde_path_to_error::deserialize(tree).map_err(|error| {
        let at = KeyPath::from(error.path());
        error_at(
            yaml::locate(&text, &at, yaml::LocateTarget::Value),
            (!at.steps().is_empty()).then(|| at.to_string()),
            Problem::Refused {
                why: error.inner().to_string(),
            },
        )
    })
}

/// The size limit for [`read_structured`]. A definitions file may hold tens of thousands of queues.
const STRUCTURED_BYTES_MAX: u64 = 64 << 20;
