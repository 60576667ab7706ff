//! Imports the configured definitions files at startup.
//!
//! A hash of the files is stored as a global parameter. With `skip_if_unchanged`, files that were
//! already imported are skipped, so that they do not overwrite changes made since.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use auth::{HashingAlgorithm, hash_definitions};
use broker::Broker;
use broker::admin::AuditScope;
use broker_core::Metadata;
use broker_core::audit::{Actor, Interface};
use broker_core::definitions::{Definitions, unknown_fields};
use broker_core::metadata::MetadataChange;
use broker_core::policy_value::PolicyValue;
use settings::{Problem, Settings, SettingsError, TextPosition};
use sha2::{Digest, Sha256};

use crate::definitions_dry_run::DryRun;
use crate::revisions::{FileRevisions, FileSet, Revision, text_of};
use crate::wiring;

const DEFINES_NOTHING: &str = "the file is empty or defines nothing; check how it is generated";

/// Why the definitions cannot be imported.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DefinitionsError {
    /// A file cannot be read or parsed.
    #[error("{0}")]
    File(#[from] SettingsError),
    /// The broker refuses an object in a file.
    #[error("{path}: {why}; correct the file, or remove it from the configuration")]
    Refused {
        /// The file.
        path: String,
        /// The refused object and the reason.
        why: String,
    },
}

/// Imports a file, or the files of a directory in name order. With `skip_if_unchanged`, does
/// nothing if the same content was imported last time. Returns whether an import took place.
/// If any file would be refused, none is imported, and neither if the cluster has later ones.
pub(crate) async fn import(
    broker: &Broker,
    revisions: &mut FileRevisions,
    path: &Path,
    settings: &Settings,
) -> Result<bool, DefinitionsError> {
    let (files, hash) = read(path)?;
    for (file, _) in files.iter().filter(|(_, found)| defines_nothing(found)) {
        tracing::warn!(file = %file.display(), "definitions import: {DEFINES_NOTHING}");
    }
    if files.iter().all(|(_, found)| defines_nothing(found)) {
        // The stored hash stays, so that a restored file still counts as imported.
        return Ok(false);
    }
    let admission = revisions
        .admit(FileSet::Definitions, Revision::of(&hash))
        .await;
    if !admission.map_err(|refusal| refused(path, refusal.to_string()))? {
        return Ok(false);
    }
    if settings.definitions.skip_if_unchanged
        && text_of(&broker.metadata(), Metadata::DEFINITIONS_HASH) == Some(&hash)
    {
        tracing::info!(file = %path.display(), "skipped the definitions import: unchanged since the last import");
        return Ok(false);
    }
    let configured = HashingAlgorithm::from(settings.auth.hashing_algorithm);
    let algorithm = configured.for_cluster(&broker.metadata());
    let hashing = tokio::task::spawn_blocking(move || with_hashes(files, algorithm)).await;
    let files: Arc<[_]> = hashing
        .map_err(|error| refused(path, error.to_string()))?
        .into();
    check_against(broker, path, &files).await?;
    for (file, definitions) in files.iter() {
        tracing::info!(file = %file.display(), "importing definitions");
        for warning in unknown_fields_in(file) {
            tracing::warn!("definitions import: {warning}");
        }
        let plan = definitions.plan_import(&broker.metadata());
        let plan = plan.map_err(|refusal| refused(file, refusal.to_string()))?;
        let scope = AuditScope::new(Actor::local(Interface::DefinitionsFile));
        let imported = scope.run(broker.import_plan(plan, None)).await;
        imported.map_err(|error| refused(file, error.to_string()))?;
    }
    let remember = MetadataChange::SetGlobalParameter {
        name: Metadata::DEFINITIONS_HASH.into(),
        value: PolicyValue::text(&hash),
    };
    let remembered = broker.apply(&remember).await;
    remembered.map_err(|refusal| refused(path, refusal.to_string()))?;
    Ok(true)
}

/// Returns the revision that the files have now. Blocks.
pub(crate) fn revision(path: &Path) -> Result<Revision, SettingsError> {
    read(path).map(|(_, hash)| Revision::of(&hash))
}

/// Returns whether the files define something, and differ from those that were last imported. Blocks.
pub(crate) fn have_changed(broker: &Broker, path: &Path) -> Result<bool, SettingsError> {
    let (files, hash) = read(path)?;
    let is_imported =
        text_of(&broker.metadata(), Metadata::DEFINITIONS_HASH) == Some(hash.as_str());
    Ok(!is_imported && files.iter().any(|(_, found)| !defines_nothing(found)))
}

fn defines_nothing(definitions: &Definitions) -> bool {
    *definitions == Definitions::default()
}

/// Checks that a copy of the broker's metadata accepts all files.
async fn check_against(
    broker: &Broker,
    path: &Path,
    files: &Arc<[(PathBuf, Definitions)]>,
) -> Result<(), DefinitionsError> {
    let (broker, files) = (broker.clone(), files.clone());
    let checking = tokio::task::spawn_blocking(move || {
        let metadata = broker.metadata().clone();
        simulate(DryRun::new(metadata, false), &files).map(drop)
    });
    checking
        .await
        .map_err(|error| refused(path, error.to_string()))?
}

