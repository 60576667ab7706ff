//! Connects the broker's audit trail to the configured outputs: the event exchange and the file.

use std::path::Path;

use auth::FirstUser;
use broker::Broker;
use broker_core::VhostName;
use management::{AuditFile, AuditFileOptions};
use settings::Settings;

use crate::failure::Failure;
use crate::wiring;

/// Opens the outputs, and returns the file if there is one.
///
/// # Errors
/// The file cannot be written. A node that is meant to keep an audit trail must not run without it.
pub(crate) fn open(
    settings: &Settings,
    first_user: &FirstUser,
    broker: &Broker,
) -> Result<Option<AuditFile>, Failure> {
    let audit = &settings.audit;
    if audit.event_exchange {
        broker.enable_event_exchange(event_vhost(settings, first_user));
    }
    if audit.event_exchange_for_all_users {
        broker.open_event_exchange_to_all_users();
    }
    let Some(path) = &audit.file else {
        return Ok(None);
    };
    let opened = AuditFile::open(file_options(settings, path));
    let file = opened.map_err(|error| Failure::AuditFile {
        path: path.clone(),
        error,
    })?;
    broker.set_audit_sink(file.sink());
    Ok(Some(file))
}

pub(crate) fn event_vhost(settings: &Settings, first_user: &FirstUser) -> VhostName {
    let configured = settings.audit.event_vhost.as_ref();
    VhostName::new(configured.unwrap_or(&first_user.vhost))
}

pub(crate) fn file_options(settings: &Settings, path: &Path) -> AuditFileOptions {
    AuditFileOptions {
        path: path.to_owned(),
        bytes_max: settings.audit.file_size.as_bytes(),
        files_kept: settings.audit.files_kept,
        node: wiring::node_name(settings),
    }
}

/// Writes the last records to the file. Call it after the broker has stopped.
pub(crate) async fn close(file: Option<AuditFile>) {
    if let Some(file) = file {
        // A panic in this task has already been reported.
        let _ = tokio::task::spawn_blocking(move || file.close()).await;
    }
}
