//! Recognizes the variables that Kubernetes sets for each Service of a pod's namespace.
//!
//! Their names begin with the Service's name, so they can look like settings: the Service
//! `rabbitmq-node` gives `RABBITMQ_NODE_PORT=tcp://10.0.0.1:5672`.

use std::net::IpAddr;

const PROTOCOLS: [&str; 3] = ["tcp", "udp", "sctp"];

/// Returns whether both the name and the value have the form of a service link.
pub(crate) fn is_service_link(name: &str, value: &str) -> bool {
    let is_port = |text: &str| text.parse::<u16>().is_ok();
    let is_protocol = |text: &str| PROTOCOLS.iter().any(|one| one.eq_ignore_ascii_case(text));
    let scheme = value.split_once("://").map(|(scheme, _)| scheme);
    let words: Vec<&str> = name.split('_').collect();
    match words[..] {
        [.., "PORT", port, protocol] | [.., "PORT", port, protocol, "PROTO" | "PORT" | "ADDR"]
            if is_port(port) && is_protocol(protocol) =>
        {
            true
        }
        [.., "SERVICE", "HOST"] => value.parse::<IpAddr>().is_ok(),
        [.., "PORT"] if scheme.is_some_and(is_protocol) => true,
        // A port's name may follow. Two underscores would begin a key of this broker.
        _ => {
            let rest = name.rsplit_once("_SERVICE_PORT").map(|(_, rest)| rest);
            rest.is_some_and(|rest| !rest.contains("__")) && is_port(value)
        }
    }
}
