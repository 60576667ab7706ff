//! The operator key, which gives command line tools on a node's own machine full access without a
//! broker user, as the Erlang cookie does for RabbitMQ's tools.
//!
//! At each start the node writes a new random key to [`KEY_FILE_NAME`] in its data directory,
//! readable by its own system user only. A tool asks the node where that file is
//! ([`KEY_FILE_ROUTE`]), reads it and sends the key in [`OPERATOR_KEY_HEADER`]. The node accepts
//! both requests from loopback addresses only.
//!
//! Any local user can listen on a free port and name a path, so [`read_operator_key`] does not
//! trust the answer: it returns only the key from a well-formed, private key file that lists the
//! port being contacted. A false server therefore learns no other file and no other node's key.
//!
//! The file also lists the URLs of the HTTP API, for tools that know the data directory but not the
//! address ([`read_api_urls`]).

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};

/// The user name with which the key also works as a password. No broker user can have this name.
pub const OPERATOR: &str = "";

/// The request header that carries the key.
pub const OPERATOR_KEY_HEADER: &str = "x-sluicemq-operator-key";

/// The route, below `/api`, that returns a [`KeyFileLocation`].
pub const KEY_FILE_ROUTE: &str = "/auth/operator-key-file";

/// The name of the key file in the data directory.
pub const KEY_FILE_NAME: &str = "operator.key";

/// A key file has about 200 bytes.
const KEY_FILE_BYTES_MAX: u64 = 4096;

/// Where a node keeps its key file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KeyFileLocation {
    /// The absolute path of the file.
    pub path: PathBuf,
}

/// The contents of a key file. Not `Debug`, so that the key cannot be logged by accident.
#[derive(Serialize, Deserialize)]
pub struct OperatorKey {
    /// The ports on which the node serves its HTTP API.
    pub ports: Vec<u16>,
    /// The secret.
    pub key: String,
    /// The URLs at which this machine reaches the API, one for each listener.
    pub urls: Vec<String>,
}

impl OperatorKey {
    /// Generates a key that is not yet valid for any port.
    pub fn generate() -> Self {
        Self {
            ports: Vec::new(),
            key: new_secret(),
            urls: Vec::new(),
        }
    }

    /// Writes the key file, replacing an earlier one.
    ///
    /// # Errors
    /// The file cannot be created or written, or its file system would let other users read it.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        // The earlier file may have other permissions, or be open in another process.
        match fs::remove_file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
        let mut options = OpenOptions::new();
        let file = options
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)?;
        self.write_if_private(file)
    }

    /// Some file systems give every file the same mode, whatever its creator asks for.
    fn write_if_private(&self, mut file: File) -> io::Result<()> {
        if !is_private(&file.metadata()?) {
            return Err(io::Error::other(
                "the file system lets other users read the file; use a volume that keeps file modes",
            ));
        }
        file.write_all(&serde_json::to_vec(self)?)
    }
}

fn is_private(file: &fs::Metadata) -> bool {
    file.mode() & 0o077 == 0
}

/// Returns 32 random bytes as hexadecimal digits.
pub fn new_secret() -> String {
    let bytes: [u8; 32] = rand::random();
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the key for the node that serves `port`, if `path` is its key file and belongs to this
/// process's user. Root may use any user's key file.
pub fn read_operator_key(path: &Path, port: u16) -> Option<String> {
    let contents = read_key_file(path)?;
    contents.ports.contains(&port).then_some(contents.key)
}

/// Returns the URLs of the HTTP API that a key file records. The list is empty unless
/// [`read_operator_key`] would trust the file.
pub fn read_api_urls(path: &Path) -> Vec<String> {
    read_key_file(path)
        .map(|file| file.urls)
        .unwrap_or_default()
}

fn read_key_file(path: &Path) -> Option<OperatorKey> {
    if path.file_name()? != KEY_FILE_NAME {
        return None;
    }
    // Without `NONBLOCK`, opening a FIFO would hang.
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty()).ok()?);
    let found = file.metadata().ok()?;
    let user = rustix::process::geteuid();
    let is_ours = user.is_root() || found.uid() == user.as_raw();
    if !(found.is_file() && is_ours && is_private(&found)) {
        return None;
    }
    let mut bytes = Vec::new();
    file.take(KEY_FILE_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    serde_json::from_slice(&bytes).ok()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    const PORT: u16 = 15672;

    fn write_key(path: &Path) -> String {
        let mut key = OperatorKey::generate();
        key.ports.push(PORT);
        key.write(path).unwrap();
        key.key
    }

    #[test]
    fn no_key_is_written_to_a_file_that_others_can_read() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(KEY_FILE_NAME);
        let file = File::create(&path).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o777)).unwrap();
        let error = OperatorKey::generate().write_if_private(file).unwrap_err();
        assert!(error.to_string().contains("other users"), "{error}");
        assert_eq!(fs::metadata(&path).unwrap().len(), 0);
    }

    #[test]
    fn the_newest_key_is_read_for_its_own_port_only() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(KEY_FILE_NAME);
        let (first, second) = (write_key(&path), write_key(&path));
        assert_ne!(first, second);
        assert_eq!(read_operator_key(&path, PORT), Some(second));
        assert_eq!(read_operator_key(&path, PORT + 1), None);
    }

    #[test]
    fn a_file_that_others_can_access_is_not_used() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(KEY_FILE_NAME);
        write_key(&path);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        assert_eq!(read_operator_key(&path, PORT), None);
    }

    #[test]
    fn urls_are_read_from_a_private_file_only() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(KEY_FILE_NAME);
        let urls = ["https://127.0.0.1:1/mq".to_owned()];
        let mut key = OperatorKey::generate();
        key.urls = urls.to_vec();
        key.write(&path).unwrap();
        assert_eq!(read_api_urls(&path), urls);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o666)).unwrap();
        assert!(read_api_urls(&path).is_empty());
    }

    #[test]
    fn other_files_and_links_to_them_are_not_read() {
        let dir = tempfile::tempdir().unwrap();
        let (other, link) = (dir.path().join("other"), dir.path().join(KEY_FILE_NAME));
        write_key(&other);
        std::os::unix::fs::symlink(&other, &link).unwrap();
        assert_eq!(read_operator_key(&other, PORT), None);
        assert_eq!(read_operator_key(&link, PORT), None);
    }
}
