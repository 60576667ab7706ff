//! Consumes from the queues of a buffer.

use std::time::Duration;

use broker::Consume;
use broker_core::QueueName;
use tokio::time::timeout;

use super::find_queue;
use crate::endpoint::Endpoint;
use crate::error::LinkError;
use crate::forward::Forwarder;

/// How often a link that empties a queue asks whether messages are left.
const DRAIN_INTERVAL: Duration = Duration::from_millis(20);

/// How a link consumes.
pub(crate) struct Reader {
    /// Each start replaces its queue.
    pub(crate) consume: Consume,
    pub(crate) prefetch: u16,
}

impl Reader {
    pub(crate) async fn start(
        &self,
        source: &mut Endpoint,
        queue: QueueName,
    ) -> Result<(), LinkError> {
        let consume = Consume {
            queue,
            ..self.consume.clone()
        };
        source.consume(consume, self.prefetch).await.map(drop)
    }

    /// Forwards all messages of a queue that is no longer bound, and deletes it. It need not exist.
    pub(crate) async fn drain_and_delete(
        &self,
        forwarder: &mut Forwarder<'_>,
        queue: QueueName,
    ) -> Result<(), LinkError> {
        loop {
            if forwarder.is_idle() {
                let source = forwarder.source();
                let Some(found) = find_queue(source, &queue).await? else {
                    return Ok(());
                };
                // A delivery may have arrived after the cancellation, together with that reply.
                let is_idle = forwarder.is_idle();
                let source = forwarder.source();
                match (
                    source.is_consuming(),
                    found.message_count,
                    found.consumer_count,
                ) {
                    _ if !is_idle => {}
                    (true, 0, _) => source.cancel().await?,
                    (true, _, _) => {}
                    (false, 0, 0) => return source.delete_queue(queue).await,
                    (false, _, 0) => self.start(source, queue.clone()).await?,
                    // Its unacknowledged messages would be deleted too.
                    (false, _, _) => {
                        let why =
                            format!("queue '{queue}' must be replaced but has another consumer");
                        return Err(LinkError::new(why));
                    }
                }
            }
            if let Ok(end) = timeout(DRAIN_INTERVAL, forwarder.run()).await {
                end?;
                return Err(LinkError::new("the link was stopped"));
            }
        }
    }
}
