//! The node's side of the operator key: writing the key file and checking keys.
//! `management_api::OperatorKey` describes the scheme.

use std::net::{Ipv4Addr, SocketAddr};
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

    /// Adds a listener of the HTTP API to the key file. A node without the file still serves its
    /// users.
    pub(crate) fn add_listener(&self, address: SocketAddr, is_tls: bool, path_prefix: &str) {
        let Some(path) = &self.path else {
            return;
        };
        let mut key = self.key.lock();
        key.ports.push(address.port());
        key.urls.push(local_url(address, is_tls, path_prefix));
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

/// Returns the URL at which this machine reaches a listener.
fn local_url(mut address: SocketAddr, is_tls: bool, path_prefix: &str) -> String {
    if address.ip().is_unspecified() {
        // A listener on all IPv6 interfaces also serves IPv4.
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    let scheme = if is_tls { "https" } else { "http" };
    let url = format!("{scheme}://{address}/{}", path_prefix.trim_matches('/'));
    url.trim_end_matches('/').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_local_url_has_the_scheme_the_port_and_the_prefix() {
        for (address, is_tls, prefix, url) in [
            ("[::]:15672", false, "", "http://127.0.0.1:15672"),
            ("0.0.0.0:1", true, "/mq/", "https://127.0.0.1:1/mq"),
            ("[::1]:2", false, "a/b", "http://[::1]:2/a/b"),
        ] {
            let address = address.parse().expect("an address");
            assert_eq!(local_url(address, is_tls, prefix), url);
        }
    }
}
