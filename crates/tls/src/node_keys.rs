//! Remembers the private keys with which this process has identified itself, so that a restricted
//! link cannot use one.
//!
//! Keys are compared by their public keys, so neither the name nor the format of a file matters.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::sign::SigningKey;

/// The most keys, and the most files, to remember. The oldest are forgotten first.
const ENTRIES_MAX: usize = 16_384;

struct NodeKeys {
    /// Includes replaced keys, whose certificates may still be valid.
    public_keys: VecDeque<Vec<u8>>,
    /// The files of the keys, with their passwords.
    files: VecDeque<(PathBuf, Option<String>)>,
}

static NODE_KEYS: Mutex<NodeKeys> = Mutex::new(NodeKeys {
    public_keys: VecDeque::new(),
    files: VecDeque::new(),
});

fn node_keys() -> MutexGuard<'static, NodeKeys> {
    NODE_KEYS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn add<T: PartialEq>(entries: &mut VecDeque<T>, entry: T) {
    if entries.contains(&entry) {
        return;
    }
    if entries.len() == ENTRIES_MAX {
        entries.pop_front();
    }
    entries.push_back(entry);
}

fn add_key(key: &dyn SigningKey) {
    if let Some(public_key) = key.public_key() {
        add(&mut node_keys().public_keys, public_key.to_vec());
    }
}

/// Records a key of this process, and the file that it was read from.
pub(crate) fn remember(key: &dyn SigningKey, path: &Path, password: Option<&str>) {
    add_key(key);
    let file = (path.to_owned(), password.map(str::to_owned));
    add(&mut node_keys().files, file);
}

/// Returns whether the key may be one of this process. The files are read again, because a renewed
/// key is in its file before it is loaded.
pub(crate) fn includes(key: &dyn SigningKey, provider: &CryptoProvider) -> bool {
    let files = node_keys().files.clone();
    for (path, password) in files {
        // Reading a pipe could block.
        if path.is_file()
            && let Ok(der) = crate::private_key::read(&path, password.as_deref())
            && let Ok(current) = provider.key_provider.load_private_key(der)
        {
            add_key(&*current);
        }
    }
    key.public_key()
        .is_none_or(|public_key| node_keys().public_keys.contains(&public_key.to_vec()))
}
