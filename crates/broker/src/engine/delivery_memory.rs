//! Resumes the consumers that wait for the in-flight budget, and takes memory back from clients
//! that do not read. `client::delivery_memory` keeps the accounts.

use std::sync::{Arc, Weak};

use broker_core::queue::Pause;
use tokio::time::Instant;

use super::Engine;
use crate::client::connection_state::ConnectionState;
use crate::client::delivery_memory::STALL_TIME;

impl Engine {
    /// Starts a task for each connection whose consumers have begun to wait for memory.
    pub(super) fn serve_memory_waits(&self) {
        let connections = std::mem::take(&mut *self.context.flow.memory_waits.lock());
        for connection in connections {
            tokio::spawn(resume_in_turn(self.weak_engine.clone(), connection));
        }
    }

    /// Disconnects the clients that have stopped reading while others wait for their memory. This is
    /// the last resort, for output that could not move to disk. Their requeues do not count towards a delivery limit.
    pub(super) fn disconnect_stalled_clients(&self) {
        let mut contended = self.context.flow.memory.budget.contended();
        contended.retain(|(kind, _)| kind.is_for_clients());
        if contended.is_empty() {
            return;
        }
        let now = Instant::now();
        for connection in &self.context.connections {
            let (outbox, memory) = (&connection.options.outbox, &connection.delivery_memory);
            if !memory.is_stalled(&contended, outbox.sent().bytes, now) {
                continue;
            }
            let why = format!(
                "client has not read its deliveries for {} minutes, and the node has neither memory nor \
                 disk space for them; free disk space, or raise memory.high_watermark",
                STALL_TIME.as_secs() / 60
            );
            let (vhost, user) = (&connection.options.vhost, &connection.options.user);
            tracing::warn!(%vhost, %user, connection = connection.name(), why, "disconnecting a client");
            connection.back_pressure.exempt();
            outbox.disconnect(&why);
            memory.end();
        }
    }
}

async fn resume_in_turn(engine: Weak<Engine>, connection: Arc<ConnectionState>) {
    while let Some(wait) = connection.delivery_memory.next_wait() {
        let Ok(grant) = connection.wait_for_memory(wait.bytes).await else {
            return;
        };
        let Some(engine) = engine.upgrade() else {
            return;
        };
        connection.with_grant(grant, move || match wait.leader.zip(engine.cluster()) {
            Some((leader, cluster)) => cluster.grant_credit(leader, &wait),
            None => engine.resume_by_id(wait.queue, wait.consumer, Pause::MEMORY),
        });
        tokio::task::yield_now().await;
    }
}
