//! The hop rule, which keeps a message from travelling too far or in a circle.
//!
//! Each link adds an entry to the header [`RECEIVED_FROM`]. The exchange type
//! `x-federation-upstream` applies the rule before a message is queued for a downstream broker, and
//! the link applies it again, because an upstream may lack that type.

use amqp::{Table, Value};

use crate::refusal::ExchangeArgumentError;

/// The header that lists the upstreams a message has come from, newest first.
pub const RECEIVED_FROM: &str = "x-received-from";

const MAX_HOPS: &str = "x-max-hops";
const DOWNSTREAM_NAME: &str = "x-downstream-name";
const DOWNSTREAM_VHOST: &str = "x-downstream-vhost";

/// One end of a link, as the entries of `x-received-from` and `x-bound-from` name it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerIdentity {
    /// The cluster name.
    pub cluster_name: Box<str>,
    /// The vhost.
    pub vhost: Box<str>,
}

impl BrokerIdentity {
    /// Returns whether one of the entries has both this cluster name and this vhost.
    pub fn is_among(&self, entries: &[Value]) -> bool {
        entries.iter().filter_map(Value::as_table).any(|entry| {
            let text = |key: &str| entry.get(key).and_then(Value::as_str);
            text("cluster-name") == Some(&*self.cluster_name) && text("vhost") == Some(&*self.vhost)
        })
    }
}

/// Decides whether a message may cross one more link.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HopRule {
    /// The maximum number of links that a message crosses, including this one.
    pub max_hops: i64,
    /// The receiving end. Links of old RabbitMQ releases do not state it.
    pub downstream: Option<BrokerIdentity>,
}

impl HopRule {
    /// Reads the arguments of an `x-federation-upstream` exchange.
    pub(crate) fn parse(arguments: &Table) -> Result<Self, ExchangeArgumentError> {
        let max_hops = arguments.get(MAX_HOPS);
        let max_hops = max_hops.ok_or(ExchangeArgumentError::MaxHopsMissing)?;
        let text = |key: &str| arguments.get(key).and_then(Value::as_str);
        let downstream = text(DOWNSTREAM_NAME).zip(text(DOWNSTREAM_VHOST));
        Ok(Self {
            max_hops: max_hops
                .as_i64()
                .ok_or(ExchangeArgumentError::MaxHopsType)?,
            downstream: downstream.map(|(cluster_name, vhost)| BrokerIdentity {
                cluster_name: cluster_name.into(),
                vhost: vhost.into(),
            }),
        })
    }

    /// Returns the arguments of an `x-federation-upstream` exchange that applies this rule.
    pub fn to_arguments(&self) -> Table {
        let mut arguments = Table::new();
        arguments.push(MAX_HOPS, self.max_hops);
        if let Some(downstream) = &self.downstream {
            arguments.push(DOWNSTREAM_NAME, &*downstream.cluster_name);
            arguments.push(DOWNSTREAM_VHOST, &*downstream.vhost);
        }
        arguments
    }

    /// Returns whether a message with these headers may cross the link.
    // rabbitmq docs: federated exchanges, loop prevention
    pub fn allows(&self, headers: Option<&Table>) -> bool {
        let header = headers.and_then(|headers| headers.get(RECEIVED_FROM));
        let Some(hops) = header.and_then(Value::as_array) else {
            return true;
        };
        let has_visited = |downstream: &BrokerIdentity| downstream.is_among(hops);
        i64::try_from(hops.len()).is_ok_and(|count| count < self.max_hops)
            && !self.downstream.as_ref().is_some_and(has_visited)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn came_from(brokers: &[(&str, &str)]) -> Table {
        let entry = |(cluster_name, vhost): &(&str, &str)| {
            let fields = [("cluster-name", *cluster_name), ("vhost", *vhost)];
            Value::Table(fields.into_iter().collect())
        };
        let entries: Vec<Value> = brokers.iter().map(entry).collect();
        [(RECEIVED_FROM, entries)].into_iter().collect()
    }

    #[test]
    fn a_message_stops_at_the_hop_limit_and_never_returns() {
        let rule = HopRule {
            max_hops: 2,
            downstream: Some(BrokerIdentity {
                cluster_name: "down".into(),
                vhost: "/".into(),
            }),
        };
        assert_eq!(HopRule::parse(&rule.to_arguments()).as_ref(), Ok(&rule));
        assert!(rule.allows(None));
        assert!(rule.allows(Some(&came_from(&[("up", "/")]))));
        assert!(rule.allows(Some(&came_from(&[("down", "other")]))));
        assert!(!rule.allows(Some(&came_from(&[("down", "/")]))));
        assert!(!rule.allows(Some(&came_from(&[("a", "/"), ("b", "/")]))));
        let not_an_array: Table = [(RECEIVED_FROM, "text")].into_iter().collect();
        assert!(rule.allows(Some(&not_an_array)));
    }
}
