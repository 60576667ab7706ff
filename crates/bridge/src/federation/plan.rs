//! Derives the links of queues and exchanges from the metadata.

use std::collections::HashMap;
use std::sync::Arc;

use broker_core::Metadata;
use broker_core::federation::UpstreamSelector;
use broker_core::federation::upstream_policy_name;
use broker_core::metadata::{ExchangeRecord, QueueRecord, Vhost};

use super::exchange_link::LocalExchange;
use super::queue_link::LocalQueue;
use super::upstream::{self, Member, SET_COMPONENT};
use super::{FederationLink, Local};

/// Decides whether a link is planned. The links of one queue or exchange are built at a time.
pub(super) type Admit<'a> = &'a mut dyn FnMut(&FederationLink) -> bool;

pub(super) fn of_all_vhosts(metadata: &Metadata, admit: Admit<'_>) -> Vec<FederationLink> {
    let mut links = Vec::new();
    for vhost in metadata.vhosts() {
        links.extend(Plan::new(metadata, vhost).all_links(&mut *admit));
    }
    links
}

/// A reading of one vhost.
pub(super) struct Plan<'a> {
    metadata: &'a Metadata,
    vhost: &'a Vhost,
    /// Many queues share a policy, so its upstreams are parsed once.
    selected: HashMap<UpstreamSelector<'a>, Vec<Member>>,
}

impl<'a> Plan<'a> {
    pub(super) fn new(metadata: &'a Metadata, vhost: &'a Vhost) -> Self {
        Self {
            metadata,
            vhost,
            selected: HashMap::new(),
        }
    }

    /// Returns all links of the vhost. Its queues are not read unless it has an upstream or a set.
    pub(super) fn all_links(mut self, admit: Admit<'_>) -> Vec<FederationLink> {
        let (vhost, mut links) = (self.vhost, Vec::new());
        let has_set = || {
            vhost
                .parameters()
                .any(|parameter| &*parameter.component == SET_COMPONENT)
        };
        if upstream::parameters(vhost).next().is_none() && !has_set() {
            return links;
        }
        for queue in vhost.queues() {
            links.extend(self.of_queue(queue).into_iter().filter(&mut *admit));
        }
        for exchange in vhost.exchanges() {
            let own = self.of_exchange(exchange.record());
            links.extend(own.into_iter().filter(&mut *admit));
        }
        links
    }

    pub(super) fn of_queue(&mut self, queue: &QueueRecord) -> Vec<FederationLink> {
        // No policy applies to it, but the defaults of its vhost can name an upstream.
        if queue.is_default_dead_letter_queue {
            return Vec::new();
        }
        let selector = self.vhost.queue_upstreams(queue);
        self.links(
            selector,
            upstream_policy_name(&self.vhost.queue_policies(queue)).or(queue.policy.as_ref()),
            || Local::Queue(LocalQueue::of(queue)),
        )
    }

    pub(super) fn of_exchange(&mut self, exchange: &ExchangeRecord) -> Vec<FederationLink> {
        let selector = self.vhost.exchange_upstreams(exchange);
        self.links(
            selector,
            upstream_policy_name(&self.vhost.exchange_policies(exchange)),
            || Local::Exchange(LocalExchange::of(exchange)),
        )
    }

    fn links(
        &mut self,
        selector: Option<UpstreamSelector<'a>>,
        policy: Option<&Arc<str>>,
        local: impl Fn() -> Local,
    ) -> Vec<FederationLink> {
        let Some(selector) = selector else {
            return Vec::new();
        };
        let (metadata, vhost) = (self.metadata, self.vhost);
        let members = self.selected.entry(selector);
        let members = members.or_insert_with(|| upstream::select(metadata, vhost, selector));
        let link = |member: &Member| FederationLink {
            vhost: vhost.name().clone(),
            local: local(),
            policy: policy.cloned(),
            member: member.clone(),
        };
        members.iter().map(link).collect()
    }
}

#[cfg(test)]
mod tests {
    use broker_core::dead_letter::DEFAULT_DEAD_LETTER_QUEUE;
    use broker_core::metadata::{FileDefaults, ParameterAuthor, VhostRecord};
    use broker_core::{MetadataChange, VhostName};
    use serde_json::json;

    use super::*;

    #[test]
    fn the_defaults_of_a_vhost_do_not_federate_its_default_dead_letter_queue() {
        let (mut metadata, name) = (Metadata::default(), VhostName::new("/"));
        let defaults = FileDefaults {
            vhost: name.clone(),
            definition: serde_json::from_value(json!({"federation-upstream": "up"})).unwrap(),
        };
        for change in [
            MetadataChange::PutVhost {
                vhost: name.clone(),
                record: VhostRecord::default(),
            },
            MetadataChange::SetParameter {
                component: upstream::COMPONENT.into(),
                vhost: name.clone(),
                name: "up".into(),
                value: serde_json::from_value(json!({"uri": "amqp://h"})).unwrap(),
                author: ParameterAuthor::Operator,
                hides_passwords: false,
                pauses: false,
            },
            MetadataChange::ReplaceFilePolicies {
                policies: Vec::new(),
                defaults: vec![defaults],
            },
            MetadataChange::create_default_dead_letter_queue(name.clone()),
        ] {
            metadata.apply(&change).unwrap();
        }
        let vhost = metadata.vhost(&name).unwrap();
        let mut queue = QueueRecord::clone(vhost.queue(DEFAULT_DEAD_LETTER_QUEUE).unwrap());
        let mut plan = Plan::new(&metadata, vhost);
        assert!(plan.of_queue(&queue).is_empty());
        queue.is_default_dead_letter_queue = false;
        assert_eq!(plan.of_queue(&queue).len(), 1);
    }
}
