//! Takes the fingerprints by which a change of the configuration, certificate or policy files is
//! detected.

use std::path::PathBuf;

use settings::{Fingerprint, Settings, Sources};

use crate::wiring;

pub(super) fn configuration_fingerprint(sources: &Sources) -> Fingerprint {
    match &sources.file {
        Some(file) => Fingerprint::of_configuration(file),
        None => Fingerprint::default(),
    }
}

pub(super) fn new_defaults_fingerprint(sources: &Sources, settings: &Settings) -> Fingerprint {
    match &sources.file {
        Some(file) => Fingerprint::of_new_defaults(file, settings),
        None => Fingerprint::default(),
    }
}

pub(super) fn certificates_fingerprint(settings: &Settings) -> Fingerprint {
    let options = [
        wiring::tls_options(settings),
        wiring::https_options(settings),
    ];
    let mut files: Vec<PathBuf> = Vec::new();
    for options in options.iter().flatten() {
        files.extend(options.watched_files());
    }
    Fingerprint::of_files(files.iter().map(PathBuf::as_path))
}

pub(super) fn policies_fingerprint(settings: &Settings) -> Fingerprint {
    match &settings.policies.path {
        Some(path) => Fingerprint::of_policies(path),
        None => Fingerprint::default(),
    }
}

pub(super) fn secret_files_fingerprint(settings: &Settings) -> Fingerprint {
    let cluster = &settings.cluster;
    let files = cluster
        .secret_file
        .iter()
        .chain(&cluster.previous_secret_file);
    Fingerprint::of_files(files.map(PathBuf::as_path))
}
