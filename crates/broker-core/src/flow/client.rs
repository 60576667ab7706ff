//! Chooses the flow signals for a client, by whether it obeys `channel.flow` and whether
//! `connection.blocked` stops its acks.
//!
//! Libraries that do not obey `channel.flow` ignore it at best, and some lose their connection over
//! it. An unknown client is therefore never sent one. The built-in tables were tested with each
//! library that they name, and the operator can extend or override them with a [`FlowPolicy`].

use amqp::Table;

use super::policy::FlowPolicy;
use crate::{UserName, VhostName};

/// Products that stop publishing on `channel.flow(false)` but keep doing everything else. Each pair
/// is a product name and a platform prefix. An empty prefix matches any platform.
const OBEYS_FLOW: &[(&str, &str)] = &[
    ("RabbitMQ", "Java"),
    ("RabbitMQ", ".NET"),
    ("RabbitMQ", "Erlang"),
    ("rmqcpp", ""),
    ("Qpid JMS", ""),
    ("qpid", "Java"),
];

/// Products that stop writing altogether on `connection.blocked`, including acks and heartbeats.
const STOPS_ACKS_WHEN_BLOCKED: &[&str] = &["lapin"];

/// Which clients are sent a flow signal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SignalMode {
    /// Clients that are known to handle it.
    #[default]
    Auto,
    /// All clients.
    Always,
    /// No clients.
    Never,
}

impl SignalMode {
    fn resolve(self, known: bool) -> bool {
        match self {
            SignalMode::Auto => known,
            SignalMode::Always => true,
            SignalMode::Never => false,
        }
    }
}

/// The flow signals that one client can be sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientFlow {
    /// Whether the client stops publishing on `channel.flow(false)`.
    pub obeys_flow: bool,
    /// Whether the client announced support for `connection.blocked`, and the policy allows sending
    /// it.
    pub accepts_blocked: bool,
    /// Whether `connection.blocked` also stops the client's acks.
    pub stops_acks: bool,
}

impl ClientFlow {
    /// Classifies a client by its client properties. The capability `channel_flow_aware` overrides
    /// what is known about the product. The operator's global, user or vhost setting overrides
    /// both.
    pub fn of(
        client_properties: &Table,
        flow_policy: &FlowPolicy,
        user: &UserName,
        vhost: &VhostName,
    ) -> Self {
        let text = |key| client_properties.get(key).and_then(|value| value.as_str());
        let product = text("product").unwrap_or_default();
        let platform = text("platform").unwrap_or_default();
        let capability = |name| {
            let capabilities = client_properties.get("capabilities")?.as_table()?;
            capabilities.get(name)?.as_bool()
        };
        let obeys = capability("channel_flow_aware")
            .or_else(|| flow_policy.client_override(product, platform, |word| word.obeys_flow))
            .unwrap_or_else(|| obeys_flow(product, platform));
        let stops_acks = flow_policy
            .client_override(product, platform, |word| word.stops_acks)
            .unwrap_or_else(|| STOPS_ACKS_WHEN_BLOCKED.contains(&product));
        let notice = flow_policy.blocked_notice(user);
        Self {
            obeys_flow: flow_policy.channel_flow(user, vhost).resolve(obeys),
            // `connection.blocked` breaks clients that lack the capability, so even "always"
            // requires it.
            accepts_blocked: capability("connection.blocked") == Some(true)
                && notice != SignalMode::Never,
            stops_acks: stops_acks && notice != SignalMode::Always,
        }
    }

    /// Returns whether the client may be sent `connection.blocked`, given whether it currently
    /// consumes.
    pub fn may_send_blocked(&self, consumes: bool) -> bool {
        self.accepts_blocked && !(self.stops_acks && consumes)
    }
}

/// Looks the client up in the built-in table.
fn obeys_flow(product: &str, platform: &str) -> bool {
    OBEYS_FLOW
        .iter()
        .any(|(name, on)| product == *name && platform.starts_with(on))
}

#[cfg(test)]
mod tests {
    use amqp::Value;

    use super::super::policy::{ClientOverride, UserOverride};
    use super::*;

    fn client(product: &str, platform: &str, capabilities: &[(&str, bool)]) -> Table {
        let mut announced = Table::new();
        for (name, value) in capabilities {
            announced.push(*name, Value::Bool(*value));
        }
        let mut table = Table::new();
        table.push("product", Value::from(product));
        table.push("platform", Value::from(platform));
        table.push("capabilities", Value::Table(announced));
        table
    }

    fn flow_of(properties: &Table, flow_policy: &FlowPolicy) -> ClientFlow {
        ClientFlow::of(
            properties,
            flow_policy,
            &UserName::new("batch"),
            &VhostName::new("bulk"),
        )
    }

    fn auto(properties: &Table) -> ClientFlow {
        flow_of(properties, &FlowPolicy::default())
    }

    fn flow(channel_flow: SignalMode) -> FlowPolicy {
        FlowPolicy {
            channel_flow,
            ..FlowPolicy::default()
        }
    }

    fn notice(blocked_notice: SignalMode) -> FlowPolicy {
        FlowPolicy {
            blocked_notice,
            ..FlowPolicy::default()
        }
    }

    #[test]
    fn flow_is_only_for_clients_that_are_known_to_obey_it() {
        for (product, platform, obeys) in [
            ("RabbitMQ", "Java", true),
            ("RabbitMQ", ".NET 8.0", true),
            ("RabbitMQ", "Erlang", true),
            ("AMQP 0.9.1 Client", "golang", false),
            ("amqplib", "Node.JS v20", false),
            ("Bunny", "ruby", false),
            ("lapin", "rust", false),
            ("Pika Python Client Library", "Python", false),
            ("my program", "", false),
        ] {
            let client = auto(&client(product, platform, &[]));
            assert_eq!(client.obeys_flow, obeys, "{product}");
        }
        assert!(!auto(&Table::new()).obeys_flow);
    }

