//! Derives the bindings that an exchange's link makes on its upstream from the local ones.
//!
//! A binding travels against the direction of messages, and exactly as far as they may come from.
//! Each link adds an entry to its argument `x-bound-from`, with the number of hops that are left.

use std::sync::Arc;

use amqp::{Table, Value};
use broker_core::exchange::hops::BrokerIdentity;
use broker_core::metadata::Binding;

use super::headers::prepend;
use crate::buffer::BindingSet;

const BOUND_FROM: &str = "x-bound-from";
const MATCH: &str = "x-match";

/// The two ends of a link, as its bindings see them.
pub(super) struct BindingPath {
    pub(super) downstream: BrokerIdentity,
    /// The local exchange.
    pub(super) exchange: String,
    /// `None` if the upstream has not announced a cluster name.
    pub(super) upstream: Option<BrokerIdentity>,
    pub(super) max_hops: i16,
}

impl BindingPath {
    /// Returns the bindings to the upstream's internal exchange with this suffix.
    pub(super) fn upstream_bindings(&self, local: &[Arc<Binding>], suffix: &str) -> BindingSet {
        let bindings = local.iter().filter_map(|binding| {
            let arguments = self.upstream_arguments(&binding.arguments, suffix)?;
            let mut encoded = Vec::new();
            arguments.encode(&mut encoded);
            Some(((binding.key.clone(), encoded), arguments))
        });
        bindings.collect()
    }

    fn upstream_arguments(&self, local: &Table, suffix: &str) -> Option<Table> {
        let hops = self.hops_left(local)?;
        let (vhost, exchange) = (&*self.downstream.vhost, &self.exchange);
        let mut entry = Table::new();
        entry.push("cluster-name", &*self.downstream.cluster_name);
        entry.push("vhost", vhost);
        entry.push("exchange", format!("{vhost}:{exchange} {suffix}"));
        entry.push("hops", hops);
        let mut arguments = local.clone();
        prepend(&mut arguments, BOUND_FROM, entry);
        // No message has `x-bound-from` as a header. The local binding filters the surplus.
        if arguments.get(MATCH).and_then(Value::as_str) == Some("all-with-x") {
            arguments.insert(MATCH, "all");
        }
        Some(arguments)
    }

    /// Returns how far a binding may still travel, or `None` if it ends here.
    fn hops_left(&self, arguments: &Table) -> Option<i16> {
        let Some(entries) = arguments.get(BOUND_FROM).and_then(Value::as_array) else {
            return Some(self.max_hops);
        };
        let upstream = self.upstream.as_ref();
        if upstream.is_some_and(|upstream| upstream.is_among(entries)) {
            return None;
        }
        let before = entries.first()?.as_table()?.get("hops")?.as_i64()?;
        let hops = before.saturating_sub(1).min(self.max_hops.into());
        i16::try_from(hops).ok().filter(|hops| *hops > 0)
    }
}

#[cfg(test)]
mod tests {
    use broker_core::metadata::Destination;

    use super::*;

    fn path(downstream: &str, upstream: &str, max_hops: i16) -> BindingPath {
        let identity = |name: &str| BrokerIdentity {
            cluster_name: name.into(),
            vhost: "/".into(),
        };
        BindingPath {
            downstream: identity(downstream),
            exchange: "x".to_owned(),
            upstream: Some(identity(upstream)),
            max_hops,
        }
    }

    #[test]
    fn a_binding_travels_as_far_as_the_tightest_limit_and_never_back() {
        let at_b = path("c", "b", 2)
            .upstream_arguments(&Table::new(), "A")
            .unwrap();
        assert_eq!(path("b", "c", 9).upstream_arguments(&at_b, "A"), None);
        assert_eq!(path("b", "a", 9).hops_left(&at_b), Some(1));
        let at_a = path("b", "a", 9).upstream_arguments(&at_b, "A").unwrap();
        assert_eq!(path("a", "z", 9).upstream_arguments(&at_a, "A"), None);
    }

    #[test]
    fn bindings_that_differ_only_in_their_destination_become_one() {
        let binding = |queue: &str, key: &str| {
            Arc::new(Binding {
                source: "x".into(),
                destination: Destination::Queue(queue.into()),
                key: key.into(),
                arguments: Table::new(),
            })
        };
        let local = [binding("a", "k"), binding("b", "k"), binding("b", "l")];
        assert_eq!(path("c", "b", 1).upstream_bindings(&local, "A").len(), 2);
    }
}
