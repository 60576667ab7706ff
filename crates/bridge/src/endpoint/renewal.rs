//! Keeps a remote queue with `x-expires` from being deleted while its link takes nothing.
//!
//! A passive declaration marks a queue as used, except a quorum queue of RabbitMQ. That needs a
//! consumer or `basic.get`, and the link may use only what counts no delivery.

use std::time::Duration;

use amqp::Table;
use broker::Consume;
use broker_core::ConsumerTag;

use super::intake::PLACEHOLDER;
use super::rabbitmq_release::has_consumer_credit;
use super::request::Request;
use super::{End, Endpoint};
use crate::error::LinkError;

const DECLARE_INTERVAL: Duration = Duration::from_secs(1);
/// This is longer, because each `basic.get` transfers a message.
const GET_INTERVAL: Duration = Duration::from_secs(3);

/// How a link marks its queue as used.
#[derive(Clone, Copy)]
pub(crate) enum Renewal {
    Declare,
    /// It takes the first message and requeues it at once.
    Get,
    /// It has a consumer without credit.
    Consume,
}

impl Renewal {
    pub(crate) fn interval(self) -> Duration {
        match self {
            Self::Declare | Self::Consume => DECLARE_INTERVAL,
            Self::Get => GET_INTERVAL,
        }
    }
}

impl Endpoint {
    /// Marks the queue as used, and returns how. Call [`Endpoint::renew`] after each interval, and
    /// [`Endpoint::end_renewal`] before the link's own consumer starts.
    pub(crate) async fn start_renewal(&mut self) -> Result<Renewal, LinkError> {
        let Some(declaration) = &self.intake.passive_declaration else {
            return Ok(Renewal::Declare);
        };
        if has_consumer_credit(&self.server_properties) {
            let mut credit = Table::new();
            credit.push("credit", 0_i64);
            credit.push("drain", false);
            self.post_consume(Consume {
                queue: declaration.queue.clone(),
                consumer_tag: ConsumerTag::new(PLACEHOLDER),
                no_ack: false,
                exclusive: false,
                arguments: Table::from_iter([("x-credit", credit)]),
            })?;
            Ok(Renewal::Consume)
        } else if self.has_free_nacks() {
            self.renew(Renewal::Get).await
        } else {
            Ok(Renewal::Declare)
        }
    }

    /// Marks the queue as used again. Returns how to do so the next time.
    pub(crate) async fn renew(&mut self, renewal: Renewal) -> Result<Renewal, LinkError> {
        let Some(declaration) = self.intake.passive_declaration.clone() else {
            return Ok(renewal);
        };
        if let (Renewal::Get, End::Remote(end)) = (renewal, &mut self.end) {
            // rabbitmq: a queue with a single active consumer refuses `basic.get`
            let is_refused = end.get_and_requeue(declaration.queue).await.is_err();
            return Ok(if is_refused {
                Renewal::Declare
            } else {
                renewal
            });
        }
        if self.is_answered() {
            self.post(Request::DeclareQueue(declaration))?;
        }
        Ok(renewal)
    }

    pub(crate) fn end_renewal(&mut self) -> Result<(), LinkError> {
        self.cancel_placeholder()
    }
}
