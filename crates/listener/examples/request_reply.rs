//! A service that answers requests, and a client that sends it three by direct reply-to.
//!
//! ```sh
//! cargo run -p sluicemq-listener --example request_reply -- amqp://guest:guest@localhost:5672/
//! ```

use futures::StreamExt;
use sluicemq_listener::lapin::options::{BasicConsumeOptions, QueueDeclareOptions};
use sluicemq_listener::lapin::{BasicProperties, Channel, Connection};
use sluicemq_listener::{
    BoxError, Context, HandlerResult, ListenerOptions, Listeners, Message, Outcome,
};

const QUEUE: &str = "example.requests";
const DIRECT_REPLY_TO: &str = "amq.rabbitmq.reply-to";

async fn to_upper_case(request: Message, context: Context) -> HandlerResult {
    let Ok(text) = request.text() else {
        return Ok(Outcome::dead("the body is not UTF-8"));
    };
    context.reply(text.to_uppercase()).await?;
    Ok(Outcome::Ack)
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let url = std::env::args()
        .nth(1)
        .ok_or("usage: request_reply amqp://USER:PASSWORD@HOST")?;
    for line in run(&url).await? {
        println!("{line}");
    }
    Ok(())
}

/// Runs the service and the client, and returns the lines to print.
pub(crate) async fn run(url: &str) -> Result<Vec<String>, BoxError> {
    let listeners = Listeners::builder(url).app("example").build().await?;

    // The library declares nothing, so the client creates the queue. lapin takes a trailing slash
    // for an empty virtual host.
    let client = Connection::connect(url.trim_end_matches('/'), Default::default()).await?;
    let channel = client.create_channel().await?;
    channel
        .queue_declare(
            QUEUE.into(),
            QueueDeclareOptions::durable(),
            Default::default(),
        )
        .await?;

    let service = listeners
        .listen(QUEUE, ListenerOptions::concurrency(4), to_upper_case)
        .await?;
    let mut lines = call(&channel, &["one", "two", "three"]).await?;

    listeners.shutdown().await;
    lines.push(format!(
        "handled {} requests",
        service.snapshot().handled.ack
    ));
    channel
        .queue_delete(QUEUE.into(), Default::default())
        .await?;
    client.close(200, "OK".into()).await?;
    Ok(lines)
}

/// Sends each request with plain lapin and waits for its reply.
async fn call(channel: &Channel, requests: &[&str]) -> Result<Vec<String>, BoxError> {
    let no_ack = BasicConsumeOptions {
        no_ack: true,
        ..Default::default()
    };
    let replies = channel.basic_consume(
        DIRECT_REPLY_TO.into(),
        "".into(),
        no_ack,
        Default::default(),
    );
    let mut replies = replies.await?;
    let mut lines = Vec::new();
    for request in requests {
        let properties = BasicProperties::default().with_reply_to(DIRECT_REPLY_TO.into());
        let body = request.as_bytes();
        channel
            .basic_publish(
                "".into(),
                QUEUE.into(),
                Default::default(),
                body,
                properties,
            )
            .await?;
        let reply = replies
            .next()
            .await
            .ok_or("the reply consumer was cancelled")??;
        lines.push(format!(
            "{request} -> {}",
            String::from_utf8_lossy(&reply.data)
        ));
    }
    Ok(lines)
}
