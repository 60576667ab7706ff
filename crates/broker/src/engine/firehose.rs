//! The firehose tracer. While tracing is enabled in a vhost, a copy of every message that a client
//! publishes or receives is published to the exchange `amq.rabbitmq.trace`.
//!
//! A copy has the body of the original and carries everything else in its headers. Nobody waits for
//! copies, and they never block a publisher. Copies are not traced again, even after they have been
//! dead-lettered. Otherwise a trace queue that overflows into a queue with consumers would loop
//! forever. While no vhost is traced, the cost is one relaxed load per publish and per run of
//! deliveries.
// rabbitmq docs: firehose

use amqp::PropertiesBuilder;
use broker_core::VhostName;

use super::Engine;
use super::internal_publish::InternalMessage;
use super::transient::TransientBatch;
use crate::client::trace::{TRACE_EXCHANGE, TraceCopy};

/// Publishes trace copies in order. Must be called with no lock held.
pub(crate) fn publish(
    engine: &Engine,
    vhost: &VhostName,
    copies: impl IntoIterator<Item = TraceCopy>,
) {
    let mut turn = TransientBatch::default();
    for copy in copies {
        let properties = PropertiesBuilder::new().headers(&copy.headers).build();
        let message = InternalMessage {
            exchange: TRACE_EXCHANGE,
            key: &copy.key,
            headers: &copy.headers,
            properties: &properties,
            body: &copy.body,
            persistent: false,
        };
        message.publish(engine, vhost, &mut turn);
    }
    turn.flush(engine);
}
