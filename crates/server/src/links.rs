//! Reads the files of shovels and federation upstreams, and starts the node's links.

use std::path::Path;

use bridge::{FileParameter, Links, LinksOptions};
use broker::Broker;
use settings::{DeclaredLink, Fingerprint, LinkFile, Settings, SettingsError};

use crate::wiring;

/// Returns the configured files.
pub(crate) fn files(settings: &Settings) -> impl Iterator<Item = (LinkFile, &Path)> {
    let shovels = (LinkFile::Shovels, settings.shovels.path.as_deref());
    let upstreams = (LinkFile::Upstreams, settings.federation.path.as_deref());
    [shovels, upstreams]
        .into_iter()
        .filter_map(|(kind, path)| Some((kind, path?)))
}

/// Returns the validated entries of one file.
pub(crate) fn read_file(kind: LinkFile, path: &Path) -> Result<Vec<FileParameter>, SettingsError> {
    let component = match kind {
        LinkFile::Shovels => "shovel",
        LinkFile::Upstreams => "federation-upstream",
    };
    let convert = |DeclaredLink { vhost, name, value }| FileParameter {
        component,
        vhost,
        name,
        value,
    };
    let declared = settings::load_links(kind, path, |link| {
        let invalid = convert(link.clone()).check().err();
        invalid.map(|invalid| invalid.faults).unwrap_or_default()
    })?;
    Ok(declared.into_iter().map(convert).collect())
}

/// Returns the validated entries of all configured files.
pub(crate) fn read_link_files(settings: &Settings) -> Result<Vec<FileParameter>, SettingsError> {
    let mut parameters = Vec::new();
    for (kind, path) in files(settings) {
        parameters.extend(read_file(kind, path)?);
    }
    Ok(parameters)
}

/// Returns the fingerprint by which a change of the files is detected.
pub(crate) fn link_files_fingerprint(settings: &Settings) -> Fingerprint {
    Fingerprint::of_files(files(settings).map(|(_, path)| path))
}

/// Starts the links. They are clients, so the policies must be in effect by now.
pub(crate) async fn start(
    settings: &Settings,
    broker: &Broker,
    parameters: Vec<FileParameter>,
) -> Links {
    let amqp = wiring::amqp_options(settings);
    let options = LinksOptions {
        cluster_name: amqp.identity.cluster_name,
        is_cluster_name_configured: settings.node.cluster_name.is_some(),
        max_message_size: amqp.max_message_size,
    };
    Links::start(broker.clone(), options, parameters).await
}
