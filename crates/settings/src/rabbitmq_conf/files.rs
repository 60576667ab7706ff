//! Finds RabbitMQ's configuration files and reads them, following `include` lines.

use std::fs;
use std::path::{Path, PathBuf};

use super::environment::Environment;
use super::erlang_terms;
use super::report::ConfReport;
use super::syntax::{ConfEntry, Statement, statements};
use crate::blank_file::{BlankFile, FileKind};
use crate::error::{ConfigOrigin, Diagnostic, Problem, TextPosition};
use crate::load::{CONF_D_FILES_MAX, file_origin, files_in, read_text, unreadable};

/// Levels of files that include each other. This also ends circular includes.
const INCLUDE_DEPTH_MAX: usize = 16;

/// Files that are read, included ones counted each time.
const FILES_MAX: usize = 1024;

/// Settings in all files together.
pub(super) const SETTINGS_MAX: usize = 4096;

/// Returns the files that were read and their settings, in order. `given` is `--rabbitmq-conf`.
pub(super) fn read(
    given: Option<&Path>,
    environment: &mut Environment<'_>,
    report: &mut ConfReport,
    errors: &mut Vec<Diagnostic>,
) -> (Vec<PathBuf>, Vec<ConfEntry>) {
    let mut reader = ConfFileReader {
        files: Vec::new(),
        entries: Vec::new(),
        report,
        errors,
    };
    let mut directories = Vec::new();
    let mut roots = Vec::new();
    match given {
        // The option names the file, so the variables are reported as ignored.
        Some(file) if !file.is_dir() => {
            roots.push(file.to_owned());
            roots.extend(Some(file.with_file_name("rabbitmq.config")).filter(|old| old.is_file()));
            directories.push(file.with_file_name(""));
        }
        directory => {
            directories.extend(directory.map(Path::to_owned));
            match environment.take("RABBITMQ_CONFIG_FILE") {
                Some(name) => {
                    roots.extend(reader.named_file(name));
                    directories.push(Path::new(name).with_file_name(""));
                }
                None => {
                    for name in ["rabbitmq.conf", "rabbitmq.config"] {
                        let main = directory.map(|directory| directory.join(name));
                        roots.extend(main.filter(|main| main.is_file()));
                    }
                }
            }
            let more = environment.take("RABBITMQ_CONFIG_FILES").map(PathBuf::from);
            if let Some(more) = more.or_else(|| Some(directory?.join("conf.d"))) {
                roots.extend(reader.additional_files(&more));
            }
        }
    }
    let (erlang, roots): (Vec<PathBuf>, Vec<PathBuf>) = roots
        .into_iter()
        .partition(|file| file.is_file() && file.extension().is_some_and(|end| end == "config"));
    if let Err(error) = roots.iter().try_for_each(|file| reader.read(file, 0)) {
        reader.errors.push(*error);
    }
    let applied = erlang_terms::read_files(
        erlang,
        &directories,
        environment,
        reader.report,
        reader.errors,
    );
    reader.entries.extend(applied);
    (reader.files, reader.entries)
}

struct ConfFileReader<'a> {
    files: Vec<PathBuf>,
    entries: Vec<ConfEntry>,
    report: &'a mut ConfReport,
    errors: &'a mut Vec<Diagnostic>,
}

