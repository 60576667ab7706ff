//! `check_running` and the other checks of `rabbitmq-diagnostics`; exit code 69 when one fails.

use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use management_api::ClientError;
use serde_json::{Value, json};

use crate::command_context::CommandContext;
use crate::commands::health::probe;
use crate::commands::list::node_name;
use crate::failure::{EX_UNAVAILABLE, Failure, Result};
use crate::terminal::{print, print_line};
use crate::untyped::{elements, string};

use super::command_line::CommandLine;
use super::listeners::{listener_line, listeners};

/// Runs a health check of the API. Returns the reason if it fails.
pub(super) fn check(context: &CommandContext, name: &str) -> Result<Option<String>> {
    match context.client()?.get(&format!("/api/health/checks/{name}")) {
        Ok(_) => Ok(None),
        Err(ClientError::Refused {
            status: 503,
            reason,
            ..
        }) => Ok(Some(reason)),
        Err(error) => Err(error.into()),
    }
}

/// Runs a health check of the API. If it fails, `what` is the headline of the failure.
pub(super) fn require(context: &CommandContext, name: &str, what: &str) -> Result<()> {
    check(context, name)?.map_or(Ok(()), |why| Err(failed(what.to_owned()).why(why)))
}

fn failed(what: String) -> Failure {
    Failure::new(EX_UNAVAILABLE, what).next_step("sluicectl doctor")
}

/// A node that has responded.
struct RespondingNode {
    /// The node's name, or the URL of its health probes if the login was refused.
    node: String,
    /// Whether the login succeeded, so that further API requests are possible.
    is_logged_in: bool,
}

/// Checks that the node responds. If the login is refused, this falls back to a health probe,
/// because RabbitMQ's tools need no login on the node's own machine.
fn probe_node(context: &CommandContext, health_check: &str) -> Result<RespondingNode> {
    match context.client()?.get("/api/overview") {
        Ok(overview) => Ok(RespondingNode {
            node: string(&overview, "node").to_owned(),
            is_logged_in: true,
        }),
        Err(ClientError::Refused { status: 401, .. }) => {
            let health = context.health_client()?;
            probe(&health, health_check)?;
            Ok(RespondingNode {
                node: health.url().to_owned(),
                is_logged_in: false,
            })
        }
        Err(error) => Err(error.into()),
    }
}

pub(super) fn ping(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let RespondingNode { node, .. } = probe_node(context, "live")?;
    let ms = context.timeout().as_millis();
    command_line.banner(&format!("Will ping {node}. Timeout: {ms} ms."));
    print("Ping succeeded\n");
    Ok(())
}

pub(super) fn check_running(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let RespondingNode { node, is_logged_in } = probe_node(context, "ready")?;
    command_line.banner(&format!(
        "Checking if RabbitMQ is running on node {node} ..."
    ));
    if is_logged_in && let Some(why) = check(context, "is-in-service")? {
        return Err(failed(format!("RabbitMQ is not running on node {node}")).why(why));
    }
    print_line(&format!(
        "RabbitMQ on node {node} is fully booted and running"
    ));
    Ok(())
}

/// A node that responds has finished booting.
pub(super) fn is_booting(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let RespondingNode { node, .. } = probe_node(context, "live")?;
    command_line.banner(&format!("Asking node {node} for its boot status ..."));
    print_line(&format!(
        "RabbitMQ on node {node} is fully booted and running"
    ));
    Ok(())
}

pub(super) fn check_alarms(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let node = node_name(context)?;
    command_line.banner(&format!(
        "Asking node {node} to report any local resource alarms ..."
    ));
    if check(context, "alarms")?.is_none() {
        print_line(&format!(
            "Node {node} reported no alarms, local or clusterwide"
        ));
        return Ok(());
    }
    Err(failed(alarm_messages(&node_alarms(context)?).join("; ")))
}

/// Lists the alarms. Succeeds even if there are some.
pub(super) fn alarms(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let node = node_name(context)?;
    command_line.banner(&format!(
        "Asking node {node} to report any known resource alarms ..."
    ));
    let alarms = node_alarms(context)?;
    let (local, remote): (Vec<_>, Vec<_>) = alarms.iter().partition(|(name, _)| *name == node);
    if command_line.option("formatter") == Some("json") {
        let report = if alarms.is_empty() {
            json!({"node": node, "result": "ok", "alarms": []})
        } else {
            json!({
                "global": alarm_messages(remote),
                "local": alarm_messages(local),
                "message": format!("Node {node} reported alarms"),
                "result": "ok",
            })
        };
        print(&format!("{report}\n"));
        return Ok(());
    }
    if alarms.is_empty() {
        print_line(&format!(
            "Node {node} reported no alarms, local or clusterwide"
        ))
    } else {
        print(&(alarm_messages(&alarms).join("\n") + "\n"))
    }
    Ok(())
}

pub(super) fn alarm_messages<'a>(
    alarms: impl IntoIterator<Item = &'a (String, &'static str)>,
) -> Vec<String> {
    let alarms = alarms.into_iter();
    alarms
        .map(|(node, resource)| format!("{resource} alarm on node {node}"))
        .collect()
}

