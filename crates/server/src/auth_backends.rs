//! Builds the chain of authentication back ends from the settings.

use std::sync::Arc;

use auth::UserDirectory;
use auth::backend::{Backend, InternalBackend};
use settings::Settings;

/// Creates the back end that `auth.backends` calls `name`. This reads its files, but needs no
/// runtime and opens no connection. The error says what is wrong in the back end's section.
fn backend(
    name: &str,
    settings: &Settings,
    directory: &Arc<dyn UserDirectory>,
) -> Result<Arc<dyn Backend>, String> {
    Ok(match name {
        InternalBackend::NAME => Arc::new(InternalBackend::new(directory.clone())),
        _ => return Err("there is no such back end".to_owned()),
    })
}
