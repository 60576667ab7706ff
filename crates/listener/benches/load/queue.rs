//! A temporary queue and a connection that fills it.

use lapin::options::QueueDeclareOptions;
use lapin::{Channel, Connection};
use sluicemq_listener::BoxError;

const BODY: [u8; 64] = [b'x'; 64];
/// The number of publishes that are started together.
const BATCH: usize = 1000;

pub(crate) struct Queue {
    pub(crate) name: String,
    connection: Connection,
    channel: Channel,
}

impl Queue {
    pub(crate) async fn declare(url: &str) -> Result<Self, BoxError> {
        let name = format!("listener-bench.{}", std::process::id());
        let connection = Connection::connect(url, Default::default()).await?;
        let channel = connection.create_channel().await?;
        let durable = QueueDeclareOptions::durable();
        channel
            .queue_declare(name.as_str().into(), durable, Default::default())
            .await?;
        Ok(Self {
            name,
            connection,
            channel,
        })
    }

    /// Publishes transient messages without waiting for the broker.
    pub(crate) async fn publish(&self, count: usize) -> Result<(), BoxError> {
        let publish = |_| {
            let key = self.name.as_str().into();
            self.channel.basic_publish(
                "".into(),
                key,
                Default::default(),
                &BODY,
                Default::default(),
            )
        };
        futures::future::try_join_all((0..count).map(publish)).await?;
        Ok(())
    }

    /// Publishes messages and waits until the queue holds all of them.
    pub(crate) async fn fill(&self, count: usize) -> Result<(), BoxError> {
        for start in (0..count).step_by(BATCH) {
            self.publish(BATCH.min(count - start)).await?;
        }
        let passive = QueueDeclareOptions {
            passive: true,
            ..Default::default()
        };
        loop {
            let queue =
                self.channel
                    .queue_declare(self.name.as_str().into(), passive, Default::default());
            if queue.await?.message_count() as usize >= count {
                return Ok(());
            }
        }
    }

    pub(crate) async fn delete(self) -> Result<(), BoxError> {
        self.channel
            .queue_delete(self.name.as_str().into(), Default::default())
            .await?;
        Ok(self.connection.close(200, "OK".into()).await?)
    }
}
