//! Publishes that move a message: for `move`, `redrive`, and a link that moves a queue.
//!
//! Such a message has been routed and accepted before, and its original is removed afterwards. So it
//! goes only where the mover sends it, whatever its `CC` header says, and is never a duplicate. It keeps
//! the exchange and routing key that it names, on which groups, dead-lettering and consumers depend.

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

    /// Validates a link's publish as a move into `queue`. The message keeps its `x-death` history.
    #[cold]
    pub(super) fn prepare_for_queue(
        &mut self,
        queue: &QueueName,
        publish: &Publish<'_>,
        is_cut_off: bool,
    ) -> Result<PreparedPublish, Refusal> {
        let by_name = ("", queue.as_str().as_bytes());
        let mut prepared = self.prepare_move(by_name, publish, is_cut_off)?;
        let properties = Properties::trusted(publish.properties);
        prepared.has_trusted_history = dead_letter::history_bytes(properties) > 0;
        Ok(prepared)
    }

    /// Validates and routes a moved message by this exchange and routing key, instead of its own.
    pub(super) fn prepare_move(
        &mut self,
        (exchange, routing_key): (&str, &[u8]),
        publish: &Publish<'_>,
        is_cut_off: bool,
    ) -> Result<PreparedPublish, Refusal> {
        if publish.exchange.len().max(publish.routing_key.len()) > SHORT_STRING_BYTES_MAX {
            return Err(Refusal::NameTooLong {
                what: "exchange or routing key".into(),
            });
        }
        let properties = Properties::trusted(publish.properties);
        let without_copies = has_carbon_copies(properties).then(|| without_copy_keys(properties));
        let addressed = Publish {
            exchange,
            routing_key,
            properties: without_copies.as_deref().unwrap_or(publish.properties),
            ..*publish
        };
        let mut prepared = self.prepare_routed(&addressed, is_cut_off)?;
        if without_copies.is_some() {
            let has_bcc = properties.header(BCC_HEADER).is_some();
            prepared.properties = has_bcc.then(|| without_bcc(properties)).flatten();
        }
        prepared.is_moved = true;
        Ok(prepared)
    }
}

/// Returns the properties without `CC` and `BCC`. The other headers can route or schedule a message.
fn without_copy_keys(properties: Properties<'_>) -> Vec<u8> {
    let edited = PropertiesBuilder::from(properties).edit_headers(|headers| {
        headers.remove("CC");
        headers.remove(BCC_HEADER);
    });
    edited
        .unwrap_or_else(|_| PropertiesBuilder::from(properties).without_headers())
        .build()
}
