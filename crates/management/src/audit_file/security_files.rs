//! Keeps a copy of the security events in files of their own, one for each category.
//!
//! A client can rotate the audit file at will, with declarations or purges. Only records of its own
//! category rotate one of these files.

use broker_core::audit::Category;

use super::rotating_file::RotatingFile;

/// The categories that are copied, with the suffixes of their files.
const SUFFIXES: [(Category, &str); 3] = [
    (Category::Access, "access"),
    (Category::Change, "changes"),
    (Category::Login, "logins"),
];

/// The audit file is this many times as large as each of these.
const SIZE_RATIO: u64 = 8;

pub(super) struct SecurityFiles([SecurityFile; 3]);

struct SecurityFile {
    category: Category,
    file: RotatingFile,
    /// The lines of the current batch.
    lines: Vec<u8>,
    is_failing: bool,
}

impl SecurityFiles {
    /// Each file is created with its first record.
    pub(super) fn beside(audit_file: &RotatingFile) -> Self {
        Self(SUFFIXES.map(|(category, suffix)| SecurityFile {
            category,
            file: RotatingFile {
                path: audit_file.path_with(suffix),
                bytes_max: audit_file.bytes_max / SIZE_RATIO,
                files_kept: audit_file.files_kept,
            },
            lines: Vec::new(),
            is_failing: false,
        }))
    }

    /// Adds a line to the current batch, if its category is copied.
    pub(super) fn add(&mut self, category: Category, line: &[u8]) {
        if let Some(own) = self.0.iter_mut().find(|own| own.category == category) {
            own.lines.extend_from_slice(line);
        }
    }

    /// Writes the current batch.
    pub(super) fn write(&mut self) {
        for own in self.0.iter_mut().filter(|own| !own.lines.is_empty()) {
            let written = own.file.append(&std::mem::take(&mut own.lines));
            if let Err(error) = &written
                && !own.is_failing
            {
                tracing::error!(
                    path = %own.file.path.display(),
                    %error,
                    "failed to write a copy of audit records; it lacks them until it can be written"
                );
            }
            own.is_failing = written.is_err();
        }
    }
}
