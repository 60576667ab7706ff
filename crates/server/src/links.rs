//! Reads the files of shovels and federation upstreams, and starts the node's links.

use std::path::Path;

use bridge::{Bridges, BridgesOptions, FileParameter, RemoteAccess};
use broker::Broker;
use broker_core::metadata::SetFiles;
use broker_core::parameter_error::ParameterError;
use settings::{
    BlankFile, DeclaredLink, FileKind, Fingerprint, LinkFile, PolicyFiles, PolicySet, Settings,
    SettingsError,
};

use crate::failure::Failure;
use crate::wiring;

/// Returns the configured files.
pub(crate) fn files(settings: &Settings) -> impl Iterator<Item = (LinkFile, &Path)> {
    let shovels = (LinkFile::Shovels, settings.shovels.path.as_deref());
    let upstreams = (LinkFile::Upstreams, settings.federation.path.as_deref());
    [shovels, upstreams]
        .into_iter()
        .filter_map(|(kind, path)| Some((kind, path?)))
}

/// The validated contents of the configured files.
#[derive(Clone, Default)]
pub(crate) struct LinkFiles {
    /// Whether any file is configured and not blank.
    pub(crate) has_contents: bool,
    pub(crate) parameters: Vec<FileParameter>,
    /// The components whose parameters are unknown, each with the blank file that is the cause.
    pub(crate) blank: Vec<(&'static str, BlankFile)>,
}

fn to_parameter(
    kind: LinkFile,
    DeclaredLink { vhost, name, value }: DeclaredLink,
) -> FileParameter {
    FileParameter {
        component: kind.component(),
        vhost,
        name,
        value,
    }
}

fn errors_in(kind: LinkFile, link: &DeclaredLink) -> Vec<ParameterError> {
    let invalid = to_parameter(kind, link.clone()).check().err();
    invalid.map(|invalid| invalid.errors).unwrap_or_default()
}

/// Returns the validated entries of one file, or `None` if it is blank.
pub(crate) fn read_file(
    kind: LinkFile,
    path: &Path,
) -> Result<Option<Vec<FileParameter>>, SettingsError> {
    let declared = settings::load_links(kind, path, |link| errors_in(kind, link))?;
    Ok(declared.map(|links| {
        links
            .into_iter()
            .map(|link| to_parameter(kind, link))
            .collect()
    }))
}

/// Reads policy files, and validates their shovels and upstreams too.
pub(crate) fn load_policy_sets(
    path: &Path,
    known: &SetFiles,
) -> Result<Vec<PolicySet>, SettingsError> {
    settings::load_policy_sets(path, &errors_in, known)
}

/// Like [`load_policy_sets`], as one summary with warnings about what the files would do in a new broker.
pub(crate) fn check_policies(
    path: &Path,
    settings: &Settings,
) -> Result<PolicyFiles, SettingsError> {
    settings::check_policies(
        path,
        &errors_in,
        crate::wiring::defaults(settings).queue_kind,
    )
}

/// Reads all configured files. Where none is configured, a file in `blank_configuration` may have
/// lost the path.
pub(crate) fn read_link_files(
    settings: &Settings,
    blank_configuration: &[BlankFile],
) -> Result<LinkFiles, SettingsError> {
    let mut read = LinkFiles::default();
    for kind in [LinkFile::Shovels, LinkFile::Upstreams] {
        let blank = match files(settings).find(|(found, _)| *found == kind) {
            Some((_, path)) => match read_file(kind, path)? {
                Some(parameters) => {
                    read.parameters.extend(parameters);
                    read.has_contents = true;
                    None
                }
                None => Some(BlankFile::new(path, FileKind::Links(kind))),
            },
            None => blank_configuration
                .iter()
                .find(|file| file.kind == FileKind::Configuration)
                .cloned(),
        };
        read.blank
            .extend(blank.map(|file| (kind.component(), file)));
    }
    Ok(read)
}

/// Returns the fingerprint by which a change of the files is detected.
pub(crate) fn link_files_fingerprint(settings: &Settings) -> Fingerprint {
    Fingerprint::of_files(files(settings).map(|(_, path)| path))
}

fn remote_access(settings: &Settings) -> RemoteAccess {
    let configured = &settings.policymaker_links;
    let networks = configured
        .allowed_addresses
        .iter()
        .map(|range| range.network());
    let directory = configured.tls_directory.clone();
    RemoteAccess {
        allowed_addresses: networks
            .map(|net| net.network()..=net.broadcast())
            .collect(),
        tls_directory: directory.map(|path| std::path::absolute(&path).unwrap_or(path)),
    }
}

/// Starts the links. They are clients, so the policies must be in effect by now. The stored links
/// of a blank file are kept, and all of them unless the cluster has admitted the files.
pub(crate) async fn start(
    settings: &Settings,
    broker: &Broker,
    read: LinkFiles,
    is_admitted: bool,
) -> Result<Bridges, Failure> {
    let (mut parameters, kept) = if is_admitted {
        let blank = read.blank.into_iter().map(|(component, _)| component);
        (read.parameters, Vec::from_iter(blank))
    } else {
        let all = [LinkFile::Shovels, LinkFile::Upstreams].map(LinkFile::component);
        (Vec::new(), all.to_vec())
    };
    for component in kept {
        parameters.extend(FileParameter::stored(broker, component));
    }
    let paused = bridge::pause_after_restore(broker, &parameters).await;
    paused.map_err(Failure::Prepare)?;
    let amqp = wiring::amqp_options(settings);
    let options = BridgesOptions {
        cluster_name: amqp.identity.cluster_name,
        is_cluster_name_configured: settings.node.cluster_name.is_some(),
        remote_access: remote_access(settings),
        max_message_size: amqp.max_message_size,
        dialer: None,
    };
    Ok(Bridges::start(broker.clone(), options, parameters).await)
}