/// Returns each alarm as the node's name and the resource that is low.
pub(super) fn node_alarms(context: &CommandContext) -> Result<Vec<(String, &'static str)>> {
    let nodes = context.client()?.get("/api/nodes")?;
    let mut alarms = Vec::new();
    for node in elements(&nodes) {
        let name = string(node, "name");
        for (field, resource) in [
            ("/mem_alarm", "Memory"),
            ("/disk_free_alarm", "Free disk space"),
            ("/usage/store/reached", "Store limit"),
            ("/usage/temp/reached", "Temporary limit"),
        ] {
            if node.pointer(field) == Some(&Value::Bool(true)) {
                alarms.push((name.to_owned(), resource));
            }
        }
    }
    Ok(alarms)
}

// rabbitmq: as documented up to 4.2; in 4.3 the command does nothing
pub(super) fn check_local_alarms(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let node = node_name(context)?;
    command_line.banner(&format!(
        "Asking node {node} to report any local resource alarms ..."
    ));
    let Some(why) = check(context, "local-alarms")? else {
        print_line(&format!("Node {node} reported no local alarms"));
        return Ok(());
    };
    let alarms = node_alarms(context)?;
    let local = alarm_messages(alarms.iter().filter(|(name, _)| *name == node));
    // The alarm may have cleared between the two requests.
    Err(failed(if local.is_empty() {
        why
    } else {
        local.join("; ")
    }))
}

// rabbitmq: kept for scripts that still call it
pub(super) fn node_health_check(_: &CommandContext, _: &CommandLine) -> Result<()> {
    print(
        "This check is deprecated and does nothing. Use check_running and check_alarms instead.\n",
    );
    Ok(())
}

pub(super) fn check_port_listener(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let [port] = command_line.exact_arguments(["port"])?;
    let node = node_name(context)?;
    command_line.banner(&format!(
        "Asking node {node} if there's an active listener on port {port} ..."
    ));
    let open = listeners(context)?;
    let ports: Vec<String> = open.iter().map(|open| open["port"].to_string()).collect();
    if ports.iter().any(|open| open == port) {
        print_line(&format!(
            "A listener for port {port} is running on node {node}."
        ));
        return Ok(());
    }
    let ports = ports.join(", ");
    Err(failed(format!(
        "No listener for port {port} is active on node {node}. Found listeners that use the \
         following ports: {ports}"
    )))
}

pub(super) fn check_protocol_listener(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let [protocol] = command_line.exact_arguments(["protocol"])?;
    let node = node_name(context)?;
    command_line.banner(&format!(
        "Asking node {node} if there's an active listener for protocol {protocol} ..."
    ));
    let wanted = match protocol {
        "amqp091" | "amqp10" | "amqp1.0" => "amqp",
        "amqps" | "amqp/tls" => "amqp/ssl",
        "management" => "http",
        other => other,
    };
    let open = listeners(context)?;
    if open.iter().any(|open| open["protocol"] == wanted) {
        print_line(&format!(
            "A listener for protocol {protocol} is running on node {node}."
        ));
        return Ok(());
    }
    let known: Vec<_> = open
        .iter()
        .filter_map(|open| open["protocol"].as_str())
        .collect();
    let known = known.join(", ");
    Err(failed(format!(
        "No listener for protocol {protocol} is active on node {node}. Found listeners for the \
         following protocols: {known}"
    )))
}

/// The timeout for one TCP connection attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn check_port_connectivity(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let node = node_name(context)?;
    command_line.banner(&format!(
        "Testing TCP connections to all active listeners on node {node} using hostname resolution ..."
    ));
    let api_host = host_of(context.client()?.url());
    let host = command_line
        .option("address")
        .unwrap_or(api_host)
        .to_owned();
    let mut ports = Vec::new();
    let mut unreached = Vec::new();
    for listener in listeners(context)? {
        // The port for other nodes is usually closed to clients, and its node logs strangers.
        if listener["protocol"] == "clustering" {
            continue;
        }
        let port = listener["port"]
            .as_u64()
            .and_then(|port| u16::try_from(port).ok());
        let Some(port) = port else {
            continue;
        };
        command_line.banner(&format!("Will connect to {host}:{port}"));
        let mut addresses = (host.as_str(), port)
            .to_socket_addrs()
            .into_iter()
            .flatten();
        let reached =
            addresses.any(|address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok());
        if reached { &mut ports } else { &mut unreached }.push(port.to_string());
    }
    if unreached.is_empty() {
        let ports = ports.join(", ");
        print_line(&format!(
            "Successfully connected to ports {ports} on node {node}"
        ));
        return Ok(());
    }
    let unreached = unreached.join(", ");
    Err(failed(format!(
        "Connection failed to ports {unreached} on node {node}"
    )))
}

