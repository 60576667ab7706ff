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

use std::borrow::Cow;

use amqp::protocol::AMQPClass;
use amqp::protocol_types::ShortString;
use amqp::{Frame, Method, OtherMethod};
use broker_core::{ExchangeName, QueueName};

use crate::channel_table::OpenChannel;
use crate::close_reason::{Cause, Failure};
use crate::frame_handler::Serving;
use crate::outbox::FrameOutbox;
use crate::protocol_error::{MethodId, ProtocolFault};
use crate::reply;

/// The result of handling one method.
type Outcome = Result<(), Cause>;

/// The channel and outbox that a method handler works with.
struct Call<'a> {
    number: u16,
    open: &'a mut OpenChannel,
    outbox: &'a FrameOutbox,
}

impl Call<'_> {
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

impl Serving {
    /// Executes a method that is not on the fast path of `handle_frame`.
    pub(crate) async fn dispatch(
        &mut self,
        frame: Frame<'_>,
        method: Method<'_>,
    ) -> Result<(), Failure> {
        let number = frame.channel;
        let at = MethodId::of(frame.payload);
        // Submit the earlier publishes of all channels of this connection before this method
        // accesses a queue.
        self.end_turn();
        // Clients take any reply as proof that everything they sent before has been processed.
        self.session.settled().await;
        let outcome = match method {
            Method::Other(method) => self.other(frame, *method).await,
            // Methods that only servers send, and fast-path methods on a channel that is not open.
            _ => Err(self.misplaced(number).into()),
        };
        outcome.map_err(|cause| match &cause {
            // A channel limit is not attributed to a method.
            // rabbitmq: reports class 0, method 0
            Cause::Refused(_) if at == channel::OPEN => cause.at(MethodId::NONE),
            _ => cause.at(at),
        })
    }

    async fn other(&mut self, frame: Frame<'_>, method: OtherMethod) -> Outcome {
        let number = frame.channel;
        match method.call {
            AMQPClass::Connection(call) if number == 0 => self.connection(call).await,
            AMQPClass::Channel(call) if number != 0 => self.channel(number, call).await,
            _ => self.on_open_channel(frame, method).await,
        }
    }

    async fn on_open_channel(&mut self, frame: Frame<'_>, method: OtherMethod) -> Outcome {
        let number = frame.channel;
        let misplaced = self.misplaced(number);
        let Some(open) = self.channels.touch(number) else {
            return Err(misplaced.into());
        };
        let mut on = Call {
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
    fn misplaced(&mut self, number: u16) -> ProtocolFault {
        if number == 0 {
            return ProtocolFault::UnexpectedInRunning;
        }
        match self.channels.open(number) {
            Some(_) => ProtocolFault::UnimplementedMethod,
            None => ProtocolFault::ChannelNotOpen,
        }
    }
}

/// Handles the obsolete class `access`. Every request is granted, and tickets are never checked.
fn access(on: &Call<'_>, method: &amqp::protocol::access::AMQPMethod) -> Outcome {
    use amqp::protocol::access::AMQPMethod as Access;
    match method {
        Access::Request(_) => {
            on.reply(&reply::access_ok());
            Ok(())
        }
        Access::RequestOk(_) => Err(ProtocolFault::UnimplementedMethod.into()),
    }
}

/// Removes line breaks from a name.
// rabbitmq: CR and LF are removed from exchange and queue names
fn clean(name: &str) -> Cow<'_, str> {
    if !name.contains(['\r', '\n']) {
        return Cow::Borrowed(name);
    }
    Cow::Owned(name.replace(['\r', '\n'], ""))
}

fn exchange_name(name: &ShortString) -> ExchangeName {
    ExchangeName::new(clean(name.as_str()))
}

fn queue_name(name: &ShortString) -> QueueName {
    QueueName::new(clean(name.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_ends_are_taken_out_of_names() {
        assert_eq!(clean("cr\r\nlf"), "crlf");
        assert!(matches!(clean("plain"), Cow::Borrowed("plain")));
    }
}
