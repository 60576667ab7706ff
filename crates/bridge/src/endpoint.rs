//! One end of a link: a session in this broker, or a connection to another broker.
//!
//! Both put what they receive into an `Inbox`, from which the forwarder takes it in batches.

mod inbox;
mod intake;
mod local;
mod local_source;
mod nowait;
mod only_queue;
mod overflow;
mod part_confirms;
mod rabbitmq_release;
mod remote;
mod renewal;
mod request;
mod stream_progress;
mod tls_files;

use std::collections::VecDeque;
use std::sync::Arc;

use amqp::{Table, Value};
use broker::{BindQueue, Consume, DeclareExchange, DeclareQueue, QueueDeclared};
use broker_core::metadata::ParameterAuthor;
use broker_core::{ConsumerTag, ExchangeName, QueueName, VhostName};

use self::inbox::Inbox;
use self::intake::Intake;
use self::local::LocalEnd;
pub(crate) use self::nowait::BindingChange;
use self::remote::RemoteEnd;
use self::request::{Reply, Request};
pub(crate) use self::stream_progress::{STREAM_OFFSET, StreamTracker};
use crate::context::LinkContext;
use crate::error::LinkError;
use crate::message::{Delivery, Message, Outcome};
use crate::status::Backpressure;
use crate::uri::LinkUri;

/// Where and as whom to connect.
#[derive(Clone, Copy, Debug)]
pub struct EndpointOptions<'a> {
    /// The URIs. They are tried in turn, starting with a random one.
    pub uris: &'a [LinkUri],
    /// The vhost of a URI without a path.
    pub default_vhost: &'a str,
    /// The author of the link, whose permissions apply in this broker.
    pub author: &'a ParameterAuthor,
    /// The name of the connection.
    pub connection_name: &'a str,
    /// Whether the link consumes with acks from a queue that it has not declared for itself. In
    /// another broker, such a queue may have a delivery limit, and its links share connections.
    pub is_source_queue: bool,
}

/// An open end of a link. Dropping it closes it, after sending the acks that it has been given.
///
/// A refused declaration, binding or deletion leaves it usable. Its async methods are not cancel
/// safe: drop the endpoint after dropping one of their futures.
pub struct Endpoint {
    end: End,
    inbox: Arc<Inbox>,
    uri: LinkUri,
    vhost: VhostName,
    /// The properties that the broker has announced.
    server_properties: Table,
    consumers: Vec<ConsumerTag>,
    intake: Intake,
}

enum End {
    Local(Box<LocalEnd>),
    Remote(RemoteEnd),
}

