//! What the data and the backups of earlier releases mean to this one.

use std::path::PathBuf;

use broker_core::Metadata;
use management_api::text::version;

/// Returns the version that made a backup, given what its `backup.json` records. Release 0.2.0
/// recorded `0.1.0`, and release 0.1.0 could not make backups.
pub(crate) fn backup_version(release: &str, commit: Option<&str>) -> String {
    version(if release == "0.1.0" { "0.2.0" } else { release }, commit)
}

/// Returns whether the upgrade adds policy files that nobody may have meant to apply. Releases before
/// 0.4.0 did not read `*.yml`.
pub(crate) fn adds_policy_files(metadata: &Metadata, files: &[PathBuf]) -> bool {
    let is_yml = |file: &PathBuf| file.extension().is_some_and(|own| own == "yml");
    metadata.is_newly_upgraded() && files.iter().any(is_yml)
}
