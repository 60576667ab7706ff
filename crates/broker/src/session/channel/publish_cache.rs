//! The last publish that passed its checks: most are like the one before in all that is checked and routed by, and
//! need neither again.
//!
//! Knows what the checks look at; not what they say.

use amqp::Properties;
use broker_core::router::has_carbon_copies;

use super::prepare::Prepared;
use super::publish::Publish;
use crate::base::names::is_same_name;

/// A longer property block is not kept.
const PROPERTIES_BYTES_MAX: usize = 512;

#[derive(Default)]
pub(super) struct Precedent {
    /// Of the metadata that it was judged by; none if it stands for no other publish.
    version: Option<u64>,
    exchange: String,
    routing_key: Vec<u8>,
    properties: Vec<u8>,
    pub(super) prepared: Prepared,
}

impl Precedent {
    /// Whether this publish would be prepared in the same way, under this version of the metadata.
    #[inline]
    pub(super) fn covers(&self, publish: &Publish<'_>, version: u64) -> bool {
        self.version == Some(version)
            && is_same_name(&self.routing_key, publish.routing_key)
            && is_same_name(&self.exchange, publish.exchange)
            && self.covers_properties(publish.properties)
    }

    /// Whether it stands for any other publish.
    pub(super) fn stands(&self) -> bool {
        self.version.is_some()
    }

    /// Whether one that it covers is still covered with these properties.
    #[inline]
    pub(super) fn covers_properties(&self, properties: &[u8]) -> bool {
        self.properties == properties || self.decides_as(properties)
    }

    /// Ids, times and headers may differ: routes that depend on them set no precedent.
    fn decides_as(&self, properties: &[u8]) -> bool {
        let (own, other) = (
            Properties::trusted(&self.properties),
            Properties::trusted(properties),
        );
        own.scan() == other.scan() && !has_carbon_copies(other) && !has_carbon_copies(own)
    }

    /// With a version, it stands for its like for as long as the metadata have that one.
    pub(super) fn set(&mut self, publish: &Publish<'_>, prepared: Prepared, version: Option<u64>) {
        self.prepared = prepared;
        self.version = version.filter(|_| publish.properties.len() <= PROPERTIES_BYTES_MAX);
        if self.version.is_some() {
            publish.exchange.clone_into(&mut self.exchange);
            publish.routing_key.clone_into(&mut self.routing_key);
            publish.properties.clone_into(&mut self.properties);
        }
    }
}
