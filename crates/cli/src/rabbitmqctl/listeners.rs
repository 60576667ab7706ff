//! Fetches and formats the listeners of nodes.

use serde_json::{Value, json};

use crate::command_context::CommandContext;
use crate::failure::Result;
use crate::untyped::{items, own_listeners, string};

/// Returns the description that is printed for a listener's protocol.
fn purpose(protocol: &str) -> &'static str {
    match protocol {
        "amqp" => "AMQP 0-9-1",
        "amqp/ssl" => "AMQP 0-9-1 over TLS",
        "http" => "HTTP API",
        "https" => "HTTP API over TLS (HTTPS)",
        "http/prometheus" => "Prometheus exporter API over HTTP",
        "clustering" => "inter-node communication",
        _ => "unknown",
    }
}

pub(super) fn listener_line(listener: &Value) -> String {
    let address = string(listener, "ip_address");
    let address = if address.contains(':') {
        format!("[{address}]")
    } else {
        address.to_owned()
    };
    let protocol = string(listener, "protocol");
    let (port, purpose) = (&listener["port"], purpose(protocol));
    format!("Interface: {address}, port: {port}, protocol: {protocol}, purpose: {purpose}\n")
}

/// Returns the listeners of the node that is asked.
pub(super) fn listeners(context: &CommandContext) -> Result<Vec<Value>> {
    let overview = context.client()?.get("/api/overview")?;
    Ok(own_listeners(&overview).cloned().collect())
}

/// Returns the listeners of one node.
pub(super) fn listeners_json(overview: &Value, node: &Value) -> Vec<Value> {
    let listeners = items(overview, "listeners").iter();
    let of_node = listeners.filter(|listener| listener["node"] == *node);
    of_node
        .map(|listener| {
            json!({
                "node": node,
                "port": listener["port"],
                "protocol": listener["protocol"],
                "interface": listener["ip_address"],
                "purpose": purpose(string(listener, "protocol")),
            })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listener_line_has_the_format_of_rabbitmq() {
        let listener = json!({"ip_address": "::", "port": 5672, "protocol": "amqp"});
        insta::assert_snapshot!(
            listener_line(&listener),
            @"Interface: [::], port: 5672, protocol: amqp, purpose: AMQP 0-9-1"
        );
    }
}
