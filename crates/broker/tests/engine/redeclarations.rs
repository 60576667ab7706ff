//! A declaration or a binding that changes nothing is not logged.

use amqp::Table;
use broker::{DeclareExchange, DeclareQueue};
use broker_core::Refusal;
use futures::FutureExt;

use crate::client::{Client, logged_changes, quorum, start_with_client, stop};

fn exchange(name: &str, auto_delete: bool) -> DeclareExchange {
    DeclareExchange {
        exchange: name.into(),
        exchange_type: "direct".into(),
        passive: false,
        durable: true,
        auto_delete,
        internal: false,
        arguments: Table::new(),
    }
}

fn queue(name: &str, exclusive: bool) -> DeclareQueue {
    DeclareQueue {
        queue: name.into(),
        passive: false,
        durable: !exclusive,
        exclusive,
        auto_delete: false,
        arguments: Table::new(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn declaring_before_each_publish_logs_only_the_first_time() {
    let (_dir, broker, mut client) = start_with_client().await;
    client.channel.confirm_select().unwrap();
    let before = logged_changes(&broker);
    for published in 0..20 {
        let declared = client.channel.declare_queue(queue("q", false)).await;
        assert_eq!(declared.unwrap().message_count, published);
        let channel = &mut client.channel;
        channel
            .declare_exchange(exchange("x", false))
            .await
            .unwrap();
        client.bind("q", "x", "k").await;
        client.publish("x", "k", "body");
        client.channel.end_turn();
        client.confirmed(u64::from(published) + 1).await;
    }
    assert_eq!(logged_changes(&broker) - before, 3);
    stop(broker, client).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_declaration_that_counts_earlier_publishes_waits_for_them() {
    let (_dir, broker, mut client) = start_with_client().await;
    client.declare("q", true, &quorum()).await;
    client.declare("classic", true, &[]).await;
    let channel = &mut client.channel;
    channel
        .declare_exchange(exchange("x", false))
        .await
        .unwrap();
    client.bind("q", "x", "k").await;
    for round in 1..=20 {
        client.publish("x", "k", "body");
        let declared = client.channel.declare_exchange(exchange("x", false));
        assert!(matches!(declared.now_or_never(), Some(Ok(()))));
        client.publish("x", "k", "body");
        assert!(client.bind("q", "x", "k").now_or_never().is_some());
        client.publish("x", "k", "body");
        let declared = client.declare("q", true, &quorum()).now_or_never();
        assert!(declared.is_some());

        let passive = DeclareQueue {
            passive: true,
            ..queue("q", false)
        };
        let declared = client.channel.declare_queue(passive).await;
        assert_eq!(declared.unwrap().message_count, 3 * round);
        client.publish("", "classic", "body");
        let declared = client.channel.declare_queue(queue("classic", false)).await;
        assert_eq!(declared.unwrap().message_count, round);
    }
    stop(broker, client).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redeclaration_is_still_checked() {
    let (_dir, broker, mut owner) = start_with_client().await;
    let mut other = Client::connect(&broker);
    for _ in 0..2 {
        owner.channel.declare_queue(queue("q", true)).await.unwrap();
        let channel = &mut owner.channel;
        channel.declare_exchange(exchange("x", true)).await.unwrap();
    }
    let locked = other.channel.declare_queue(queue("q", true)).await;
    assert!(matches!(locked, Err(Refusal::ResourceLocked { .. })));
    let differing = other.channel.declare_exchange(exchange("x", false)).await;
    assert!(matches!(
        differing,
        Err(Refusal::InequivalentArgument { .. })
    ));
    other.session.close().await;
    stop(broker, owner).await;
}
