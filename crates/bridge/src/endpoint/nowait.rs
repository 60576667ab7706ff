//! The requests that federation sends without waiting for a reply.
//!
//! A reply would arrive behind all deliveries that are under way, which the link does not read while
//! it waits. If the broker refuses such a request, the endpoint fails.

use broker::{BindExchange, Consume};
use broker_core::QueueName;

use super::request::Request;
use super::{End, Endpoint};
use crate::error::LinkError;

/// The addition or removal of a binding between two exchanges.
pub(crate) struct BindingChange {
    pub(crate) binding: BindExchange,
    pub(crate) is_removal: bool,
    pub(crate) nowait: bool,
    /// Whether it is sent on the channel of the deliveries instead of that of the declarations.
    pub(crate) uses_message_channel: bool,
}

impl Endpoint {
    /// Sets the prefetch count of the consumers that are started from now on. 0 means no limit.
    pub(crate) async fn set_prefetch(&mut self, prefetch: u16) -> Result<(), LinkError> {
        let prefetch = self.intake.configure(prefetch);
        self.call(Request::Qos(prefetch)).await.map(drop)
    }

    /// Starts a consumer, which must have a tag.
    pub(crate) async fn consume_nowait(&mut self, consume: Consume) -> Result<(), LinkError> {
        let consume = self.without_timeout(consume);
        self.consumers.push(consume.consumer_tag.clone());
        self.intake.consume = Some(consume.clone());
        self.send(Request::Consume(consume), true, true).await
    }

    /// Cancels all consumers. The messages that are under way are still forwarded.
    pub(crate) async fn cancel_nowait(&mut self) -> Result<(), LinkError> {
        while let Some(tag) = self.consumers.pop() {
            self.send(Request::Cancel(tag), true, true).await?;
        }
        Ok(())
    }

    /// Deletes a queue with its messages.
    pub(crate) async fn delete_queue_nowait(&mut self, queue: QueueName) -> Result<(), LinkError> {
        self.send(Request::DeleteQueue(queue), true, false).await
    }

    /// Adds or removes a binding between two exchanges.
    pub(crate) async fn change_binding(&mut self, change: BindingChange) -> Result<(), LinkError> {
        let request = if change.is_removal {
            Request::UnbindExchange(change.binding)
        } else {
            Request::BindExchange(change.binding)
        };
        self.send(request, change.nowait, change.uses_message_channel)
            .await
    }

    async fn send(
        &mut self,
        request: Request,
        nowait: bool,
        uses_message_channel: bool,
    ) -> Result<(), LinkError> {
        match &mut self.end {
            End::Local(end) => end.call(request).await.map(drop),
            End::Remote(end) => end.send(request, nowait, uses_message_channel).await,
        }
    }
}
