//! lapin, the Rust client, as an application uses it.

use std::future::Future;
use std::time::Duration;

use futures::StreamExt;
use integration_tests::TestContext;
use integration_tests::connection::TIMEOUT;
use lapin::options::{
    BasicAckOptions, BasicCancelOptions, BasicGetOptions, BasicNackOptions, BasicPublishOptions,
    BasicQosOptions, BasicRecoverOptions, BasicRejectOptions, ExchangeBindOptions,
    ExchangeDeleteOptions, QueueDeclareOptions, QueueDeleteOptions, QueuePurgeOptions,
};
use lapin::types::{FieldTable, ShortString};
use lapin::{BasicProperties, Channel, Confirmation, Connection, ExchangeKind};

use crate::lapin_calls::{
    self, bind, connect, consume_with_prefetch, declare_exchange, declare_queue, open, publish,
    table,
};

/// The queue types under test.
const QUEUE_TYPES: [&str; 2] = ["classic", "quorum"];

/// A connection and a channel in confirm mode.
struct Client {
    ctx: TestContext,
    connection: Connection,
    channel: Channel,
}

/// Runs a test on its own runtime, with a timeout.
#[track_caller]
fn with_client<F: Future<Output = lapin::Result<()>>>(test: impl FnOnce(Client) -> F) {
    let runtime = tokio::runtime::Runtime::new().expect("A runtime needs threads only.");
    runtime.block_on(async {
        let ctx = TestContext::shared();
        let whole = async {
            let (connection, channel) = open(ctx.address()).await?;
            test(Client {
                ctx,
                connection,
                channel,
            })
            .await
        };
        let outcome = tokio::time::timeout(TIMEOUT, whole).await;
        outcome
            .expect("The test must end in time.")
            .expect("Every AMQP call must succeed.");
    });
}

fn arguments(kind: &str) -> FieldTable {
    table(&[("x-queue-type", lapin_calls::text(kind))])
}

impl Client {
    async fn queue(&self, kind: &str) -> lapin::Result<ShortString> {
        let name = ShortString::from(self.ctx.name("lapin"));
        declare_queue(&self.channel, name.as_str(), arguments(kind)).await?;
        Ok(name)
    }

    async fn publish(&self, exchange: &str, key: &str, body: &[u8]) -> lapin::Result<Confirmation> {
        let options = BasicPublishOptions {
            mandatory: true,
            ..BasicPublishOptions::default()
        };
        let properties = BasicProperties::default().with_delivery_mode(2);
        self.channel
            .basic_publish(exchange.into(), key.into(), options, body, properties)
            .await?
            .await
    }

    async fn fill(&self, queue: &ShortString, bodies: &[&str]) -> lapin::Result<()> {
        for body in bodies {
            let confirmed = self.publish("", queue.as_str(), body.as_bytes()).await?;
            assert!(
                matches!(confirmed, Confirmation::Ack(None)),
                "{body}: {confirmed:?}"
            );
        }
        Ok(())
    }

    async fn take(&self, queue: &ShortString) -> lapin::Result<Option<String>> {
        let options = BasicGetOptions { no_ack: true };
        let got = self.channel.basic_get(queue.clone(), options).await?;
        Ok(got.map(|message| text(&message.delivery.data)))
    }

    async fn delete(&self, queue: &ShortString) -> lapin::Result<u32> {
        self.channel
            .queue_delete(queue.clone(), QueueDeleteOptions::default())
            .await
    }

    async fn exchange(&self, kind: ExchangeKind) -> lapin::Result<ShortString> {
        let name = ShortString::from(self.ctx.name("lapin"));
        declare_exchange(&self.channel, name.as_str(), kind, table(&[])).await?;
        Ok(name)
    }

    async fn bind(
        &self,
        queue: &ShortString,
        exchange: &ShortString,
        key: &str,
    ) -> lapin::Result<()> {
        bind(&self.channel, queue.as_str(), exchange.as_str(), key).await
    }
}

fn text(body: &[u8]) -> String {
    String::from_utf8_lossy(body).into_owned()
}

#[test]
fn a_connection_opens_and_closes() {
    with_client(|client| async move {
        assert!(client.connection.status().connected());
        client.channel.close(200, "done".into()).await?;
        client.connection.close(200, "done".into()).await
    });
}

#[test]
fn a_wrong_password_is_refused() {
    with_client(|client| async move {
        let refused = connect(client.ctx.address(), "wrong").await;
        assert!(refused.is_err(), "expected a refusal");
        Ok(())
    });
}

#[test]
fn queues_are_declared_counted_purged_and_deleted() {
    with_client(|client| async move {
        for kind in QUEUE_TYPES {
            let queue = client.queue(kind).await?;
            client.fill(&queue, &["a", "b"]).await?;
            let options = QueueDeclareOptions {
                passive: true,
                ..QueueDeclareOptions::default()
            };
            let seen = client
                .channel
                .queue_declare(queue.clone(), options, arguments(kind))
                .await?;
            assert_eq!(
                (seen.message_count(), seen.consumer_count()),
                (2, 0),
                "{kind}"
            );
            let purge = QueuePurgeOptions::default();
            assert_eq!(
                client.channel.queue_purge(queue.clone(), purge).await?,
                2,
                "{kind}"
            );
            client.fill(&queue, &["c"]).await?;
            assert_eq!(client.delete(&queue).await?, 1, "{kind}");
        }
        Ok(())
    });
}

