//! Caches the channel's last validated and routed publish.
//!
//! Most publishes match the previous one in everything that validation and routing depend on, so
//! both steps can be skipped. This module only compares those inputs. `prepare` runs the checks.

use amqp::Properties;
use broker_core::work_queue::DELIVERY_TIME_HEADER;

use super::prepare::PreparedPublish;
use super::publish::Publish;
use crate::base::names::is_same_name;

/// A publish with a longer property block is not cached.
const PROPERTIES_BYTES_MAX: usize = 512;

/// Which of the headers that the broker acts on a publish has.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct BrokerHeaders {
    has_cc: bool,
    pub(super) has_bcc: bool,
    pub(super) has_delivery_time: bool,
}

impl BrokerHeaders {
    /// Finds them in one pass over the headers.
    #[inline]
    pub(super) fn of(properties: Properties<'_>) -> Self {
        let mut found = Self::default();
        if properties.has_headers() {
            properties.for_each_header_name(|name| match name {
                b"CC" => found.has_cc = true,
                b"BCC" => found.has_bcc = true,
                _ => found.has_delivery_time |= name == DELIVERY_TIME_HEADER.as_bytes(),
            });
        }
        found
    }

    fn has_copies(self) -> bool {
        self.has_cc || self.has_bcc
    }
}

#[derive(Default)]
pub(super) struct PublishCache {
    /// The metadata version that the publish was validated against. `None` if the result cannot be
    /// reused.
    version: Option<u64>,
    exchange: String,
    routing_key: Vec<u8>,
    properties: Vec<u8>,
    pub(super) prepared: PreparedPublish,
}

impl PublishCache {
    /// Returns whether preparing `publish` under this metadata version would give the cached
    /// result.
    #[inline]
    pub(super) fn matches(&self, publish: &Publish<'_>, version: u64) -> bool {
        self.version == Some(version)
            && is_same_name(&self.routing_key, publish.routing_key)
            && is_same_name(&self.exchange, publish.exchange)
            && self.matches_properties(publish.properties)
    }

    /// Returns whether the cached result can be reused for other publishes.
    pub(super) fn is_reusable(&self) -> bool {
        self.version.is_some()
    }

    /// Returns whether a matching publish would still match with these properties.
    #[inline]
    pub(super) fn matches_properties(&self, properties: &[u8]) -> bool {
        self.properties == properties || self.has_equivalent_properties(properties)
    }

    /// Returns whether the properties agree with the cached ones in everything that is checked.
    /// Ids, timestamps and headers may differ, because routes that depend on them are not cached.
    fn has_equivalent_properties(&self, properties: &[u8]) -> bool {
        let (own, other) = (
            Properties::trusted(&self.properties),
            Properties::trusted(properties),
        );
        own.scan() == other.scan()
            && !self.prepared.headers.has_copies()
            && BrokerHeaders::of(other) == self.prepared.headers
    }

    /// Stores a prepared publish. If `version` is given, the result is reused for matching
    /// publishes as long as the metadata has that version.
    pub(super) fn set(
        &mut self,
        publish: &Publish<'_>,
        prepared: PreparedPublish,
        version: Option<u64>,
    ) {
        self.prepared = prepared;
        self.version = version.filter(|_| publish.properties.len() <= PROPERTIES_BYTES_MAX);
        if self.version.is_some() {
            publish.exchange.clone_into(&mut self.exchange);
            publish.routing_key.clone_into(&mut self.routing_key);
            publish.properties.clone_into(&mut self.properties);
        }
    }
}
