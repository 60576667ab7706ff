//! Writes files that hold passwords or password hashes.

use std::fs::{OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

const OWNER_ONLY: u32 = 0o600;

/// Creates or overwrites a file that only its owner can read. A file whose mode cannot be changed
/// keeps its contents. Devices and pipes are written as they are.
pub(crate) fn write(path: &Path, text: &str) -> io::Result<()> {
    let mut file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(OWNER_ONLY)
        .open(path)?;
    let found = file.metadata()?;
    if found.is_file() {
        if found.permissions().mode() & 0o777 != OWNER_ONLY {
            let changed = file.set_permissions(Permissions::from_mode(OWNER_ONLY));
            changed.map_err(|error| {
                let why = format!("its mode cannot be set to 0600 ({error}); choose another file");
                io::Error::new(error.kind(), why)
            })?;
        }
        file.set_len(0)?;
    }
    file.write_all(text.as_bytes())
}
