//! Declares a pipeline: its virtual hosts, exchanges, queues and links.

use amqp::Table;
use broker::{BindQueue, Broker, DeclareExchange, DeclareQueue};
use broker_core::Refusal;

use super::connection::Connection;
use super::topology::create_vhost;
use super::{Role, Workload};
use crate::environment::scheduler::current_node;
use crate::pipeline::{Entrance, Pipeline, REMOTE_NODE, Site, Stage, StageKind};
use crate::queues::Queue;

/// Declares the part of the pipeline that is on this broker.
pub(super) async fn set_up(
    broker: &Broker,
    workload: &Workload,
    pipeline: &Pipeline,
) -> Result<(), Refusal> {
    let is_remote = current_node() == REMOTE_NODE;
    for site in [Site::East, Site::West, Site::Remote] {
        if (site == Site::Remote) == is_remote {
            create_vhost(broker, site.vhost()).await?;
        }
    }
    for (queue, stage) in pipeline.stages() {
        if (stage.site == Site::Remote) == is_remote {
            let mut connection =
                Connection::open(broker, workload, Role::Administrator(stage.site))?;
            declare(&mut connection, pipeline, queue, stage).await?;
            connection.close().await;
        }
    }
    if !is_remote {
        for change in pipeline.link_changes(pipeline.link_prefetch) {
            broker.apply(&change).await?;
        }
    }
    Ok(())
}

/// Declares a stage with its entrance, on a connection to its virtual host.
pub(super) async fn declare(
    connection: &mut Connection,
    pipeline: &Pipeline,
    queue: Queue,
    stage: &Stage,
) -> Result<(), Refusal> {
    let (exchange, key) = stage.route(queue);
    if !exchange.is_empty() {
        let is_delayed = stage.entrance == Entrance::DelayedExchange;
        let declaration = DeclareExchange {
            exchange: exchange.as_str().into(),
            exchange_type: match stage.entrance {
                Entrance::DelayedExchange => "x-delayed-message",
                Entrance::OriginalKey => "direct",
                _ => "fanout",
            }
            .to_owned(),
            passive: false,
            durable: true,
            auto_delete: false,
            internal: false,
            arguments: Table::from_iter(is_delayed.then_some(("x-delayed-type", "fanout"))),
        };
        connection
            .channel()
            .await
            .declare_exchange(declaration)
            .await?;
    }

    let own =
        (stage.kind != StageKind::Exchange).then(|| (queue, pipeline.arguments(queue, stage)));
    let sibling =
        (stage.entrance.has_sibling()).then(|| (Queue::Sibling, stage.sibling_arguments()));
    for (queue, arguments) in own.into_iter().chain(sibling) {
        let declaration = DeclareQueue {
            queue: queue.name().into(),
            passive: false,
            durable: true,
            exclusive: false,
            auto_delete: false,
            arguments,
        };
        connection
            .channel()
            .await
            .declare_queue(declaration)
            .await?;
        if !exchange.is_empty() {
            let binding = BindQueue {
                queue: queue.name().into(),
                exchange: exchange.as_str().into(),
                binding_key: key.to_owned(),
                arguments: Table::default(),
            };
            connection.channel().await.bind_queue(binding).await?;
        }
    }
    Ok(())
}
