//! Finds the HTTP API of the node that is installed on this machine or in this container, through
//! the operator key file in its data directory.

use std::path::{Path, PathBuf};

use management_api::{KEY_FILE_NAME, read_api_urls};

use crate::input::environment;

/// The data directory of the packages and of the image.
const DATA_DIR_DEFAULT: &str = "/var/lib/sluicemq";

/// The volumes of RabbitMQ's images on which `docker/rabbitmq-server` may keep the data instead, in
/// the directory `sluicemq`.
const RABBITMQ_VOLUMES: [&str; 6] = [
    "/var/lib/rabbitmq/mnesia",
    "/var/lib/rabbitmq",
    "/bitnami/rabbitmq/mnesia",
    "/opt/bitnami/rabbitmq/.rabbitmq/mnesia",
    "/bitnami/rabbitmq",
    "/bitnami",
];

/// The variables that name another such volume.
const VOLUME_VARIABLES: [&str; 3] = [
    "RABBITMQ_MNESIA_BASE",
    "RABBITMQ_MNESIA_DIR",
    "RABBITMQ_DATA_DIR",
];

/// Returns the URL that the node has recorded, if this process may read its key file.
pub(crate) fn api_url() -> Option<String> {
    let volumes: Vec<String> = VOLUME_VARIABLES
        .into_iter()
        .filter_map(environment)
        .collect();
    let nodes = node_volumes(Path::new(RABBITMQ_VOLUMES[0]));
    let dirs = data_dirs(environment("SLUICEMQ__NODE__DATA_DIR"), &volumes, nodes);
    dirs.iter()
        .find_map(|dir| preferred(read_api_urls(&dir.join(KEY_FILE_NAME))))
}

/// Returns whether a recorded URL has a loopback address to which the operator key is sent.
pub(crate) fn is_loopback(url: &str) -> bool {
    let address = url.split_once("://").map_or("", |(_, address)| address);
    address.starts_with("127.0.0.1:") || address.starts_with("[::1]:")
}

/// Returns the directories of single nodes, such as `rabbit@HOST`, each of which may be a volume.
fn node_volumes(base: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(base).into_iter().flatten().flatten();
    let nodes = entries.filter(|entry| entry.file_name().as_encoded_bytes().contains(&b'@'));
    nodes.map(|entry| entry.path()).collect()
}

fn data_dirs(
    configured: Option<String>,
    named_volumes: &[String],
    nodes: Vec<PathBuf>,
) -> Vec<PathBuf> {
    if let Some(dir) = configured.filter(|dir| dir.as_str() != DATA_DIR_DEFAULT) {
        return vec![PathBuf::from(dir)];
    }
    let volumes = named_volumes
        .iter()
        .map(String::as_str)
        .chain(RABBITMQ_VOLUMES)
        .map(PathBuf::from)
        .chain(nodes);
    let mut dirs = vec![PathBuf::from(DATA_DIR_DEFAULT)];
    dirs.extend(volumes.map(|volume| volume.join("sluicemq")));
    dirs
}

/// Prefers a URL that accepts the operator key, and then one that cannot ask for a certificate.
fn preferred(urls: Vec<String>) -> Option<String> {
    urls.into_iter()
        .min_by_key(|url| (!is_loopback(url), url.starts_with("https:")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configured_directory_is_the_only_one_unless_it_is_the_images() {
        let dirs = |dir: &str| data_dirs(Some(dir.to_owned()), &["/base".to_owned()], Vec::new());
        assert_eq!(dirs("/data"), [PathBuf::from("/data")]);
        assert_eq!(dirs(DATA_DIR_DEFAULT)[1], PathBuf::from("/base/sluicemq"));
    }

    #[test]
    fn loopback_is_preferred_and_then_plain_http() {
        let of = |urls: [&str; 2]| preferred(urls.map(str::to_owned).to_vec());
        let (plain, tls) = ("http://127.0.0.1:1", "https://[::1]:2");
        assert_eq!(of([tls, plain]).as_deref(), Some(plain));
        assert_eq!(of(["http://192.0.2.1:1", tls]).as_deref(), Some(tls));
    }
}
