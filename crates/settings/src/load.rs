//! From sources to settings: reads the layers, lays them over each other, checks the whole.
//!
//! Order, later wins key by key: built-in defaults, the configuration file, `conf.d/*.yaml` beside
//! it by name, environment variables by name, options in the order given. Lists are replaced, not
//! joined. The `config` crate does the laying over each other; it sees value trees only.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use crate::encoding::written_text;
use crate::error::{Fault, Origin, Problem, SettingsError};
use crate::key_path::KeyPath;
use crate::keys::Keys;
use crate::layer::{self, Layer, Source};
use crate::overlay::{self, Changed};
use crate::rabbitmq_conf::{self, ConfLine, Finding};
use crate::sections::{Settings, Tls};
use crate::validate;
use crate::yaml;

/// Environment variables that start so are keys: `SLUICEMQ__LIMITS__HEARTBEAT`.
pub const VARIABLE_PREFIX: &str = "SLUICEMQ__";

/// A configuration file larger than this is not read.
pub const FILE_BYTES_MAX: u64 = 1 << 20;

/// More files than this in `conf.d` are not read.
pub const CONF_D_FILES_MAX: usize = 256;

/// Where settings come from.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// A `rabbitmq.conf`, or the folder that has it, whose settings are taken over as far as they mean something
    /// here.
    pub rabbitmq_conf: Option<PathBuf>,
    /// The configuration file of `--config`; none: defaults, variables and options alone.
    pub file: Option<PathBuf>,
    /// Environment variables; those with [`VARIABLE_PREFIX`] or `RABBITMQ_`, and those that a
    /// `rabbitmq.conf` refers to, are used.
    pub variables: Vec<(OsString, OsString)>,
    /// Options that stand for one key.
    pub assignments: Vec<Assignment>,
}

/// An option of the command line that sets one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Assignment {
    /// `--set KEY=VALUE`, as written.
    Set(String),
    /// An option of its own for a key, such as `--data-dir` for `node.data_dir`.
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
pub struct Loaded {
    /// The settings that count.
    pub settings: Settings,
    /// The files that were read, in order.
    pub files: Vec<PathBuf>,
    /// Keys whose value is not the built-in default, by path.
    pub changed: Vec<Changed>,
    /// What became of each setting of the `rabbitmq.conf`.
    pub rabbitmq_conf: Vec<ConfLine>,
    /// Environment variables with RabbitMQ's prefix that mean nothing here.
    pub unknown_variables: Vec<String>,
    /// What is not followed in RabbitMQ's other files and variables, such as `advanced.config`.
    pub other_findings: Vec<Finding>,
}

impl Loaded {
    /// Returns everything in RabbitMQ's configuration that the broker does not follow.
    pub fn findings(&self) -> Vec<Finding> {
        let of_lines = self.rabbitmq_conf.iter().filter_map(ConfLine::finding);
        of_lines.chain(self.other_findings.clone()).collect()
    }
}

/// Reads all sources and lays them over the defaults.
///
/// # Errors
/// All faults of all layers together; if there are none, those of the whole.
pub fn load(sources: &Sources) -> Result<Loaded, SettingsError> {
    let keys = Keys::new();
    // These layers are read first, because they can supply what a rabbitmq.conf lacks.
    let (mut later, mut later_files, mut later_faults) = (Vec::new(), Vec::new(), Vec::new());
    if let Some(file) = &sources.file {
        for path in config_files(file, &mut later_faults) {
            if let Some(text) = read_text(&path, &mut later_faults) {
                later.extend(layer::from_file(&keys, &path, text, &mut later_faults));
            }
            later_files.push(path);
        }
    }
    later.extend(variable_layers(
        &keys,
        &sources.variables,
        &mut later_faults,
    ));
    later.extend(assignment_layers(
        &keys,
        &sources.assignments,
        &mut later_faults,
    ));
    let mut faults = Vec::new();
    let mut rabbitmq = rabbitmq_conf::read(&keys, sources, &later, &mut faults);
    faults.extend(later_faults);
    stop_on(faults)?;

    let mut layers = vec![Layer {
        source: Source::Default,
        tree: keys.defaults().clone(),
    }];
    layers.append(&mut rabbitmq.layers);
    layers.extend(later);
    let mut settings = overlay::settle(&layers)?;
    let whole = validate::whole(&settings);
    stop_on(
        whole
            .into_iter()
            .map(|broken| rabbitmq.restate(broken.fault(&keys, &layers, &settings)))
            .collect(),
    )?;
    let changed = overlay::changed(&keys, &layers, &settings);
    settle_paths(&mut settings, sources.file.as_deref());
    Ok(Loaded {
        settings,
        files: [rabbitmq.files, later_files].concat(),
        changed,
        rabbitmq_conf: rabbitmq.lines,
        unknown_variables: rabbitmq.unknown_variables,
        other_findings: rabbitmq.findings,
    })
}