/// Imports the files in memory. Returns warnings.
fn simulate(
    mut dry_run: DryRun,
    files: &[(PathBuf, Definitions)],
) -> Result<Vec<String>, DefinitionsError> {
    for (file, definitions) in files {
        if defines_nothing(definitions) {
            let warning = format!("{}: {DEFINES_NOTHING}", file.display());
            dry_run.warnings.push(warning);
        }
        dry_run
            .import(definitions)
            .map_err(|why| refused(file, why))?;
    }
    Ok(dry_run.warnings)
}

fn refused(path: &Path, why: String) -> DefinitionsError {
    DefinitionsError::Refused {
        path: path.display().to_string(),
        why,
    }
}

/// Validates the file, or each file of the directory, by the rules of an import. Returns warnings.
pub(crate) fn check(path: &Path, settings: &Settings) -> Result<Vec<String>, DefinitionsError> {
    // The stored metadata is not read: a running broker may be writing it.
    let has_data = settings.node.data_dir.join("journal").exists();
    let metadata = Metadata::new(wiring::defaults(settings)).upgraded();
    let (files, _) = read(path)?;
    let files = with_hashes(files, settings.auth.hashing_algorithm.into());
    let mut warnings = simulate(DryRun::new(metadata, has_data), &files)?;
    warnings.extend(files.iter().flat_map(|(file, _)| unknown_fields_in(file)));
    Ok(warnings)
}

/// Replaces the passwords in the files by hashes. Blocks.
fn with_hashes(
    mut files: Vec<(PathBuf, Definitions)>,
    algorithm: HashingAlgorithm,
) -> Vec<(PathBuf, Definitions)> {
    for (_, definitions) in &mut files {
        hash_definitions(definitions, algorithm, |_| None);
    }
    files
}

/// Returns the definitions of each file with its path, and one hash over all files.
fn read(path: &Path) -> Result<(Vec<(PathBuf, Definitions)>, String), SettingsError> {
    let mut hash = Sha256::new();
    let mut files = Vec::new();
    for file in files_at(path)? {
        let definitions = read_one(&file, &mut hash)?;
        files.push((file, definitions));
    }
    let hash = hash
        .finalize()
        .iter()
        .fold(String::new(), |mut text, byte| {
            // Writing to a string cannot fail.
            let _ = write!(text, "{byte:02x}");
            text
        });
    Ok((files, hash))
}

// rabbitmq: definitions.local.path may be a directory
pub(crate) fn files_at(path: &Path) -> Result<Vec<PathBuf>, SettingsError> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let cannot = |error: std::io::Error| SettingsError::unreadable(path, error.to_string());
    let mut files = Vec::new();
    for entry in std::fs::read_dir(path).map_err(cannot)? {
        let file = entry.map_err(cannot)?.path();
        let ending = file.extension().and_then(|ending| ending.to_str());
        if matches!(ending, Some("json" | "yaml" | "yml")) && file.is_file() {
            files.push(file);
        }
    }
    files.sort();
    Ok(files)
}

fn read_one(path: &Path, hash: &mut Sha256) -> Result<Definitions, SettingsError> {
    let bytes =
        std::fs::read(path).map_err(|error| SettingsError::unreadable(path, error.to_string()))?;
    hash.update(&bytes);
    let start = bytes.trim_ascii_start();
    let has_comment = start.starts_with(b"//") || start.starts_with(b"/*");
    let is_json = has_comment || start.starts_with(b"{");
    let definitions: Definitions = if is_json {
        serde_json::from_slice(&bytes).map_err(|error| {
            let place = TextPosition {
                line: error.line(),
                column: error.column(),
            };
            let text = settings::parse_error_text(&error);
            // The message already begins with the line and the column.
            let position = format!(" at line {} column {}", place.line, place.column);
            let text = text.trim_suffix(position.as_str());
            let what = if error.is_data() {
                "definitions"
            } else {
                "JSON"
            };
            let hint = if has_comment {
                "; remove the comment"
            } else {
                ""
            };
            let why = format!("invalid {what}: {text}{hint}");
            SettingsError::at(path, place, Problem::Malformed { why })
        })?
    } else {
        settings::read_structured(path)?
    };
    Ok(definitions)
}

/// Returns a warning for each unknown field in a file that [`read_one`] has accepted.
fn unknown_fields_in(path: &Path) -> Vec<String> {
    let json = std::fs::read(path)
        .ok()
        .and_then(|bytes| serde_json::from_slice(&bytes).ok());
    let document: Option<PolicyValue> = json.or_else(|| settings::read_structured(path).ok());
    let notes = document.iter().flat_map(unknown_fields);
    notes
        .map(|note| format!("{}: {note}", path.display()))
        .collect()
}
