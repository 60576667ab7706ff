//! Connects the broker's audit trail to the configured outputs: the event exchange and the file.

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
        let vhost = audit.event_vhost.as_ref().unwrap_or(&first_user.vhost);
        broker.enable_event_exchange(VhostName::new(vhost));
    }
    if audit.event_exchange_for_all_users {
        broker.open_event_exchange_to_all_users();
    }
    let Some(path) = &audit.file else {
        return Ok(None);
    };
    let opened = AuditFile::open(AuditFileOptions {
        path: path.clone(),
        bytes_max: audit.file_size.as_bytes(),
        files_kept: audit.files_kept,
        node: wiring::node_name(settings),
    });
    let file = opened.map_err(|error| Failure::AuditFile {
        path: path.clone(),
        error,
    })?;
    broker.set_audit_sink(file.sink());
    Ok(Some(file))
}

/// Writes the last records to the file. Call it after the broker has stopped.
pub(crate) async fn close(file: Option<AuditFile>) {
    if let Some(file) = file {
        // A panic in this task has already been reported.
        let _ = tokio::task::spawn_blocking(move || file.close()).await;
    }
}