fn host_of(url: &str) -> &str {
    let authority = url.split("://").nth(1).unwrap_or(url);
    let authority = authority.split('/').next().unwrap_or(authority);
    match authority.strip_prefix('[') {
        Some(literal) => literal.split(']').next().unwrap_or(literal),
        None => authority.split(':').next().unwrap_or(authority),
    }
}

pub(super) fn check_virtual_hosts(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let node = node_name(context)?;
    command_line.banner(&format!(
        "Checking if all vhosts are running on node {node} ..."
    ));
    let what = format!("Some virtual hosts on node {node} are down");
    require(context, "virtual-hosts", &what)?;
    print_line(&format!("Node {node} reported all vhosts as running"));
    Ok(())
}

pub(super) fn check_certificate_expiration(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let within = command_line.option("within").unwrap_or("4");
    let unit = command_line.option("unit").unwrap_or("weeks");
    let node = node_name(context)?;
    command_line.banner(&format!(
        "Checking certificate expiration on node {node} within {within} {unit} ..."
    ));
    let name = format!("certificate-expiration/{within}/{unit}");
    require(context, &name, "Some certificates will expire soon")?;
    print_line(&format!(
        "No certificates will expire before {within} {unit} have passed."
    ));
    Ok(())
}

pub(super) fn check_if_node_is_quorum_critical(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let node = node_name(context)?;
    command_line.banner(&format!(
        "Checking if node {node} is critical for quorum of any quorum queues ..."
    ));
    let what = format!("Node {node} reported local queues with minimum online quorum");
    require(context, "node-is-quorum-critical", &what)?;
    print_line(&format!(
        "Node {node} reported no quorum queues with minimum quorum"
    ));
    Ok(())
}

/// The default timeout of `await_online_quorum_plus_one`.
const QUORUM_WAIT_TIMEOUT: Duration = Duration::from_secs(120);
const QUORUM_POLL_INTERVAL: Duration = Duration::from_millis(500);

// rabbitmq: rabbitmq-upgrade, before a node is stopped
pub(super) fn await_online_quorum_plus_one(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    command_line
        .banner("Will wait for a quorum + 1 of nodes to be online for all quorum queues ...");
    let end = Instant::now() + context.timeout_or(QUORUM_WAIT_TIMEOUT);
    while let Some(why) = check(context, "node-is-quorum-critical")? {
        if Instant::now() >= end {
            let what = "Timed out while waiting for a quorum + 1 of nodes to be online";
            return Err(failed(what.to_owned()).why(why));
        }
        std::thread::sleep(QUORUM_POLL_INTERVAL);
    }
    Ok(())
}

pub(super) fn check_for_quorum_queues_without_an_elected_leader(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let vhost = command_line.vhost();
    let pattern = command_line
        .arguments()
        .first()
        .map_or(".*", String::as_str);
    let pattern = management_api::encoded(pattern);
    command_line.banner("Checking for quorum queues without an elected leader ...");
    let scope = if command_line.has("all") || command_line.has("across-all-vhosts") {
        format!("all-vhosts/pattern/{pattern}")
    } else {
        format!("vhost/{}/pattern/{pattern}", management_api::encoded(vhost))
    };
    let name = format!("quorum-queues-without-elected-leaders/{scope}");
    require(context, &name, "Some quorum queues have no leader")?;
    print("All matching quorum queues have a leader\n");
    Ok(())
}

pub(super) fn check_metadata_store(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let node = node_name(context)?;
    command_line.banner(&format!(
        "Checking if the metadata store on node {node} is initialized ..."
    ));
    let name = if command_line.verb().ends_with("data") {
        "metadata-store/initialized/with-data"
    } else {
        "metadata-store/initialized"
    };
    let what = format!("Metadata store on node {node} is not initialized");
    require(context, name, &what)?;
    print_line(&format!("Metadata store on node {node} is initialized"));
    Ok(())
}

pub(super) fn check_deprecated(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    command_line.banner("Checking if any deprecated features are used ...");
    let used = context.client()?.get("/api/deprecated-features/used")?;
    let names: Vec<_> = elements(&used)
        .iter()
        .filter_map(|feature| feature["name"].as_str())
        .collect();
    if names.is_empty() {
        print("Cluster reported no deprecated features in use\n");
        return Ok(());
    }
    let names = names.join(", ");
    Err(failed(format!(
        "Cluster reported deprecated features in use: {names}"
    )))
}

pub(super) fn has_reached_target_cluster_size(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    command_line.banner("Checking if the cluster has reached its target size ...");
    require(context, "reached-target-cluster-size", "false")?;
    print("true\n");
    Ok(())
}

pub(super) fn list_listeners(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let node = node_name(context)?;
    command_line.banner(&format!(
        "Asking node {node} to report its protocol listeners ..."
    ));
    for listener in listeners(context)? {
        print(&listener_line(&listener));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_is_extracted_from_a_url() {
        assert_eq!(host_of("http://a.b:15672"), "a.b");
        assert_eq!(host_of("https://[::1]:15671/x"), "::1");
        assert_eq!(host_of("http://a"), "a");
    }
}