impl ConfFileReader<'_> {
    /// Returns the file that `RABBITMQ_CONFIG_FILE` names, with or without its extension.
    fn named_file(&mut self, name: &str) -> Option<PathBuf> {
        let candidates = [".conf", ".config", ""].map(|end| PathBuf::from(format!("{name}{end}")));
        let found = candidates.into_iter().find(|file| file.is_file());
        if found.is_none() {
            // RabbitMQ also starts without the file.
            let origin = ConfigOrigin::Variable("RABBITMQ_CONFIG_FILE".to_owned());
            let text = format!("{name} does not exist; check the path");
            self.report.warn(&origin, &text);
        }
        found
    }

    /// Returns the `*.conf` files of a directory, or the files that match a pattern.
    fn additional_files(&mut self, path: &Path) -> Vec<PathBuf> {
        let found = if path.is_dir() {
            files_in(path, &["conf"])
        } else {
            matching_files(path)
        };
        found.unwrap_or_else(|why| {
            self.errors.push(unreadable(path, why));
            Vec::new()
        })
    }

    /// Reads a file and those that it includes. An error means that a limit was exceeded.
    fn read(&mut self, path: &Path, depth: usize) -> Result<(), Box<Diagnostic>> {
        let exceeded = |why: String| Err(Box::new(malformed(file_origin(path), why)));
        if depth > INCLUDE_DEPTH_MAX {
            return exceeded(format!(
                "includes are nested more than {INCLUDE_DEPTH_MAX} levels deep; check for a file \
                 that includes itself"
            ));
        }
        if self.files.len() == FILES_MAX {
            return exceeded(format!(
                "the configuration has more than {FILES_MAX} files; include fewer"
            ));
        }
        self.files.push(path.to_owned());
        let text = read_text(path, self.errors).unwrap_or_default();
        let found = statements(&text);
        if found.is_empty() {
            let blank = BlankFile::new(path, FileKind::RabbitMqConf);
            self.report.blank_files.push(blank);
        }
        for (line, statement) in found {
            let origin = ConfigOrigin::File {
                path: path.to_owned(),
                position: Some(TextPosition { line, column: 1 }),
            };
            match statement {
                Statement::Setting { .. } if self.entries.len() == SETTINGS_MAX => {
                    return exceeded(format!(
                        "the configuration has more than {SETTINGS_MAX} settings; remove some"
                    ));
                }
                Statement::Setting { name, value } => {
                    self.entries.push(ConfEntry::new(name, value, origin));
                }
                Statement::Include(pattern) => {
                    let pattern = path.with_file_name("").join(pattern);
                    for file in self.included(&pattern, &origin) {
                        self.read(&file, depth + 1)?;
                    }
                }
                // The line is not quoted, because it may hold a password.
                Statement::Invalid => self.errors.push(malformed(
                    origin,
                    "the line is not a valid setting; each line of rabbitmq.conf must be NAME = \
                     VALUE, include FILE or a comment"
                        .to_owned(),
                )),
            }
        }
        Ok(())
    }

    fn included(&mut self, pattern: &Path, origin: &ConfigOrigin) -> Vec<PathBuf> {
        let shown = pattern.display().to_string();
        match matching_files(pattern) {
            Ok(files) if files.is_empty() && !shown.contains('*') => {
                let text = format!("the included file {shown} does not exist; check the path");
                self.report.warn(origin, &text);
                files
            }
            Ok(files) => files,
            Err(why) => {
                let why = format!("cannot include {shown}: {why}");
                self.errors.push(malformed(origin.clone(), why));
                Vec::new()
            }
        }
    }
}

pub(super) fn malformed(origin: ConfigOrigin, why: String) -> Diagnostic {
    Diagnostic {
        origin,
        key: None,
        problem: Problem::Malformed { why },
    }
}

/// Returns the files that match a path with `*` in any of its parts, sorted by name.
fn matching_files(pattern: &Path) -> Result<Vec<PathBuf>, String> {
    let mut paths = vec![PathBuf::new()];
    for part in pattern {
        let Some(wildcard) = part.to_str().filter(|part| part.contains('*')) else {
            for path in &mut paths {
                path.push(part);
            }
            continue;
        };
        for parent in std::mem::take(&mut paths) {
            let directory = Path::new(".").join(&parent);
            if !directory.is_dir() {
                continue;
            }
            for entry in fs::read_dir(directory).map_err(|error| error.to_string())? {
                let name = entry.map_err(|error| error.to_string())?.file_name();
                // Kubernetes keeps hidden directories and links beside the mounted files.
                let wanted = |name: &str| !name.starts_with('.') && name_matches(wildcard, name);
                if name.to_str().is_some_and(wanted) {
                    paths.push(parent.join(name));
                }
                if paths.len() > CONF_D_FILES_MAX {
                    return Err(format!("more than {CONF_D_FILES_MAX} files match"));
                }
            }
        }
    }
    // A file that cannot be examined is kept, so that reading it reports the cause.
    paths.retain(|path| !path.is_dir() && path.try_exists().unwrap_or(true));
    paths.sort();
    Ok(paths)
}

fn name_matches(wildcard: &str, name: &str) -> bool {
    let mut parts = wildcard.split('*');
    let (first, last) = (parts.next(), parts.next_back());
    name.strip_circumfix(first.unwrap_or_default(), last.unwrap_or_default())
        .and_then(|middle| parts.try_fold(middle, |rest, part| Some(rest.split_once(part)?.1)))
        .is_some()
}
