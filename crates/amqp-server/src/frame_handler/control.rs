//! Closes channels and connections after an error, and acts on signals from the broker.

use broker::Signal;
use broker_core::Refusal;
use broker_core::refusal::Scope;

use super::Serving;
use crate::close_reason::{Cause, End, Failure};
use crate::protocol_error::MethodId;
use crate::reply::{self, Close};

impl Serving {
    /// Handles a failure. Closes the channel, or returns the reason for closing the connection.
    pub(crate) async fn fail(&mut self, channel: u16, failure: Failure) -> Result<(), End> {
        let Failure { cause, at } = failure;
        match cause {
            Cause::ClosedByClient => Err(End::ClosedByClient),
            Cause::UnknownClass(class) => Err(End::Dropped(format!("unknown class {class}"))),
            Cause::Protocol(fault) => {
                let close = Close::fault(&fault, at);
                Err(if fault.is_fatal() {
                    End::Fatal(close)
                } else {
                    End::Closed(close)
                })
            }
            Cause::Refused(refusal) => match reply::scope(&refusal, channel) {
                Scope::Connection => Err(End::Closed(Close::refusal(&refusal, at))),
                // A channel that failed to open cannot be closed, so close the connection.
                Scope::Channel if self.channels.open(channel).is_none() => {
                    Err(End::Closed(Close::refusal(&refusal, at)))
                }
                Scope::Channel => {
                    self.close_channel(channel, &refusal, at).await;
                    Ok(())
                }
            },
        }
    }

    /// Closes a channel from the server's side. Its publishes so far take effect. Further frames on
    /// it are ignored until `close-ok`.
    async fn close_channel(&mut self, number: u16, refusal: &Refusal, at: MethodId) {
        self.forget_assembly(number);
        let Some(mut open) = self.channels.begin_close(number) else {
            return;
        };
        if open.touched {
            open.channel.end_turn();
        }
        open.channel.close().await;
        let close = Close::refusal(refusal, at);
        let (user, vhost, peer) = self.session.who();
        tracing::info!(%peer, %user, %vhost, channel = number, reason = %close.text, "channel closed");
        self.outbox.reply(number, &close.of_channel());
    }

    /// Closes all channels. Their publishes so far take effect.
    pub(crate) async fn close_channels(&mut self) {
        self.session.silence();
        self.partial = None;
        let closing = self.channels.take_all().into_iter().map(|mut open| {
            if open.touched {
                open.channel.end_turn();
            }
            open.channel.close()
        });
        // Close them concurrently, because each may wait for its acks to be committed.
        futures::future::join_all(closing).await;
    }

    /// Acts on a signal from the broker.
    pub(crate) async fn signal(&mut self, signal: Signal) -> Result<(), End> {
        match signal {
            Signal::CloseChannel { number, refusal } => {
                // The client may have closed the channel in the meantime.
                if self.channels.open(number).is_none() {
                    return Ok(());
                }
                self.fail(number, Cause::from(refusal).at(MethodId::NONE))
                    .await
            }
            Signal::CloseConnection { refusal } => {
                Err(End::Closed(Close::refusal(&refusal, MethodId::NONE)))
            }
            Signal::Blocked(reason) => {
                if self.traits.connection_blocked && !self.blocked {
                    self.outbox.reply(0, &reply::blocked(&reason));
                }
                self.blocked = true;
                Ok(())
            }
            Signal::Unblocked => {
                if self.traits.connection_blocked && self.blocked {
                    self.outbox.reply(0, &reply::unblocked());
                }
                self.blocked = false;
                Ok(())
            }
            Signal::Flow { channel, active } => {
                if let Some(open) = self.channels.open(channel) {
                    open.flows_asked.ask(active);
                    self.outbox.reply(channel, &reply::flow(active));
                }
                Ok(())
            }
        }
    }
}
