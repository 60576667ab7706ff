//! Publishes that enter one given queue, and keep the exchange and routing key that they name.
//!
//! A link that moves a queue uses this. Its messages have been routed already, and dead-lettering
//! and consumers depend on their original route and on their `x-death` history.

use amqp::{Properties, PropertiesBuilder, SHORT_STRING_BYTES_MAX};
use broker_core::router::has_carbon_copies;
use broker_core::{QueueName, Refusal, dead_letter};

use super::Channel;
use super::prepare::PreparedPublish;
use super::publish::Publish;
use crate::format::blind_copies::{BCC_HEADER, without_bcc};

impl Channel {
    /// Makes all further publishes enter only this queue, whatever their exchange, routing key and
    /// `CC` header say. They are checked and counted as publishes to the default exchange, so the
    /// caller must be trusted to name any exchange.
    pub fn publish_only_to(&mut self, queue: QueueName) {
        self.only_queue = Some(queue);
        self.publish_cache = None;
    }

    /// Validates a publish as one that addresses `queue` by name, and returns that route.
    #[cold]
    pub(super) fn prepare_for_queue(
        &mut self,
        queue: &QueueName,
        publish: &Publish<'_>,
        is_cut_off: bool,
    ) -> Result<PreparedPublish, Refusal> {
        if publish.exchange.len().max(publish.routing_key.len()) > SHORT_STRING_BYTES_MAX {
            return Err(Refusal::NameTooLong {
                what: "exchange or routing key".into(),
            });
        }
        let properties = Properties::trusted(publish.properties);
        let without_copies = has_carbon_copies(properties).then(|| {
            PropertiesBuilder::from(properties)
                .without_headers()
                .build()
        });
        let by_name = Publish {
            exchange: "",
            routing_key: queue.as_str().as_bytes(),
            properties: without_copies.as_deref().unwrap_or(publish.properties),
            ..*publish
        };
        let mut prepared = self.prepare_routed(&by_name, is_cut_off)?;
        if without_copies.is_some() {
            let has_bcc = properties.header(BCC_HEADER).is_some();
            prepared.properties = has_bcc.then(|| without_bcc(properties)).flatten();
        }
        prepared.has_trusted_history = dead_letter::history_bytes(properties) > 0;
        Ok(prepared)
    }
}