    #[test]
    fn a_capability_wins_over_the_product_and_the_operator_over_both() {
        let aware = client("my program", "", &[("channel_flow_aware", true)]);
        assert!(auto(&aware).obeys_flow);
        assert!(!flow_of(&aware, &flow(SignalMode::Never)).obeys_flow);
        let unaware = client("RabbitMQ", "Java", &[("channel_flow_aware", false)]);
        assert!(!auto(&unaware).obeys_flow);
        assert!(flow_of(&unaware, &flow(SignalMode::Always)).obeys_flow);
    }

    #[test]
    fn blocked_needs_the_capability_and_spares_lapin_that_consumes() {
        let can: &[(&str, bool)] = &[("connection.blocked", true)];
        assert!(!auto(&client("rabbitmq-c", "C", &[])).may_send_blocked(false));
        assert!(auto(&client("AMQPLib", "PHP", can)).may_send_blocked(true));
        let lapin = auto(&client("lapin", "rust", can));
        assert!(lapin.may_send_blocked(false));
        assert!(!lapin.may_send_blocked(true));
        let never = flow_of(&client("Bunny", "", can), &notice(SignalMode::Never));
        assert!(!never.may_send_blocked(false));
    }

    fn word(product: &str, platform: &str) -> ClientOverride {
        ClientOverride {
            product: product.to_owned(),
            platform: platform.to_owned(),
            ..ClientOverride::default()
        }
    }

    fn knowing(libraries: Vec<ClientOverride>) -> FlowPolicy {
        FlowPolicy {
            libraries,
            ..FlowPolicy::default()
        }
    }

    #[test]
    fn the_operator_extends_and_overrides_what_is_known_of_libraries() {
        let obeys = |product, platform, obeys| ClientOverride {
            obeys_flow: Some(obeys),
            ..word(product, platform)
        };
        let flow_policy = knowing(vec![
            obeys("my library", "", true),
            obeys("RabbitMQ", "Java 8", false),
        ]);
        for (product, platform, expected) in [
            ("my library", "any", true),
            ("my library 2", "any", false),
            ("RabbitMQ", "Java 8u400", false),
            ("RabbitMQ", "Java 21", true),
        ] {
            let client = flow_of(&client(product, platform, &[]), &flow_policy);
            assert_eq!(client.obeys_flow, expected, "{product} {platform}");
        }
        let unaware = client("my library", "", &[("channel_flow_aware", false)]);
        assert!(
            !flow_of(&unaware, &flow_policy).obeys_flow,
            "it knows better"
        );
    }

    #[test]
    fn the_first_client_override_that_sets_a_value_wins() {
        let flow_policy = knowing(vec![
            ClientOverride {
                obeys_flow: Some(true),
                ..word("lapin", "rust")
            },
            ClientOverride {
                obeys_flow: Some(false),
                stops_acks: Some(false),
                ..word("lapin", "")
            },
        ]);
        let can: &[(&str, bool)] = &[("connection.blocked", true)];
        let found = flow_of(&client("lapin", "rust", can), &flow_policy);
        assert!(found.obeys_flow);
        assert!(found.may_send_blocked(true), "the second one says it");
        let first_only = knowing(flow_policy.libraries[..1].to_vec());
        let found = flow_of(&client("lapin", "rust", can), &first_only);
        assert!(!found.may_send_blocked(true), "the built-in table says it");
    }

    #[test]
    fn user_override_beats_vhost_override_and_default() {
        let java = client("RabbitMQ", "Java", &[]);
        let mut flow_policy = flow(SignalMode::Never);
        assert!(!flow_of(&java, &flow_policy).obeys_flow);
        flow_policy
            .vhosts
            .insert(VhostName::new("bulk"), SignalMode::Auto);
        assert!(flow_of(&java, &flow_policy).obeys_flow, "the vhost's");
        let user = |channel_flow| UserOverride {
            channel_flow,
            ..UserOverride::default()
        };
        let batch = UserName::new("batch");
        flow_policy.users.insert(batch.clone(), user(None));
        assert!(
            flow_of(&java, &flow_policy).obeys_flow,
            "the user's is silent"
        );
        flow_policy
            .users
            .insert(batch, user(Some(SignalMode::Never)));
        assert!(!flow_of(&java, &flow_policy).obeys_flow, "the user's");
        let other = ClientFlow::of(
            &java,
            &flow_policy,
            &UserName::new("other"),
            &VhostName::new("bulk"),
        );
        assert!(other.obeys_flow, "another user's");
    }

    #[test]
    fn user_override_of_notices_beats_the_default() {
        let can: &[(&str, bool)] = &[("connection.blocked", true)];
        let lapin = client("lapin", "rust", can);
        let mut flow_policy = notice(SignalMode::Never);
        assert!(!flow_of(&lapin, &flow_policy).may_send_blocked(false));
        let always = UserOverride {
            blocked_notice: Some(SignalMode::Always),
            ..UserOverride::default()
        };
        flow_policy.users.insert(UserName::new("batch"), always);
        assert!(flow_of(&lapin, &flow_policy).may_send_blocked(true));
        let mute = client("lapin", "rust", &[]);
        assert!(!flow_of(&mute, &flow_policy).may_send_blocked(true));
    }
}
