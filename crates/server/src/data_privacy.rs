//! Keeps other users of the machine from reading messages and password hashes.
//!
//! New files are private by the umask. Files that were copied into place, or written by the first
//! release, can have a wider mode. The data directory itself stays as it is, because it may be a
//! volume or be shared with other programs.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// How the names of the files and directories begin that hold messages or metadata.
const PRIVATE_PREFIXES: [&str; 7] = [
    "journal",
    "segments",
    "checkpoints",
    "dead-letters.",
    "removed-",
    "refetch",
    "set-aside-",
];
const ACCESS_OF_OTHERS: u32 = 0o007;

/// Takes all access to the stored data from users other than its owner and its group.
pub(crate) fn make_private(data_dir: &Path) {
    // Opening the broker reports a directory that cannot be read.
    for entry in fs::read_dir(data_dir).into_iter().flatten().flatten() {
        let (name, path) = (entry.file_name(), entry.path());
        let is_private = |prefix: &&str| name.as_encoded_bytes().starts_with(prefix.as_bytes());
        if PRIVATE_PREFIXES.iter().any(is_private)
            && let Err(error) = remove_access_of_others(&path)
        {
            tracing::warn!(
                path = %path.display(),
                %error,
                "failed to hide stored data from other users; run `chmod o=` on it as its owner"
            );
        }
    }
}

fn remove_access_of_others(path: &Path) -> io::Result<()> {
    let mode = fs::metadata(path)?.permissions().mode();
    if mode & ACCESS_OF_OTHERS != 0 {
        fs::set_permissions(path, Permissions::from_mode(mode & !ACCESS_OF_OTHERS))?;
    }
    Ok(())
}
