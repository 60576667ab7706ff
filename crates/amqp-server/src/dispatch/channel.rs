//! Handles class `channel`: open, close, and flow control in both directions.

use amqp::protocol::channel::AMQPMethod as Channel;
use broker_core::Refusal;

use super::Outcome;
use crate::channel_table::Slot;
use crate::frame_handler::Serving;
use crate::protocol_error::{MethodId, ProtocolFault};
use crate::reply;

/// The id of `channel.open`.
pub(super) const OPEN: MethodId = MethodId {
    class: 20,
    method: 10,
};

impl Serving {
    pub(super) async fn channel(&mut self, number: u16, method: Channel) -> Outcome {
        match method {
            Channel::Open(_) => self.open_channel(number),
            Channel::Close(_) => self.end_channel(number).await,
            Channel::CloseOk(_) => self.channel_close_ok(number),
            Channel::Flow(flow) => self.flow(number, flow.active),
            Channel::FlowOk(flow_ok) => self.flow_ok(number, flow_ok.active),
            Channel::OpenOk(_) => match self.channels.open(number) {
                Some(_) => Err(ProtocolFault::UnimplementedMethod.into()),
                None => Err(ProtocolFault::ChannelNotOpen.into()),
            },
        }
    }

    fn open_channel(&mut self, number: u16) -> Outcome {
        match self.channels.slot(number) {
            // A closing channel's number stays in use until `close-ok` arrives.
            Some(Slot::Open(_) | Slot::Closing) => {
                return Err(ProtocolFault::ChannelOpenTwice.into());
            }
            Some(Slot::Crossed | Slot::Ended) | None => {}
        }
        if self.channels.is_full() {
            let max = self.channels.channel_max();
            return Err(Refusal::ChannelMaxReached { max }.into());
        }
        let channel = self.session.open_channel(number)?;
        self.channels.insert(number, channel);
        self.outbox.reply(number, &reply::channel_open_ok());
        Ok(())
    }

    /// Handles `channel.close` from the client.
    async fn end_channel(&mut self, number: u16) -> Outcome {
        match self.channels.slot(number) {
            None => return Err(ProtocolFault::ChannelNotOpen.into()),
            Some(Slot::Closing) => self.channels.cross(number),
            Some(Slot::Crossed | Slot::Ended) => {}
            Some(Slot::Open(_)) => {
                if let Some(open) = self.channels.end(number) {
                    open.channel.close().await;
                }
            }
        }
        self.outbox.reply(number, &reply::channel_close_ok());
        Ok(())
    }

    fn channel_close_ok(&mut self, number: u16) -> Outcome {
        match self.channels.slot(number) {
            None => Err(ProtocolFault::ChannelNotOpen.into()),
            Some(Slot::Closing | Slot::Crossed | Slot::Ended) => {
                self.channels.remove(number);
                Ok(())
            }
            Some(Slot::Open(open)) => match std::mem::take(&mut open.late_close_ok) {
                true => Ok(()),
                false => Err(ProtocolFault::UnimplementedMethod.into()),
            },
        }
    }

    /// Handles `channel.flow`, with which the client pauses or resumes its deliveries.
    fn flow(&mut self, number: u16, active: bool) -> Outcome {
        let Some(open) = self.channels.open(number) else {
            return Err(ProtocolFault::ChannelNotOpen.into());
        };
        if self.traits.echoes_flow && open.flows_asked.echo(active) {
            return Ok(());
        }
        if !active && !self.obeys_client_flow {
            return Err(ProtocolFault::FlowNotImplemented.into());
        }
        // The order ensures that the client sees no delivery between `flow-ok(false)` and
        // `flow-ok(true)`.
        if active {
            self.outbox.reply(number, &reply::flow_ok(active));
            open.channel.flow(active);
        } else {
            open.channel.flow(active);
            self.outbox.reply(number, &reply::flow_ok(active));
        }
        Ok(())
    }

    /// Handles the reply to the server's `channel.flow`. The server never waits for it, because
    /// some clients do not send it and some send the opposite flag. An unsolicited `flow-ok` is a
    /// protocol error.
    fn flow_ok(&mut self, number: u16, active: bool) -> Outcome {
        let Some(open) = self.channels.open(number) else {
            return Err(ProtocolFault::ChannelNotOpen.into());
        };
        match open.flows_asked.answer(active) {
            true => Ok(()),
            false => Err(ProtocolFault::UnimplementedMethod.into()),
        }
    }
}
