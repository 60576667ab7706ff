//! Derives the links of queues and exchanges from the metadata.

use std::collections::HashMap;
use std::sync::Arc;

use broker_core::Metadata;
use broker_core::federation::UpstreamSelector;
use broker_core::metadata::{ExchangeRecord, QueueRecord, Vhost};

use super::exchange_link::LocalExchange;
use super::queue_link::LocalQueue;
use super::upstream::{self, Member, SET_COMPONENT};
use super::{FederationLink, Local};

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
    pub(super) fn all_links(mut self) -> Vec<FederationLink> {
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
            links.extend(self.of_queue(queue));
        }
        for exchange in vhost.exchanges() {
            links.extend(self.of_exchange(exchange.record()));
        }
        links
    }

    pub(super) fn of_queue(&mut self, queue: &QueueRecord) -> Vec<FederationLink> {
        let selector = self.vhost.queue_upstreams(queue);
        self.links(selector, queue.policy.as_ref(), || {
            Local::Queue(LocalQueue::of(queue))
        })
    }

    pub(super) fn of_exchange(&mut self, exchange: &ExchangeRecord) -> Vec<FederationLink> {
        let selector = self.vhost.exchange_upstreams(exchange);
        self.links(selector, exchange.policy.as_ref(), || {
            Local::Exchange(LocalExchange::of(exchange))
        })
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
