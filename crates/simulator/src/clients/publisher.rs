//! Publishers, with confirms or with transactions. They never publish a message twice.

use std::time::Duration;

use broker_core::Refusal;

use super::connection::Connection;
use super::{Workload, around};
use crate::history::Step;
use crate::queues::{PUBLISH_WINDOW, Queue};

/// Publishes in bursts until the workload finishes, then waits for the confirms.
pub(super) async fn publish(
    connection: &mut Connection,
    workload: &Workload,
    queue: Queue,
) -> Result<(), Refusal> {
    connection.channel().await.confirm_select()?;
    let unconfirmed = |connection: &Connection| connection.received(|own| own.unconfirmed.len());
    while !workload.is_finishing() {
        let window = match connection.is_blocked() {
            true => 0,
            false => PUBLISH_WINDOW - unconfirmed(connection),
        };
        for _ in 0..window.min(rand::random_range(1..=3)) {
            let key = (queue == Queue::Routed).then(|| workload.state.with(|state| state.key));
            let message = workload.next_id();
            connection
                .publish(message, body_bytes(workload), key)
                .await?;
        }
        connection
            .pause(around(workload.plan.publish_interval))
            .await?;
    }
    while unconfirmed(connection) > 0 {
        connection.wait(Duration::from_secs(1)).await?;
    }
    Ok(())
}

/// Publishes in transactions, some of which it rolls back, until the workload finishes.
pub(super) async fn commit(
    connection: &mut Connection,
    workload: &Workload,
) -> Result<(), Refusal> {
    connection.channel().await.tx_select()?;
    while !workload.is_finishing() {
        let messages = Vec::from_iter((0..rand::random_range(1..=3)).map(|_| workload.next_id()));
        for message in &messages {
            connection
                .publish(*message, body_bytes(workload), None)
                .await?;
        }
        connection
            .pause(around(workload.plan.publish_interval))
            .await?;
        if rand::random_bool(0.3) {
            connection.channel().await.tx_rollback()?;
            continue;
        }
        for message in &messages {
            connection.record(*message, Step::Published);
        }
        connection.commit().await?;
        for message in &messages {
            connection.record(*message, Step::Confirmed);
        }
    }
    Ok(())
}

fn body_bytes(workload: &Workload) -> usize {
    rand::random_range(0..workload.plan.body_bytes_max)
}
