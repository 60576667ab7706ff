//! Lets one connection at a time replace or delete what a link has declared on its source.
//!
//! A request of a link that has moved can arrive late, and would delete by name what its successor
//! uses. So a link makes such requests only while it owns an exclusive queue. The source frees
//! that queue after the link's earlier requests, or when it has closed the connection and executes
//! no more of them. Meanwhile the buffer goes on collecting.

use amqp::{ReplyCode, Table};
use broker::DeclareQueue;
use broker_core::QueueName;
use broker_core::federation::INTERNAL_PURPOSE;

use super::has_code;
use crate::endpoint::Endpoint;
use crate::error::LinkError;

const LOCKED: &str = "another connection is setting up this link; wait until it has finished, or \
                      close the owner of this queue on its source";

/// The lock of a buffer. Closing the endpoint releases it too.
pub(crate) struct BufferLock(QueueName);

impl BufferLock {
    /// Fails at once if another connection has the lock.
    pub(super) async fn acquire(
        source: &mut Endpoint,
        buffer: &QueueName,
        purpose: &'static str,
    ) -> Result<Self, LinkError> {
        let queue = QueueName::new(format!("{buffer} L"));
        let arguments = [(INTERNAL_PURPOSE, purpose), ("x-queue-type", "classic")];
        let declare = DeclareQueue {
            queue: queue.clone(),
            passive: false,
            durable: false,
            exclusive: true,
            auto_delete: false,
            arguments: Table::from_iter(arguments),
        };
        match source.declare_queue(declare).await {
            Ok(_) => Ok(Self(queue)),
            Err(error) if has_code(&error, ReplyCode::ResourceLocked) => Err(error.context(LOCKED)),
            Err(error) => Err(error),
        }
    }

    /// Waits for no reply, which could be behind deliveries.
    pub(crate) async fn release(self, source: &mut Endpoint) -> Result<(), LinkError> {
        source.delete_queue_nowait(self.0).await
    }
}
