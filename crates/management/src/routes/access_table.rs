//! Who may call each route of the HTTP API. `access_check` enforces this table, and refuses every
//! request to a route that has no entry.

use broker_core::Metadata;

use self::Tag::{
    Administrator, Anyone, Management, Monitoring, MonitoringOrPolicymaker, Policymaker,
    PolicymakerUnless,
};
use self::VhostAccess::{NoVhost, Own, Visible};
use super::parameters::{OPERATOR_POLICY, VHOST_LIMITS, is_hidden};

/// The user tag that a route requires. `administrator` includes all others.
#[derive(Clone, Copy)]
pub(super) enum Tag {
    /// No login.
    Anyone,
    /// Any of the four tags.
    Management,
    Monitoring,
    MonitoringOrPolicymaker,
    Policymaker,
    /// `policymaker`, but `administrator` if the function accepts the named path parameter.
    PolicymakerUnless(&'static str, fn(&str) -> bool),
    Administrator,
}

impl Tag {
    /// Returns the name in the OpenAPI document.
    pub(super) fn name(self) -> &'static str {
        match self {
            Anyone => "none",
            Management => "management",
            Monitoring => "monitoring",
            MonitoringOrPolicymaker => "monitoring_or_policymaker",
            Policymaker | PolicymakerUnless(..) => "policymaker",
            Administrator => "administrator",
        }
    }
}

/// The access that a route requires to the vhost in its path. An administrator has it everywhere.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum VhostAccess {
    /// The path names no vhost. The handler leaves out what the caller may not see.
    NoVhost,
    /// Permissions in the vhost.
    Own,
    /// Permissions in the vhost, or the tag `monitoring`.
    Visible,
}

impl VhostAccess {
    /// Returns the name in the OpenAPI document.
    pub(super) fn name(self) -> &'static str {
        match self {
            NoVhost => "none",
            Own => "permissions",
            Visible => "permissions_or_monitoring",
        }
    }
}

/// Returns what a method of a route requires. `path` is the route's pattern below `/api`.
pub(super) fn requirement(path: &str, method: &str) -> Option<(Tag, VhostAccess)> {
    let mut entries = TABLE.iter();
    let &(_, _, tag, access) = entries.find(|(listed, methods, ..)| {
        *listed == path && methods.split(' ').any(|listed| listed == method)
    })?;
    Some((tag, access))
}

/// Returns whether a component holds the bounds that an administrator sets for a vhost.
fn restricts_tenant(component: &str) -> bool {
    matches!(component, VHOST_LIMITS | OPERATOR_POLICY)
}

/// Returns whether this global parameter describes or steers the whole cluster.
fn is_reserved(name: &str) -> bool {
    is_hidden(name)
        || matches!(
            name,
            Metadata::CLUSTER_NAME
                | Metadata::DEFINITIONS_HASH
                | "cluster_tags"
                | "internal_cluster_id"
        )
}

