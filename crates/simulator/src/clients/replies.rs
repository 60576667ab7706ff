//! The requester's side of direct replies.

use amqp::{Properties, PropertiesBuilder};
use broker::Publish;
use broker_core::Refusal;

use super::connection::Connection;
use super::{Workload, topology};
use crate::history;
use crate::queues::Queue;

/// Tells the publishers of [`Queue::Replies`] the address of a connection that consumes it. The
/// broker shows that address only in a request, so the requester sends one to itself.
pub(super) async fn announce_address(
    connection: &mut Connection,
    workload: &Workload,
) -> Result<(), Refusal> {
    let name = format!("requests-{}", connection.id);
    let channel = connection.channel().await;
    channel
        .declare_queue(topology::declaration(&name, Queue::Exclusive))
        .await?;
    // Without a confirm, a request that is given up would become a dead letter that no check knows.
    channel.confirm_select()?;
    channel.publish(Publish {
        exchange: "",
        routing_key: name.as_bytes(),
        mandatory: false,
        immediate: false,
        properties: &PropertiesBuilder::new()
            .reply_to(Queue::Replies.name())
            .build(),
        body: &[],
    })?;
    loop {
        let request = connection
            .channel()
            .await
            .get(name.as_str().into(), true)
            .await?;
        let address = request.and_then(|request| {
            request.with_view(|view| {
                Some(
                    String::from_utf8_lossy(Properties::trusted(view.properties).reply_to()?)
                        .into_owned(),
                )
            })?
        });
        if let Some(address) = address {
            workload.state.with(|state| state.reply_address = address);
            return Ok(());
        }
        // An alarm holds the request back.
        connection
            .pause_long(workload.publish_interval(), workload)
            .await?;
    }
}

/// Declares the latest requester's address, as a responder does before an expensive reply.
pub(super) async fn find_requester(connection: &mut Connection, workload: &Workload) {
    let address = workload.state.with(|state| state.reply_address.clone());
    let declaration = topology::declaration(&address, Queue::Replies);
    let found = connection.channel().await.declare_queue(declaration).await;
    history::note(format!("the requester exists: {}", found.is_ok()));
}