impl Endpoint {
    /// Connects to the first URI that works.
    ///
    /// # Errors
    /// The failure of the last URI.
    pub async fn connect(
        context: &LinkContext,
        options: EndpointOptions<'_>,
    ) -> Result<Self, LinkError> {
        let uris = options.uris;
        let first = rand::random::<u32>() as usize % uris.len().max(1);
        let mut failure = LinkError::new("the link has no URI");
        for uri in uris[first..].iter().chain(&uris[..first]) {
            match Self::connect_to(context, uri, options).await {
                Ok(endpoint) => return Ok(endpoint),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    async fn connect_to(
        context: &LinkContext,
        uri: &LinkUri,
        options: EndpointOptions<'_>,
    ) -> Result<Self, LinkError> {
        let is_remote_queue = options.is_source_queue && !uri.is_local();
        let inbox = Arc::new(Inbox::new(is_remote_queue));
        let vhost = uri.vhost(options.default_vhost);
        let (end, server_properties) = match uri.remote(options.default_vhost) {
            Some((address, mut client)) => {
                client.connection_name = options.connection_name.to_owned();
                let (access, own) = (&context.node.options.remote_access, context.vhost());
                access
                    .restrict(
                        &context.broker().metadata(),
                        options.author,
                        &own,
                        &mut client,
                    )
                    .map_err(LinkError::new)?;
                let (end, properties) =
                    RemoteEnd::open(context, &address, &client, &inbox, is_remote_queue).await?;
                (End::Remote(end), properties)
            }
            None => {
                let (author, name) = (options.author, options.connection_name);
                let end = LocalEnd::open(context, &vhost, author, name, &inbox)?;
                let properties = [("cluster_name", context.cluster_name())];
                (End::Local(Box::new(end)), properties.into_iter().collect())
            }
        };
        Ok(Self {
            end,
            inbox,
            uri: uri.clone(),
            vhost,
            server_properties,
            consumers: Vec::new(),
            intake: Intake::new(is_remote_queue),
        })
    }

    /// Returns the URI that it is connected to.
    pub fn uri(&self) -> &LinkUri {
        &self.uri
    }

    /// Returns the vhost that it is connected to.
    pub fn vhost(&self) -> &VhostName {
        &self.vhost
    }

    /// Returns the cluster name of the broker, if it has announced one.
    pub fn cluster_name(&self) -> Option<&str> {
        self.server_properties.get("cluster_name")?.as_str()
    }

    /// Returns whether the broker has announced a capability. This broker has them all.
    pub fn has_capability(&self, name: &str) -> bool {
        let capabilities = self.server_properties.get("capabilities");
        let announced = capabilities.and_then(|all| all.as_table()?.get(name));
        self.uri.is_local() || announced == Some(&Value::Bool(true))
    }

    /// Makes this broker accept any `user_id`, as it does for the links of administrators. Another
    /// broker decides for itself.
    pub fn trust_user_ids(&mut self) {
        if let End::Local(end) = &mut self.end {
            end.trust_user_ids();
        }
    }

    async fn call(&mut self, request: Request) -> Result<Reply, LinkError> {
        match &mut self.end {
            End::Local(end) => end.call(request).await,
            End::Remote(end) => end.call(request).await,
        }
    }

    /// Declares a queue.
    pub async fn declare_queue(
        &mut self,
        declare: DeclareQueue,
    ) -> Result<QueueDeclared, LinkError> {
        match self.call(Request::DeclareQueue(declare)).await? {
            Reply::Queue(declared) => Ok(declared),
            _ => Err(LinkError::new("the broker did not answer queue.declare")),
        }
    }

    /// Declares a queue passively, and as `declare` says only if it does not exist.
    pub async fn ensure_queue(
        &mut self,
        declare: DeclareQueue,
    ) -> Result<QueueDeclared, LinkError> {
        let passive = DeclareQueue {
            passive: true,
            ..declare.clone()
        };
        self.intake.passive_declaration = Some(passive.clone());
        match self.declare_queue(passive).await {
            Err(error) if error.is_not_found() && !declare.passive => {
                self.declare_queue(declare).await
            }
            declared => declared,
        }
    }

    /// Deletes a queue with its messages.
    pub async fn delete_queue(&mut self, queue: QueueName) -> Result<(), LinkError> {
        self.call(Request::DeleteQueue(queue)).await.map(drop)
    }

    /// Declares an exchange.
    pub async fn declare_exchange(&mut self, declare: DeclareExchange) -> Result<(), LinkError> {
        self.call(Request::DeclareExchange(declare)).await.map(drop)
    }

    /// Deletes an exchange with its bindings.
    pub async fn delete_exchange(&mut self, exchange: ExchangeName) -> Result<(), LinkError> {
        self.call(Request::DeleteExchange(exchange)).await.map(drop)
    }

    /// Binds a queue.
    pub async fn bind_queue(&mut self, bind: BindQueue) -> Result<(), LinkError> {
        self.call(Request::BindQueue(bind)).await.map(drop)
    }

    /// Starts a consumer, whose messages a [`Forwarder`](crate::Forwarder) takes. A prefetch count of
    /// 0 means no limit. If the broker cancels the consumer, the forwarder fails.
    pub async fn consume(
        &mut self,
        consume: Consume,
        prefetch: u16,
    ) -> Result<ConsumerTag, LinkError> {
        let consume = self.without_timeout(consume);
        self.set_prefetch(prefetch).await?;
        let mut started = consume.clone();
        let Reply::Consumer(tag) = self.call(Request::Consume(consume)).await? else {
            return Err(LinkError::new("the broker did not answer basic.consume"));
        };
        self.consumers.push(tag.clone());
        started.consumer_tag = tag.clone();
        self.intake.consume = Some(started);
        Ok(tag)
    }

    /// Cancels all consumers. The messages that they have received are still forwarded.
    pub async fn cancel(&mut self) -> Result<(), LinkError> {
        while let Some(tag) = self.consumers.pop() {
            self.call(Request::Cancel(tag)).await?;
        }
        Ok(())
    }

    /// Returns whether it has a consumer.
    pub fn is_consuming(&self) -> bool {
        !self.consumers.is_empty()
    }

    pub(crate) async fn select_confirms(&mut self) -> Result<(), LinkError> {
        self.call(Request::SelectConfirms).await.map(drop)
    }

    /// Moves the deliveries that have arrived to `into`, which must be empty. Returns their size.
    pub(crate) fn take_deliveries(&mut self, into: &mut VecDeque<Delivery>) -> usize {
        let (bytes, was_full) = self.inbox.take_deliveries(into);
        match &self.end {
            End::Local(end) if was_full => end.resume_deliveries(),
            End::Remote(end) if was_full => end.resume_deliveries(),
            _ => {}
        }
        bytes
    }

    /// Moves the confirms and returns that have arrived to `into`, which must be empty.
    pub(crate) fn take_outcomes(&mut self, into: &mut Vec<Outcome>) {
        self.inbox.take_outcomes(into);
        if let End::Local(end) = &mut self.end {
            end.confirms.combine(into);
        }
    }

    /// Returns the number and the size of the deliveries that have not been taken.
    pub(crate) fn waiting(&self) -> (usize, usize) {
        self.inbox.waiting()
    }

    /// Records the size of the deliveries that the link has taken and still holds. Returns the bytes
    /// that the link must charge to the in-flight budget: none for a session, which does that itself.
    pub(crate) fn report_held(&self, taken_bytes: usize, is_memory_scarce: bool) -> usize {
        let (bytes, must_notify) = self.inbox.set_taken(taken_bytes, is_memory_scarce);
        let End::Local(end) = &self.end else {
            return bytes;
        };
        if must_notify {
            end.resume_deliveries();
        }
        0
    }

    /// Returns whether the broker has asked for a pause, or the failure that ended the connection.
    pub(crate) fn check(&mut self) -> Result<Backpressure, LinkError> {
        if let End::Local(end) = &self.end {
            end.take_signals();
        }
        self.inbox.check()
    }

    /// Returns whether a limit of this broker requires a pause that it does not signal.
    pub(crate) fn is_throttled(&self) -> bool {
        matches!(&self.end, End::Local(end) if end.is_throttled())
    }

    /// Publishes a message with the next [`Endpoint::flush`].
    pub(crate) fn publish(&mut self, message: &Message, mandatory: bool) -> Result<(), LinkError> {
        match &mut self.end {
            End::Local(end) => end.publish(message, mandatory),
            End::Remote(end) => {
                end.publish(message, mandatory);
                Ok(())
            }
        }
    }

    /// Acknowledges a delivery, or all up to it, with the next [`Endpoint::flush`].
    pub(crate) fn ack(&mut self, tag: u64, multiple: bool) -> Result<(), LinkError> {
        self.inbox
            .with_stream(|progress| progress.on_ack(tag, multiple));
        match &mut self.end {
            End::Local(end) => end.ack(tag, multiple),
            End::Remote(end) => {
                if multiple {
                    self.inbox
                        .with_overflow(|own| own.held_counts.settle_through(tag));
                }
                end.ack(tag, multiple);
                Ok(())
            }
        }
    }

    /// Sends the publishes and acks so far.
    pub(crate) fn flush(&mut self) {
        match &mut self.end {
            End::Local(end) => end.flush(),
            End::Remote(end) => end.flush(),
        }
    }

    /// Waits until something has arrived or, with `was_throttled`, until that has ended. It may also
    /// return early. Cancel safe.
    pub(crate) async fn changed(&mut self, was_throttled: bool) {
        match &mut self.end {
            End::Local(end) => end.changed(was_throttled).await,
            End::Remote(_) => self.inbox.changed().await,
        }
    }
}