#[test]
fn the_three_exchange_types_route() {
    with_client(|client| async move {
        for (kind, key, wanted) in [
            (ExchangeKind::Direct, "a.b", ["a.b"].as_slice()),
            (ExchangeKind::Topic, "a.*", &["a.b", "a.c"]),
            (ExchangeKind::Fanout, "", &["a.b", "a.c", "b"]),
        ] {
            let exchange = client.exchange(kind).await?;
            let queue = client.queue("classic").await?;
            client.bind(&queue, &exchange, key).await?;
            for key in ["a.b", "a.c", "b"] {
                client
                    .publish(exchange.as_str(), key, key.as_bytes())
                    .await?;
            }
            let mut taken = Vec::new();
            while let Some(body) = client.take(&queue).await? {
                taken.push(body);
            }
            assert_eq!(taken, wanted);
            client.delete(&queue).await?;
            client
                .channel
                .exchange_delete(exchange, ExchangeDeleteOptions::default())
                .await?;
        }
        Ok(())
    });
}

#[test]
fn exchanges_are_bound_to_exchanges() {
    with_client(|client| async move {
        let (source, destination) = (
            client.exchange(ExchangeKind::Fanout).await?,
            client.exchange(ExchangeKind::Fanout).await?,
        );
        let queue = client.queue("classic").await?;
        client.bind(&queue, &destination, "").await?;
        let options = ExchangeBindOptions::default();
        let table = FieldTable::default();
        let (to, from) = (destination.clone(), source.clone());
        client
            .channel
            .exchange_bind(to, from, "".into(), options, table)
            .await?;
        client.publish(source.as_str(), "k", b"far").await?;
        assert_eq!(client.take(&queue).await?.as_deref(), Some("far"));
        client.delete(&queue).await?;
        for exchange in [source, destination] {
            client
                .channel
                .exchange_delete(exchange, ExchangeDeleteOptions::default())
                .await?;
        }
        Ok(())
    });
}

#[test]
fn a_mandatory_message_without_a_route_is_returned_with_its_confirm() {
    with_client(|client| async move {
        let confirmed = client
            .publish("", &client.ctx.name("nowhere"), b"lost")
            .await?;
        let Confirmation::Ack(Some(returned)) = confirmed else {
            panic!("expected an ack with the message; got {confirmed:?}");
        };
        assert_eq!(
            (returned.reply_code, text(&returned.delivery.data)),
            (312, "lost".to_owned())
        );
        Ok(())
    });
}

#[test]
fn a_thousand_publishes_in_flight_are_confirmed() {
    with_client(|client| async move {
        for kind in QUEUE_TYPES {
            let queue = client.queue(kind).await?;
            let mut confirms = Vec::new();
            for n in 0..1000u32 {
                let properties = BasicProperties::default().with_delivery_mode(2);
                let body = n.to_string();
                confirms
                    .push(publish(&client.channel, "", queue.as_str(), &body, properties).await?);
            }
            for confirm in confirms {
                let confirmed = confirm.await?;
                assert!(
                    matches!(confirmed, Confirmation::Ack(None)),
                    "{kind}: {confirmed:?}"
                );
            }
            assert_eq!(client.delete(&queue).await?, 1000, "{kind}");
        }
        Ok(())
    });
}

#[test]
fn consumers_nack_reject_recover_and_ack() {
    with_client(|client| async move {
        for kind in QUEUE_TYPES {
            let queue = client.queue(kind).await?;
            client.fill(&queue, &["a"]).await?;
            let mut consumer = consume_with_prefetch(&client.channel, queue.as_str(), 1).await?;
            let mut flags = Vec::new();
            for step in 0..4 {
                let delivery = consumer
                    .next()
                    .await
                    .expect("The consumer must stay active.")?;
                flags.push(delivery.redelivered);
                match step {
                    0 => {
                        let requeue = BasicNackOptions {
                            requeue: true,
                            multiple: false,
                        };
                        delivery.nack(requeue).await?;
                    }
                    1 => {
                        delivery
                            .reject(BasicRejectOptions { requeue: true })
                            .await?;
                    }
                    2 => {
                        client
                            .channel
                            .basic_recover(BasicRecoverOptions { requeue: true })
                            .await?
                    }
                    _ => {
                        delivery.ack(BasicAckOptions::default()).await?;
                    }
                }
            }
            assert_eq!(flags, [false, true, true, true], "{kind}");
            let tag = consumer.tag();
            client
                .channel
                .basic_cancel(tag, BasicCancelOptions::default())
                .await?;
            assert_eq!(client.delete(&queue).await?, 0, "{kind}");
        }
        Ok(())
    });
}

#[test]
fn prefetch_holds_deliveries_back() {
    with_client(|client| async move {
        for kind in QUEUE_TYPES {
            let queue = client.queue(kind).await?;
            client.fill(&queue, &["a", "b", "c"]).await?;
            let mut consumer = consume_with_prefetch(&client.channel, queue.as_str(), 2).await?;
            let first = consumer
                .next()
                .await
                .expect("The consumer must stay active.")?;
            consumer
                .next()
                .await
                .expect("The consumer must stay active.")?;
            let quiet = tokio::time::timeout(Duration::from_millis(300), consumer.next()).await;
            assert!(
                quiet.is_err(),
                "{kind}: expected no third delivery; got {quiet:?}"
            );
            first.ack(BasicAckOptions::default()).await?;
            let third = consumer
                .next()
                .await
                .expect("The consumer must stay active.")?;
            assert_eq!(text(&third.data), "c", "{kind}");
            client.delete(&queue).await?;
        }
        Ok(())
    });
}

#[test]
fn a_missing_queue_is_an_error_of_the_channel_only() {
    with_client(|client| async move {
        let missing = ShortString::from(client.ctx.name("missing"));
        let got = client
            .channel
            .basic_get(missing, BasicGetOptions::default())
            .await;
        assert!(got.is_err(), "expected an error; got {got:?}");
        let other = client.connection.create_channel().await?;
        other.basic_qos(1, BasicQosOptions::default()).await
    });
}
