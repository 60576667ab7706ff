//! Dispatches the methods that may have to wait. There is one submodule per class, which translates
//! the method's arguments into a broker call and the result into a reply.
//!
//! Every method of every class is either handled or refused here. The reader task awaits each call,
//! so the replies on a channel stay in order.

mod basic;
mod channel;
mod connection;
mod exchange;
mod queue;
mod transaction;

use amqp::protocol::AMQPClass;
use amqp::protocol_types::ShortString;
use amqp::{Frame, Method, OtherMethod};
use broker_core::{ExchangeName, QueueName};

use crate::channel_table::OpenChannel;
use crate::close_reason::{FailureCause, FrameFailure};
use crate::frame_handler::FrameHandler;
use crate::outbox::FrameOutbox;
use crate::protocol_error::{MethodId, ProtocolError};
use crate::reply;

/// The result of handling one method.
type MethodResult = Result<(), FailureCause>;

/// The channel and outbox that a method handler works with.
struct MethodContext<'a> {
    number: u16,
    open: &'a mut OpenChannel,
    outbox: &'a FrameOutbox,
}

impl MethodContext<'_> {
    fn reply(&self, method: &AMQPClass) {
        self.outbox.reply(self.number, method);
    }

    /// Sends the reply unless the client set `no-wait`.
    fn reply_unless(&self, nowait: bool, method: impl FnOnce() -> AMQPClass) {
        if !nowait {
            self.reply(&method());
        }
    }
}

impl FrameHandler {
    /// Executes a method that is not on the fast path of `handle_frame`.
    pub(crate) async fn dispatch(
        &mut self,
        frame: Frame<'_>,
        method: Method<'_>,
    ) -> Result<(), FrameFailure> {
        let number = frame.channel;
        let at = MethodId::of(frame.payload);
        // Submit the earlier publishes of all channels of this connection before this method
        // accesses a queue.
        self.end_turn();
        // Clients take a reply as proof that everything they sent before has been processed.
        let waits = !may_be_redeclaration(&method);
        if waits {
            self.session.wait_for_publishes().await;
        }
        let outcome = match method {
            Method::Other(method) => self.dispatch_by_class(frame, *method).await,
            // Methods that only servers send, and fast-path methods on a channel that is not open.
            _ => Err(self.unexpected_method_error(number).into()),
        };
        if !waits && outcome.is_err() {
            // The refusal closes the channel, whose confirms must be sent before.
            self.session.wait_for_publishes().await;
        }
        outcome.map_err(|cause| match &cause {
            // A channel limit is not attributed to a method.
            // rabbitmq: reports class 0, method 0
            FailureCause::Refused(_) if at == channel::OPEN => cause.in_method(MethodId::NONE),
            _ => cause.in_method(at),
        })
    }

    async fn dispatch_by_class(&mut self, frame: Frame<'_>, method: OtherMethod) -> MethodResult {
        let number = frame.channel;
        match method.call {
            AMQPClass::Connection(call) if number == 0 => self.handle_connection_method(call).await,
            AMQPClass::Channel(call) if number != 0 => {
                self.handle_channel_method(number, call).await
            }
            _ => self.on_open_channel(frame, method).await,
        }
    }

    async fn on_open_channel(&mut self, frame: Frame<'_>, method: OtherMethod) -> MethodResult {
        let number = frame.channel;
        let misplaced = self.unexpected_method_error(number);
        let Some(open) = self.channels.touch(number) else {
            return Err(misplaced.into());
        };
        let mut on = MethodContext {
            number,
            open,
            outbox: &self.outbox,
        };
        let OtherMethod { call, table } = method;
        match call {
            AMQPClass::Access(call) => access(&on, &call),
            AMQPClass::Basic(call) => basic::basic(&mut on, call, table, frame.payload).await,
            AMQPClass::Confirm(call) => transaction::confirm(&mut on, &call),
            AMQPClass::Exchange(call) => exchange::exchange(&mut on, call, table).await,
            AMQPClass::Queue(call) => queue::queue(&mut on, call, table).await,
            AMQPClass::Tx(call) => transaction::tx(&mut on, &call).await,
            AMQPClass::Channel(_) | AMQPClass::Connection(_) => Err(misplaced.into()),
        }
    }

    /// Returns the error for a method that is not allowed on this channel in its current state.
    fn unexpected_method_error(&mut self, number: u16) -> ProtocolError {
        if number == 0 {
            return ProtocolError::UnexpectedInRunning;
        }
        match self.channels.get_open(number) {
            Some(_) => ProtocolError::UnimplementedMethod,
            None => ProtocolError::ChannelNotOpen,
        }
    }
}

/// Returns whether this is a declaration or a binding. The broker decides whether those wait for
/// earlier publishes, because only it knows whether they change anything.
fn may_be_redeclaration(method: &Method<'_>) -> bool {
    use amqp::protocol::exchange::AMQPMethod as Exchange;
    use amqp::protocol::queue::AMQPMethod as Queue;
    let Method::Other(method) = method else {
        return false;
    };
    matches!(
        method.call,
        AMQPClass::Exchange(Exchange::Declare(_) | Exchange::Bind(_))
            | AMQPClass::Queue(Queue::Declare(_) | Queue::Bind(_))
    )
}

/// Handles the obsolete class `access`. Every request is granted, and tickets are never checked.
fn access(on: &MethodContext<'_>, method: &amqp::protocol::access::AMQPMethod) -> MethodResult {
    use amqp::protocol::access::AMQPMethod as Access;
    match method {
        Access::Request(_) => {
            on.reply(&reply::access_ok());
            Ok(())
        }
        Access::RequestOk(_) => Err(ProtocolError::UnimplementedMethod.into()),
    }
}

fn exchange_name(name: &ShortString) -> ExchangeName {
    ExchangeName::sanitized(name.as_str())
}

fn queue_name(name: &ShortString) -> QueueName {
    QueueName::sanitized(name.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_breaks_are_stripped_from_names() {
        assert_eq!(exchange_name(&"cr\r\nlf".into()).as_str(), "crlf");
        assert_eq!(queue_name(&"cr\r\nlf".into()).as_str(), "crlf");
        assert_eq!(queue_name(&"plain".into()).as_str(), "plain");
    }
}
