//! Creates the user and the queues of a run, and keeps changing bindings and temporary queues.

use std::time::Duration;

use amqp::Table;
use broker::{BindQueue, Broker, DeclareExchange, DeclareQueue};
use broker_core::metadata::initial_changes;
use broker_core::{Refusal, UserName, VhostName};

use super::connection::{Connection, USER};
use super::{Role, Workload, around, pipeline_setup};
use crate::environment::scheduler::current_node;
use crate::history::{self, Event};
use crate::pipeline::REMOTE_NODE;
use crate::queues::VHOST;
use crate::queues::{EXCHANGE, Obstacle, Queue};

const BOUND_TIME: Duration = Duration::from_millis(700);
const UNBOUND_TIME: Duration = Duration::from_millis(150);

pub(super) async fn create_vhost(broker: &Broker, name: &str) -> Result<(), Refusal> {
    let (vhost, user) = (VhostName::new(name), UserName::new(USER));
    for change in initial_changes(&vhost, &user, "".into(), "".into()) {
        broker.apply(&change).await?;
    }
    Ok(())
}

/// Creates everything that the clients need on this broker. The node becomes the home of the classic
/// queues.
pub(crate) async fn set_up(broker: &Broker, workload: &Workload) -> Result<(), Refusal> {
    if let Some(pipeline) = &workload.plan.pipeline {
        pipeline_setup::set_up(broker, workload, pipeline).await?;
    }
    if current_node() == REMOTE_NODE {
        return Ok(());
    }
    create_vhost(broker, VHOST).await?;
    let mut connection = Connection::open(broker, workload, Role::Topology)?;
    declare_exchange(&mut connection, EXCHANGE).await?;
    for queue in &workload.plan.queues {
        // These are created on first use.
        if !matches!(
            queue,
            Queue::DefaultDeadLetters | Queue::Exclusive | Queue::Replies
        ) {
            declare(&mut connection, *queue).await?;
        }
    }
    if workload.plan.queues.contains(&Queue::FullTarget) {
        let binding = dead_letter_binding(Queue::FullTarget, Obstacle::FullTarget);
        connection.channel().await.bind_queue(binding).await?;
    }
    connection.close().await;
    Ok(())
}

async fn declare_exchange(connection: &mut Connection, name: &str) -> Result<(), Refusal> {
    let exchange = DeclareExchange {
        exchange: name.into(),
        exchange_type: "direct".to_owned(),
        passive: false,
        durable: true,
        auto_delete: false,
        internal: false,
        arguments: Table::default(),
    };
    connection
        .channel()
        .await
        .declare_exchange(exchange)
        .await?;
    Ok(())
}

/// Removes the obstacles of all sources, so that their dead letters go to [`Queue::DeadLetters`].
pub(crate) async fn open_routes(broker: &Broker, workload: &Workload) -> Result<(), Refusal> {
    let mut connection = Connection::open(broker, workload, Role::Topology)?;
    for obstacle in workload.plan.obstacles() {
        declare_exchange(&mut connection, obstacle.route().0).await?;
        if obstacle == Obstacle::FullTarget {
            let binding = dead_letter_binding(Queue::FullTarget, obstacle);
            connection.channel().await.unbind_queue(binding).await?;
        }
        let binding = dead_letter_binding(Queue::DeadLetters, obstacle);
        connection.channel().await.bind_queue(binding).await?;
    }
    connection.close().await;
    Ok(())
}

fn dead_letter_binding(queue: Queue, obstacle: Obstacle) -> BindQueue {
    let (exchange, key) = obstacle.route();
    BindQueue {
        queue: queue.name().into(),
        exchange: exchange.into(),
        binding_key: key.to_owned(),
        arguments: Table::default(),
    }
}

/// Binds a new key to [`Queue::Routed`] and to a new queue, lets the publishers use it, and removes
/// both again. A key whose change fails is not used any further.
pub(super) async fn change(
    connection: &mut Connection,
    workload: &Workload,
) -> Result<(), Refusal> {
    while !workload.is_finishing() {
        let key = workload.next_id();
        let temporary = format!("temporary-{key}");
        let declaration = declaration(&temporary, Queue::Routed);
        connection
            .channel()
            .await
            .declare_queue(declaration)
            .await?;
        connection
            .channel()
            .await
            .bind_queue(binding(&temporary, key))
            .await?;
        bind(connection, key).await?;
        workload.state.with(|state| state.key = key);
        connection
            .pause_long(around(workload.stretch(BOUND_TIME)), workload)
            .await?;

        let channel = connection.channel().await;
        channel
            .delete_queue(temporary.as_str().into(), false, false)
            .await?;
        unbind(connection, key).await?;
        connection.pause(around(UNBOUND_TIME)).await?;
    }
    Ok(())
}

pub(super) async fn declare(connection: &mut Connection, queue: Queue) -> Result<(), Refusal> {
    let declaration = declaration(queue.name(), queue);
    let channel = connection.channel().await;
    channel.declare_queue(declaration).await.map(drop)
}

/// Binds [`Queue::Routed`] with this key.
pub(super) async fn bind(connection: &mut Connection, key: u64) -> Result<(), Refusal> {
    history::record(Event::Binding(key));
    let channel = connection.channel().await;
    channel
        .bind_queue(binding(Queue::Routed.name(), key))
        .await?;
    history::record(Event::Bound(key));
    Ok(())
}

pub(super) async fn unbind(connection: &mut Connection, key: u64) -> Result<(), Refusal> {
    history::record(Event::Unbinding(key));
    let channel = connection.channel().await;
    channel
        .unbind_queue(binding(Queue::Routed.name(), key))
        .await?;
    history::record(Event::Unbound(key));
    Ok(())
}

pub(super) fn declaration(name: &str, like: Queue) -> DeclareQueue {
    DeclareQueue {
        queue: name.into(),
        passive: false,
        durable: like != Queue::Exclusive,
        exclusive: like == Queue::Exclusive,
        auto_delete: like == Queue::AutoDelete,
        arguments: like.arguments(),
    }
}

fn binding(queue: &str, key: u64) -> BindQueue {
    BindQueue {
        queue: queue.into(),
        exchange: EXCHANGE.into(),
        binding_key: key.to_string(),
        arguments: Table::default(),
    }
}
