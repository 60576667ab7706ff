//! Reads and clears the limits of virtual hosts and users. The names of limits must not be
//! hard-coded here, because they differ between brokers.

use management_api::{Client, api_path};
use serde_json::{Map, Value};

use crate::failure::{Result, optional};

/// Returns the limits of `owner`, a virtual host or user. `kind` is the API collection:
/// `vhost-limits` or `user-limits`.
pub(super) fn fetch(client: &Client, kind: &str, owner: &str) -> Result<Map<String, Value>> {
    Ok(limits_from_response(client.get(&api_path([kind, owner]))?))
}

fn limits_from_response(limits: Value) -> Map<String, Value> {
    limits[0]["value"].as_object().cloned().unwrap_or_default()
}

/// Clears one limit. Succeeds if it is not set.
pub(super) fn clear(client: &Client, kind: &str, owner: &str, name: &str) -> Result<()> {
    optional(client.delete(&api_path([kind, owner, name]))).map(drop)
}

/// Clears all limits. Succeeds if the virtual host or user does not exist.
pub(super) fn clear_all(client: &Client, kind: &str, owner: &str) -> Result<()> {
    let response = optional(client.get(&api_path([kind, owner])))?;
    let limits = response.map(limits_from_response).unwrap_or_default();
    limits
        .keys()
        .try_for_each(|name| clear(client, kind, owner, name))
}