fn stop_on(faults: Vec<Fault>) -> Result<(), SettingsError> {
    if faults.is_empty() {
        Ok(())
    } else {
        Err(SettingsError { faults })
    }
}

/// The file itself, then `conf.d/*.yaml` beside it, sorted by name.
pub(crate) fn config_files(file: &Path, faults: &mut Vec<Fault>) -> Vec<PathBuf> {
    let mut files = vec![file.to_owned()];
    let folder = file.with_file_name("conf.d");
    if !folder.is_dir() {
        return files;
    }
    match yaml_files(&folder) {
        Ok(found) => files.extend(found),
        Err(why) => faults.push(unreadable(&folder, why)),
    }
    files
}

pub(crate) fn yaml_files(folder: &Path) -> Result<Vec<PathBuf>, String> {
    files_in(folder, "yaml")
}

/// The files with this ending, by name.
pub(crate) fn files_in(folder: &Path, ending: &str) -> Result<Vec<PathBuf>, String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).map_err(|error| error.to_string())? {
        let entry = entry.map_err(|error| error.to_string())?;
        let path = entry.path();
        // Kubernetes keeps its own folders and links with a dot in front beside the files.
        let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
        if path
            .extension()
            .is_some_and(|extension| extension == ending)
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

pub(crate) fn read_text(path: &Path, faults: &mut Vec<Fault>) -> Option<String> {
    bounded_text(path, FILE_BYTES_MAX, faults)
}

/// The file's text, or a fault if it cannot be read, is larger than `bytes_max` or no text.
fn bounded_text(path: &Path, bytes_max: u64, faults: &mut Vec<Fault>) -> Option<String> {
    let text = match bounded_octets(path, bytes_max) {
        Ok(Some(octets)) => written_text(octets).map_err(|why| Fault {
            origin: file_origin(path),
            key: None,
            problem: Problem::Malformed { why },
        }),
        Ok(None) => Err(too_large(path, bytes_max)),
        Err(error) => Err(unreadable(path, error.to_string())),
    };
    text.map_err(|fault| faults.push(fault)).ok()
}

fn too_large(path: &Path, max_bytes: u64) -> Fault {
    Fault {
        origin: file_origin(path),
        key: None,
        problem: Problem::TooLarge { max_bytes },
    }
}

/// The file's octets, or `None` if it is larger than `bytes_max`.
fn bounded_octets(path: &Path, bytes_max: u64) -> std::io::Result<Option<Vec<u8>>> {
    let mut octets = Vec::new();
    // One byte more than allowed tells "too large" without trusting the file's announced size.
    fs::File::open(path)?
        .take(bytes_max + 1)
        .read_to_end(&mut octets)?;
    Ok((octets.len() as u64 <= bytes_max).then_some(octets))
}

pub(crate) fn file_origin(path: &Path) -> Origin {
    Origin::File {
        path: path.to_owned(),
        place: None,
    }
}

pub(crate) fn unreadable(path: &Path, why: String) -> Fault {
    Fault {
        origin: file_origin(path),
        key: None,
        problem: Problem::Unreadable { why },
    }
}

fn variable_layers(
    keys: &Keys,
    variables: &[(OsString, OsString)],
    faults: &mut Vec<Fault>,
) -> Vec<Layer> {
    // By name, because the order of the environment is nobody's intention.
    let ours: BTreeMap<&str, &OsString> = variables
        .iter()
        .filter_map(|(name, value)| Some((name.to_str()?, value)))
        .filter(|(name, _)| name.starts_with(VARIABLE_PREFIX))
        .collect();
    let mut layers = Vec::new();
    for (name, value) in ours {
        let key = name[VARIABLE_PREFIX.len()..]
            .to_ascii_lowercase()
            .replace("__", ".");
        match value.to_str() {
            Some(value) => {
                let source = Source::Variable(name.to_owned());
                layers.push(layer::from_text(keys, source, &key, value, faults));
            }
            None => faults.push(not_a_text(name, key)),
        }
    }
    layers
}

fn not_a_text(variable: &str, key: String) -> Fault {
    let problem = Problem::BadValue {
        found: "bytes that are not valid UTF-8".to_owned(),
        expected: "a string".to_owned(),
        hint: None,
    };
    Fault {
        origin: Origin::Variable(variable.to_owned()),
        key: Some(key),
        problem,
    }
}

fn assignment_layers(
    keys: &Keys,
    assignments: &[Assignment],
    faults: &mut Vec<Fault>,
) -> Vec<Layer> {
    let mut layers = Vec::new();
    for assignment in assignments {
        let (option, key, value) = match assignment {
            Assignment::Named { option, key, value } => (*option, *key, value.as_str()),
            Assignment::Set(text) => match text.split_once('=') {
                Some((key, value)) => ("--set", key.trim(), value.trim()),
                None => {
                    let origin = Origin::Option(format!("--set {text}"));
                    faults.push(Fault {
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
            Source::Option(name),
            key,
            value,
            faults,
        ));
    }
    layers
}

/// Makes paths ones that can be opened, relative to the configuration file's folder, and finds
/// the default one of `policies.path`.
fn settle_paths(settings: &mut Settings, file: Option<&Path>) {
    let Some(file) = file else { return };
    let folder = file.with_file_name("");
    let (tls, https) = (&mut settings.tls, &mut settings.management_tls);
    let paths = [
        &mut settings.policies.path,
        &mut settings.definitions.path,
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
        *path = folder.join(&*path);
    }
    for entry in &mut tls.certificates_by_name {
        if let Some((name, certificate, key)) = Tls::named_certificate(entry) {
            let [certificate, key] = [certificate, key].map(|path| folder.join(path));
            *entry = format!("{name}={}:{}", certificate.display(), key.display());
        }
    }
    if settings.policies.path.is_none() {
        settings.policies.path = ["policies.yaml", "policies.d"]
            .into_iter()
            .map(|name| folder.join(name))
            .find(|path| path.exists());
    }
}

/// Reads a file of plain data, YAML or JSON (which YAML contains), into a type.
///
/// # Errors
/// The file cannot be read, is no YAML, or does not have the type's shape.
pub fn read_structured<T: serde::de::DeserializeOwned>(path: &Path) -> Result<T, SettingsError> {
    let mut faults = Vec::new();
    let Some(text) = bounded_text(path, STRUCTURED_BYTES_MAX, &mut faults) else {
        return Err(SettingsError { faults });
    };
    let fault = |place, key, problem| SettingsError {
        faults: vec![Fault {
            origin: Origin::File {
                path: path.to_owned(),
                place,
            },
            key,
            problem,
        }],
    };
    // Large JSON is read by the YAML parser, too: one reader, one set of error texts.
    let tree = yaml::read(&text).map_err(|why| fault(why.place, why.key, why.problem))?;
    serde_path_to_error::deserialize(tree).map_err(|error| {
        let at = KeyPath::from(error.path());
        fault(
            yaml::locate(&text, &at, yaml::Aim::Value),
            (!at.steps().is_empty()).then(|| at.to_string()),
            Problem::Refused {
                why: error.inner().to_string(),
            },
        )
    })
}

/// Files of definitions may hold tens of thousands of queues.
const STRUCTURED_BYTES_MAX: u64 = 64 << 20;
