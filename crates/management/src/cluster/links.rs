//! Collects the status of shovels and federation links from the nodes that run them.

use std::collections::{BTreeMap, BTreeSet};

use bridge::{Bridges, LinkId, LinkStatus};
use broker_core::metadata::ParameterAuthor;
use broker_core::names::INTERNAL_BACKEND;
use broker_core::secrets::LinkEditor;
use broker_core::{Metadata, MetadataChange};

use crate::access::Caller;
use crate::base::time::date_of;
use crate::cluster::peers::{self, queries};
use crate::error::{ApiError, Result};
use crate::state::Api;

/// Returns all links of the cluster, ordered by id. A link whose node does not answer is listed as
/// starting.
pub(crate) async fn statuses(api: &Api) -> Vec<LinkStatus> {
    let Some(links) = api.links() else {
        return Vec::new();
    };
    links.caught_up().await;
    let mut all = links.statuses();
    let this_node = api.broker().cluster_node();
    let is_remote = |status: &LinkStatus| status.node.is_some() && status.node != this_node;
    if !all.iter().any(is_remote) {
        return all;
    }
    let rows = peers::ask_all(api, queries::Links {}).await.partial_rows();
    let mut reported: BTreeMap<_, _> = rows
        .into_iter()
        .map(|status| ((status.id.clone(), status.node), status))
        .collect();
    for status in &mut all {
        if let Some(real) = reported.remove(&(status.id.clone(), status.node)) {
            *status = real;
        }
    }
    all
}

/// Returns the links that this node answers for.
pub(crate) fn local_statuses(api: &Api) -> Vec<LinkStatus> {
    api.links().map(Bridges::local_statuses).unwrap_or_default()
}

/// Restarts a link on whichever node runs it.
///
/// # Errors
/// There is no such link, or its node does not respond.
pub(crate) async fn restart(api: &Api, id: LinkId) -> Result<()> {
    let links = api.links().ok_or(ApiError::ObjectNotFound)?;
    links.caught_up().await;
    if !links.restart(&id) {
        return Err(ApiError::ObjectNotFound);
    }
    let status = links.statuses().into_iter().find(|status| status.id == id);
    let runner = status.and_then(|status| status.node);
    if let Some(node) = runner
        && runner != api.broker().cluster_node()
    {
        peers::ask(api, node, queries::RestartLink { id }).await?;
    }
    Ok(())
}

/// Restarts a link if this node runs it, at the request of another node.
pub(crate) fn restart_local(api: &Api, id: &LinkId) {
    if let Some(links) = api.links() {
        links.restart(id);
    }
}

/// Returns the name of the node that a link is assigned to.
pub(crate) fn node_name(api: &Api, status: &LinkStatus) -> String {
    let name = status.node.map(|number| api.node_name(number));
    name.unwrap_or_else(|| api.node().to_owned())
}

/// Returns when a link entered its state, as `2026-12-26 15:45:44`.
pub(crate) fn timestamp(status: &LinkStatus) -> String {
    let time = date_of(status.since_ms);
    let seconds = time.split('.').next().unwrap_or_default();
    seconds.replace('T', " ")
}

/// Returns the caller as somebody who reads and sets links.
pub(crate) fn editor(api: &Api, caller: &Caller) -> LinkEditor {
    let author = author(caller);
    // An external author is recorded without its back end.
    let backends = api.authenticator().user_backends();
    let external = BTreeSet::from_iter(backends.filter(|name| *name != INTERNAL_BACKEND));
    LinkEditor {
        has_namesakes: matches!(author, ParameterAuthor::External(_)) && external.len() > 1,
        author,
        is_administrator: caller.is_administrator(),
        is_valid: |metadata, change| bridge::check_parameter(metadata, change).is_ok(),
    }
}

/// Returns the author to record for a parameter that the caller sets.
pub(crate) fn author(caller: &Caller) -> ParameterAuthor {
    match caller.stored_user() {
        Some(user) if !caller.is_operator => ParameterAuthor::User(user.clone()),
        // An administrator could give a stored user any permission.
        _ if caller.is_administrator() => ParameterAuthor::Operator,
        _ => ParameterAuthor::External(caller.user.clone()),
    }
}

/// Refuses a change that sets an invalid parameter, or that replaces or deletes a parameter of
/// the configuration.
pub(crate) fn check_change(api: &Api, change: &MetadataChange) -> Result<()> {
    let reason = validation_error(&api.broker().metadata(), change);
    reason.map_or(Ok(()), |reason| Err(ApiError::bad_request(reason)))
}

/// Returns why [`check_change`] refuses a change.
pub(crate) fn validation_error(metadata: &Metadata, change: &MetadataChange) -> Option<String> {
    file_link_error(metadata, change)
        .or_else(|| Some(bridge::check_parameter(metadata, change).err()?.to_string()))
}

/// Returns an error if a change concerns a link of the broker's own files.
pub(crate) fn file_link_error(metadata: &Metadata, change: &MetadataChange) -> Option<String> {
    if let MetadataChange::SetParameter {
        component,
        vhost,
        name,
        ..
    }
    | MetadataChange::ClearParameter {
        component,
        vhost,
        name,
    } = change
        && let Some(stored) = metadata.parameter(component, vhost, name)
        && stored.author.is_file()
    {
        return Some(format!(
            "{component} '{name}' in vhost '{vhost}' is defined in the configuration; change or \
             remove it there"
        ));
    }
    None
}
