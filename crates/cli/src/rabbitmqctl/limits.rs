//! Reads and clears the limits of virtual hosts and users. The names of limits must not be
//! hard-coded here, because they differ between brokers.

use management_api::{Client, api_path};
use serde_json::{Map, Value};

use crate::commands::delete::is_missing;
use crate::failure::Result;

/// Returns the limits of `holder`, a virtual host or user. `kind` is the API collection:
/// `vhost-limits` or `user-limits`.
pub(super) fn of(client: &Client, kind: &str, holder: &str) -> Result<Map<String, Value>> {
    Ok(told(client.get(&api_path([kind, holder]))?))
}

fn told(limits: Value) -> Map<String, Value> {
    limits[0]["value"].as_object().cloned().unwrap_or_default()
}

/// Clears one limit. Succeeds if it is not set.
pub(super) fn clear(client: &Client, kind: &str, holder: &str, name: &str) -> Result<()> {
    match client.delete(&api_path([kind, holder, name])) {
        Err(error) if !is_missing(&error) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Clears all limits. Succeeds if the virtual host or user does not exist.
pub(super) fn clear_all(client: &Client, kind: &str, holder: &str) -> Result<()> {
    let limits = match client.get(&api_path([kind, holder])) {
        Err(error) if is_missing(&error) => return Ok(()),
        found => told(found?),
    };
    limits
        .keys()
        .try_for_each(|name| clear(client, kind, holder, name))
}