/// The path, the methods, and what they require. Ordered by path.
// rabbitmq: the health checks for load balancers need no login
#[rustfmt::skip]
const TABLE: &[(&str, &str, Tag, VhostAccess)] = &[
    ("/aliveness-test/{vhost}", "GET", Management, Own),
    ("/audit", "GET", Administrator, NoVhost),
    ("/audit/{vhost}", "GET", Administrator, Own),
    ("/auth/attempts/{node}", "GET DELETE", Monitoring, NoVhost),
    ("/auth/attempts/{node}/source", "GET DELETE", Monitoring, NoVhost),
    ("/auth/cache", "DELETE", Administrator, NoVhost),
    ("/auth/hash_password", "POST", Administrator, NoVhost),
    ("/auth/hash_password/{password}", "GET", Administrator, NoVhost),
    ("/auth/operator-key-file", "GET", Anyone, NoVhost),
    ("/auth/test", "POST", Administrator, NoVhost),
    ("/backup", "POST", Administrator, NoVhost),
    ("/bindings", "GET", Management, NoVhost),
    ("/bindings/{vhost}", "GET", Management, Own),
    ("/bindings/{vhost}/e/{source}/{kind}/{destination}", "GET POST", Management, Own),
    ("/bindings/{vhost}/e/{source}/{kind}/{destination}/{key}", "GET DELETE", Management, Own),
    ("/channels", "GET", Management, NoVhost),
    ("/channels/{name}", "GET", Management, NoVhost),
    ("/cluster-name", "GET", Management, NoVhost),
    ("/cluster-name", "PUT", Administrator, NoVhost),
    ("/cluster/groups", "GET", Monitoring, NoVhost),
    ("/cluster/groups/{group}/members", "PUT", Administrator, NoVhost),
("/cluster/nodes", "GET", Monitoring, NoVhost),
    ("/cluster/nodes/{node}", "PUT DELETE", Administrator, NoVhost),
    ("/cluster/nodes/{node}/plan", "POST", Administrator, NoVhost),
    ("/cluster/resize", "GET", Monitoring, NoVhost),
    ("/cluster/resize", "PUT", Administrator, NoVhost),
    ("/config/effective", "GET", Administrator, NoVhost),
    ("/connections", "GET", Management, NoVhost),
    ("/connections/username/{user}", "GET DELETE", Management, NoVhost),
    ("/connections/{name}", "GET DELETE", Management, NoVhost),
    ("/connections/{name}/channels", "GET", Management, NoVhost),
    ("/consumers", "GET", Management, NoVhost),
    ("/consumers/{vhost}", "GET", Management, Visible),
    ("/conversions/{vhost}", "GET POST", Management, Own),
    ("/definitions", "GET POST", Administrator, NoVhost),
    ("/definitions/{vhost}", "GET POST", Administrator, Own),
    ("/deprecated-features", "GET", Management, NoVhost),
    ("/deprecated-features/used", "GET", Management, NoVhost),
    ("/diagnosis", "GET", Management, NoVhost),
    ("/disk", "GET", Monitoring, NoVhost),
    ("/events", "GET", Management, NoVhost),
    ("/exchanges", "GET", Management, NoVhost),
    ("/exchanges/{vhost}", "GET", Management, Own),
    ("/exchanges/{vhost}/{exchange}", "GET PUT DELETE", Management, Own),
    ("/exchanges/{vhost}/{exchange}/bindings/destination", "GET", Management, Own),
    ("/exchanges/{vhost}/{exchange}/bindings/source", "GET", Management, Own),
    ("/exchanges/{vhost}/{exchange}/delayed", "GET", Management, Own),
    ("/exchanges/{vhost}/{exchange}/delayed/discard", "POST", Management, Own),
    ("/exchanges/{vhost}/{exchange}/publish", "POST", Management, Own),
    ("/exchanges/{vhost}/{exchange}/route", "POST", Management, Own),
    ("/extensions", "GET", Management, NoVhost),
    ("/feature-flags", "GET", Management, NoVhost),
    ("/feature-flags/{flag}/enable", "PUT", Administrator, NoVhost),
    ("/federation-links", "GET", MonitoringOrPolicymaker, NoVhost),
    ("/federation-links/state/down", "GET", Monitoring, NoVhost),
    ("/federation-links/vhost/{vhost}/{id}/{node}/restart", "DELETE", Policymaker, Own),
    ("/federation-links/{vhost}", "GET", Monitoring, Visible),
    ("/federation-links/{vhost}/state/down", "GET", Monitoring, Visible),
    ("/global-parameters", "GET", Policymaker, NoVhost),
    ("/global-parameters/{name}", "GET", PolicymakerUnless("name", is_hidden), NoVhost),
    ("/global-parameters/{name}", "PUT DELETE", PolicymakerUnless("name", is_reserved), NoVhost),
    ("/health/checks/alarms", "GET", Management, NoVhost),
    ("/health/checks/below-node-connection-limit", "GET", Anyone, NoVhost),
    ("/health/checks/certificate-expiration/{within}/{unit}", "GET", Management, NoVhost),
    ("/health/checks/is-in-service", "GET", Anyone, NoVhost),
    ("/health/checks/local-alarms", "GET", Management, NoVhost),
    ("/health/checks/metadata-store/initialized", "GET", Management, NoVhost),
    ("/health/checks/metadata-store/initialized/with-data", "GET", Management, NoVhost),
    ("/health/checks/node-is-quorum-critical", "GET", Management, NoVhost),
    ("/health/checks/port-listener/{port}", "GET", Management, NoVhost),
    ("/health/checks/protocol-listener/{protocols}", "GET", Management, NoVhost),
    ("/health/checks/quorum-queues-without-elected-leaders/all-vhosts", "GET", Management, NoVhost),
    ("/health/checks/quorum-queues-without-elected-leaders/all-vhosts/pattern/{pattern}", "GET", Management, NoVhost),
    ("/health/checks/quorum-queues-without-elected-leaders/vhost/{vhost}", "GET", Management, Own),
    ("/health/checks/quorum-queues-without-elected-leaders/vhost/{vhost}/pattern/{pattern}", "GET", Management, Own),
    ("/health/checks/reached-target-cluster-size", "GET", Anyone, NoVhost),
    ("/health/checks/ready-to-serve-clients", "GET", Anyone, NoVhost),
    ("/health/checks/virtual-hosts", "GET", Management, NoVhost),
    ("/healthchecks/node", "GET", Management, NoVhost),
    ("/healthchecks/node/{node}", "GET", Management, NoVhost),
    ("/import-plan", "POST", Administrator, NoVhost),
    ("/import-plan/{vhost}", "POST", Administrator, Own),
    ("/incident-counts", "GET", Monitoring, NoVhost),
    ("/incidents", "GET", Management, NoVhost),
    ("/incidents/{vhost}", "GET", Management, Visible),
    ("/incidents/{vhost}/{queue}", "GET", Management, Visible),
    ("/init", "GET", Management, NoVhost),
    ("/login", "POST DELETE", Anyone, NoVhost),
    ("/login/oauth2/authorize", "POST", Anyone, NoVhost),
    ("/login/oauth2/logout", "POST", Anyone, NoVhost),
    ("/login/oauth2/refresh", "POST", Anyone, NoVhost),
    ("/login/oauth2/token", "POST", Anyone, NoVhost),
    ("/login/options", "GET", Anyone, NoVhost),
    ("/nodes", "GET", Monitoring, NoVhost),
    ("/nodes/{node}", "GET", Monitoring, NoVhost),
    ("/nodes/{node}/actions", "POST", Administrator, NoVhost),
    ("/nodes/{node}/alarm-limits", "PUT", Administrator, NoVhost),
    ("/nodes/{node}/disk", "GET", Monitoring, NoVhost),
    ("/nodes/{node}/memory", "GET", Monitoring, NoVhost),
    ("/nodes/{node}/memory/relative", "GET", Monitoring, NoVhost),
    ("/nodes/{node}/memory/tree", "GET", Monitoring, NoVhost),
    ("/openapi.json", "GET", Anyone, NoVhost),
    ("/operator-policies", "GET", Management, NoVhost),
    ("/operator-policies/{vhost}", "GET", Management, Own),
    ("/operator-policies/{vhost}/{policy}", "GET PUT DELETE", Administrator, Own),
    ("/operator-policies/{vhost}/{policy}/plan", "POST", Administrator, Own),
    ("/overview", "GET", Management, NoVhost),
    ("/parameters", "GET", Policymaker, NoVhost),
    ("/parameters/{component}", "GET", Policymaker, NoVhost),
    ("/parameters/{component}/{vhost}", "GET", Policymaker, Own),
    ("/parameters/{component}/{vhost}/{name}", "GET", Policymaker, Own),
    ("/parameters/{component}/{vhost}/{name}", "PUT DELETE", PolicymakerUnless("component", restricts_tenant), Own),
    ("/permissions", "GET", Administrator, NoVhost),
    ("/permissions/{vhost}/{user}", "GET PUT DELETE", Administrator, Own),
    ("/policies", "GET", Management, NoVhost),
    ("/policies/{vhost}", "GET", Management, Own),
    ("/policies/{vhost}/{policy}", "GET PUT DELETE", Policymaker, Own),
    ("/policies/{vhost}/{policy}/plan", "POST", Policymaker, Own),
    ("/policy-files/apply", "POST", Policymaker, NoVhost),
    ("/policy-files/consent/{id}", "PUT", Administrator, NoVhost),
    ("/policy-files/plan", "POST", Policymaker, NoVhost),
    ("/problems", "GET", Management, NoVhost),
    ("/publishers/{publisher}/why", "GET", Management, NoVhost),
    ("/queues", "GET", Management, NoVhost),
    ("/queues/detailed", "GET", Management, NoVhost),
    ("/queues/quorum/replicas/on/{node}/grow", "POST", Administrator, NoVhost),
    ("/queues/quorum/replicas/on/{node}/shrink", "DELETE", Administrator, NoVhost),
    ("/queues/quorum/{vhost}/{queue}/leader", "POST", Administrator, Own),
    ("/queues/quorum/{vhost}/{queue}/replicas/add", "POST", Administrator, Own),
    ("/queues/quorum/{vhost}/{queue}/replicas/delete", "DELETE", Administrator, Own),
    ("/queues/quorum/{vhost}/{queue}/status", "GET", Management, Own),
    ("/queues/{vhost}", "GET", Management, Own),
    ("/queues/{vhost}/{queue}", "GET PUT DELETE", Management, Own),
    ("/queues/{vhost}/{queue}/actions", "POST", Management, Own),
    ("/queues/{vhost}/{queue}/arguments", "PUT", Management, Own),
    ("/queues/{vhost}/{queue}/bindings", "GET", Management, Own),
    ("/queues/{vhost}/{queue}/contents", "DELETE", Management, Own),
    ("/queues/{vhost}/{queue}/conversion", "GET PUT DELETE", Management, Own),
    ("/queues/{vhost}/{queue}/deaths", "GET", Management, Own),
    ("/queues/{vhost}/{queue}/discard", "POST", Management, Own),
    ("/queues/{vhost}/{queue}/disk", "GET", Management, Own),
    ("/queues/{vhost}/{queue}/earlier-arguments", "DELETE", Management, Own),
    ("/queues/{vhost}/{queue}/get", "POST", Management, Own),
    ("/queues/{vhost}/{queue}/groups", "GET", Management, Own),
    ("/queues/{vhost}/{queue}/move", "POST", Management, Own),
    ("/queues/{vhost}/{queue}/offsets", "GET", Management, Own),
    ("/queues/{vhost}/{queue}/offsets/{name}", "DELETE", Management, Own),
    ("/queues/{vhost}/{queue}/overrides/{key}", "PUT DELETE", Policymaker, Own),
    ("/queues/{vhost}/{queue}/pause", "PUT", Management, Own),
    ("/queues/{vhost}/{queue}/peek", "GET", Management, Own),
    ("/queues/{vhost}/{queue}/redrive", "POST", Management, Own),
    ("/queues/{vhost}/{queue}/resume", "PUT", Management, Own),
    ("/queues/{vhost}/{queue}/retry", "POST", Management, Own),
    ("/queues/{vhost}/{queue}/settings", "GET", Management, Own),
    ("/queues/{vhost}/{queue}/unacked", "GET", Management, Own),
    ("/queues/{vhost}/{queue}/why", "GET", Management, Own),
    ("/rebalance/queues", "POST", Administrator, NoVhost),
    ("/reload", "GET", Monitoring, NoVhost),
    ("/reload", "POST", Administrator, NoVhost),
    ("/scrub", "GET", Monitoring, NoVhost),
    ("/scrub", "POST", Administrator, NoVhost),
    ("/reset", "DELETE", Administrator, NoVhost),
    ("/reset/{node}", "DELETE", Administrator, NoVhost),
    ("/search/{vhost}", "GET", Management, Own),
    ("/setting-hints", "GET", Management, NoVhost),
    ("/shovels", "GET", MonitoringOrPolicymaker, NoVhost),
    ("/shovels/vhost/{vhost}/{name}", "GET", Monitoring, Own),
    ("/shovels/vhost/{vhost}/{name}", "DELETE", Policymaker, Own),
    ("/shovels/vhost/{vhost}/{name}/pause", "PUT", Policymaker, Own),
    ("/shovels/vhost/{vhost}/{name}/restart", "DELETE", Policymaker, Own),
    ("/shovels/vhost/{vhost}/{name}/resume", "PUT", Policymaker, Own),
    ("/shovels/{vhost}", "GET", Monitoring, Visible),
    ("/stream/connections", "GET", Management, NoVhost),
    ("/stream/connections/{vhost}", "GET", Management, Own),
    ("/stream/consumers", "GET", Management, NoVhost),
    ("/stream/consumers/{vhost}", "GET", Management, Own),
    ("/stream/publishers", "GET", Management, NoVhost),
    ("/stream/publishers/{vhost}", "GET", Management, Own),
    ("/topic-permissions", "GET", Administrator, NoVhost),
    ("/topic-permissions/{vhost}/{user}", "GET PUT DELETE", Administrator, Own),
    ("/topic-permissions/{vhost}/{user}/{exchange}", "GET PUT DELETE", Administrator, Own),
    ("/user-limits", "GET", Administrator, NoVhost),
    ("/user-limits/{user}", "GET", Monitoring, NoVhost),
    ("/user-limits/{user}/{limit}", "PUT DELETE", Administrator, NoVhost),
    ("/users", "GET", Administrator, NoVhost),
    ("/users/bulk-delete", "POST", Administrator, NoVhost),
    ("/users/without-permissions", "GET", Administrator, NoVhost),
    ("/users/{user}", "GET PUT DELETE", Administrator, NoVhost),
    ("/users/{user}/permissions", "GET", Administrator, NoVhost),
    ("/users/{user}/queues", "GET", Administrator, NoVhost),
    ("/users/{user}/topic-permissions", "GET", Administrator, NoVhost),
    ("/version", "GET", Anyone, NoVhost),
    ("/vhost-limits", "GET", Management, NoVhost),
    ("/vhost-limits/{vhost}", "GET", Management, Visible),
    ("/vhost-limits/{vhost}/{limit}", "PUT DELETE", Administrator, Own),
    ("/vhosts", "GET", Management, NoVhost),
    ("/vhosts/{vhost}", "GET PUT DELETE", Administrator, Own),
    ("/vhosts/{vhost}/channels", "GET", Management, Own),
    ("/vhosts/{vhost}/connections", "GET", Management, Own),
    ("/vhosts/{vhost}/deletion/protection", "GET POST DELETE", Administrator, Own),
    ("/vhosts/{vhost}/permissions", "GET", Administrator, Own),
    ("/vhosts/{vhost}/start/{node}", "POST", Administrator, Own),
    ("/vhosts/{vhost}/topic-permissions", "GET", Administrator, Own),
    ("/whoami", "GET", Management, NoVhost),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_one_entry_for_each_operation_and_no_other() {
        let mut served: Vec<String> = Vec::new();
        for (path, operations) in crate::routes::all().into_operations() {
            served.extend(
                operations
                    .iter()
                    .map(|spec| format!("{path} {}", spec.method)),
            );
        }
        let mut listed: Vec<String> = Vec::new();
        for (path, methods, ..) in TABLE {
            listed.extend(methods.split(' ').map(|method| format!("{path} {method}")));
        }
        let missing = Vec::from_iter(served.iter().filter(|name| !listed.contains(name)));
        assert!(missing.is_empty(), "add to the table: {missing:?}");
        assert_eq!(
            listed.len(),
            served.len(),
            "an entry is repeated or has no route"
        );
    }

    #[test]
    fn every_path_parameter_that_decides_access_is_checked() {
        for &(path, _, tag, access) in TABLE {
            assert_eq!(path.contains("{vhost}"), access != NoVhost, "{path}");
            match tag {
                Anyone => assert!(access == NoVhost, "{path}"),
                PolicymakerUnless(name, _) => {
                    assert!(path.contains(&format!("{{{name}}}")), "{path}");
                }
                _ => {}
            }
        }
    }
}
