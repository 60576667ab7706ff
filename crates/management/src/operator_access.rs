//! The node's side of the operator key: writing the key file and checking keys.
//! `management_api::OperatorKey` describes the scheme.

use std::path::{Path, PathBuf};

use management_api::{KEY_FILE_NAME, OperatorKey};
use parking_lot::Mutex;
use subtle::ConstantTimeEq;

/// The operator key of this run of the node.
pub(crate) struct OperatorAccess {
    /// The absolute path of the key file; `None` without a data directory.
    path: Option<PathBuf>,
    key: Mutex<OperatorKey>,
}

impl OperatorAccess {
    pub(crate) fn new(data_dir: &Path) -> Self {
        let data_dir = std::path::absolute(data_dir).ok();
        Self {
            path: data_dir.map(|dir| dir.join(KEY_FILE_NAME)),
            key: Mutex::new(OperatorKey::generate()),
        }
    }

    /// Adds a port of the HTTP API to the key file. A node without the file still serves its users.
    pub(crate) fn add_port(&self, port: u16) {
        let Some(path) = &self.path else {
            return;
        };
        let mut key = self.key.lock();
        key.ports.push(port);
        if let Err(error) = key.write(path) {
            tracing::warn!(
                path = %path.display(),
                %error,
                "failed to write the operator key; sluicectl needs --user and --password on this node"
            );
        }
    }

    pub(crate) fn key_file(&self) -> Option<&Path> {
        self.path.as_deref()
    }

    /// Returns whether `key` is the operator key. The comparison takes constant time.
    pub(crate) fn accepts(&self, key: &[u8]) -> bool {
        self.key.lock().key.as_bytes().ct_eq(key).into()
    }
}
