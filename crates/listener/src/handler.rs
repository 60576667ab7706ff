//! Handlers, and how they become members of a pool.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;

use crate::context::Context;
use crate::error::BoxError;
use crate::message::{HandlerResult, Message};
use crate::pool::{CloseReason, Factory, Member};

/// A handler with state of its own, for [`Listeners::listen_with`](crate::Listeners::listen_with).
///
/// Each instance handles one message at a time. An instance that panics or exceeds its deadline is
/// removed, and one that returns an error is kept.
///
/// ```no_run
/// use sluicemq_listener::{Context, Handler, HandlerResult, ListenerOptions, Message, Outcome};
/// use tokio::{io::AsyncWriteExt, net::TcpStream};
///
/// struct Printer(TcpStream);
///
/// impl Handler for Printer {
///     async fn on_message(&mut self, message: Message, _: Context) -> HandlerResult {
///         self.0.write_all(&message.body).await?;
///         Ok(Outcome::Ack)
///     }
/// }
///
/// # async fn example(listeners: sluicemq_listener::Listeners) -> Result<(), sluicemq_listener::Error> {
/// let factory = || async { Ok(Printer(TcpStream::connect("localhost:9100").await?)) };
/// listeners.listen_with("labels", ListenerOptions::concurrency(4), factory).await?;
/// # Ok(()) }
/// ```
pub trait Handler: Send + Sized + 'static {
    /// Handles one message.
    fn on_message(
        &mut self,
        message: Message,
        context: Context,
    ) -> impl Future<Output = HandlerResult> + Send;

    /// Releases what the instance holds, when it leaves the pool for any reason.
    fn on_remove(self) -> impl Future<Output = ()> + Send {
        async {}
    }
}

/// A handler function, shared by all members of the pool.
pub(crate) struct Function<F>(pub(crate) Arc<F>);

impl<F, R> Handler for Function<F>
where
    F: Fn(Message, Context) -> R + Send + Sync + 'static,
    R: Future<Output = HandlerResult> + Send,
{
    async fn on_message(&mut self, message: Message, context: Context) -> HandlerResult {
        (self.0)(message, context).await
    }
}

/// [`Handler`] in a form that allows trait objects.
trait DynHandler: Send {
    fn call(&mut self, message: Message, context: Context) -> BoxFuture<'_, HandlerResult>;

    fn remove(self: Box<Self>) -> BoxFuture<'static, ()>;
}

impl<H: Handler> DynHandler for H {
    fn call(&mut self, message: Message, context: Context) -> BoxFuture<'_, HandlerResult> {
        self.on_message(message, context).boxed()
    }

    fn remove(self: Box<Self>) -> BoxFuture<'static, ()> {
        (*self).on_remove().boxed()
    }
}

/// A handler in a pool.
pub(crate) struct Instance {
    handler: Box<dyn DynHandler>,
    /// Stays set if a call panics or is cancelled, which leaves the handler in an unknown state.
    is_in_call: bool,
}

impl Instance {
    pub(crate) async fn call(&mut self, message: Message, context: Context) -> HandlerResult {
        self.is_in_call = true;
        let result = self.handler.call(message, context).await;
        self.is_in_call = false;
        result
    }
}

impl Member for Instance {
    fn defect(&self) -> Option<CloseReason> {
        self.is_in_call.then_some(CloseReason::Error)
    }

    fn close(self) -> BoxFuture<'static, ()> {
        self.handler.remove()
    }
}

/// Turns an application's factory into that of a pool.
pub(crate) fn pool_factory<F, R, H>(factory: F, timeout: Duration) -> Factory<Instance>
where
    F: Fn() -> R + Send + Sync + 'static,
    R: Future<Output = Result<H, BoxError>> + Send,
    H: Handler,
{
    let factory = Arc::new(factory);
    Box::new(move || {
        let factory = factory.clone();
        let create = async move {
            match tokio::time::timeout(timeout, factory()).await {
                Ok(Ok(handler)) => Ok(Instance {
                    handler: Box::new(handler),
                    is_in_call: false,
                }),
                Ok(Err(error)) => Err(format!("the handler factory failed: {error}")),
                Err(_) => Err(format!(
                    "the handler factory exceeded create_timeout ({timeout:?})"
                )),
            }
        };
        create.boxed()
    })
}
