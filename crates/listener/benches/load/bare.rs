//! A consumer with bounded concurrency, written directly on lapin.

use std::sync::Arc;

use futures::StreamExt;
use lapin::Connection;
use sluicemq_listener::BoxError;
use tokio::sync::Semaphore;

/// The concurrency of both sides of each comparison.
pub(crate) const HANDLERS: usize = 100;
/// What the library derives from `HANDLERS`.
const PREFETCH: u16 = 120;

/// Runs `handler` in a task for each message, until the returned connection is closed.
pub(crate) async fn consume<F, R>(
    url: &str,
    queue: &str,
    handler: F,
) -> Result<Connection, BoxError>
where
    F: Fn() -> R + Send + 'static,
    R: Future<Output = ()> + Send + 'static,
{
    let connection = Connection::connect(url, Default::default()).await?;
    let channel = Arc::new(connection.create_channel().await?);
    channel.basic_qos(PREFETCH, Default::default()).await?;
    let consumer = channel.basic_consume(
        queue.into(),
        "".into(),
        Default::default(),
        Default::default(),
    );
    let mut consumer = consumer.await?;
    let permits = Arc::new(Semaphore::new(HANDLERS));
    tokio::spawn(async move {
        while let Some(Ok(delivery)) = consumer.next().await {
            let permit = permits.clone().acquire_owned().await;
            let (channel, handling) = (channel.clone(), handler());
            tokio::spawn(async move {
                handling.await;
                drop(permit);
                // This is faster than `Delivery::ack`, and it is what the library calls.
                let _ = channel
                    .basic_ack(delivery.delivery_tag, Default::default())
                    .await;
            });
        }
    });
    Ok(connection)
}
