//! The wait between the client's `connection.close` and its `close-ok`, until everything that the
//! client published without confirms is stored. `frame_handler::close_waits` tracks the channels.

use broker::Signal;
use broker_core::Refusal;
use tokio::io::AsyncRead;
use tokio_util::sync::CancellationToken;

use super::{OpenConnection, ReadState, close_for_refusal};
use crate::close_reason::CloseReason;
use crate::control_events::ControlEvent;

impl<R: AsyncRead + Unpin> OpenConnection<R> {
    /// Closes all channels and waits for their publishes. The session stays open meanwhile, so it
    /// counts towards the connection limits and an operator can close it.
    ///
    /// # Errors
    /// A message was lost, or the connection ended for another reason first.
    pub(super) async fn wait_until_stored(
        &mut self,
        shutdown: &CancellationToken,
    ) -> Result<(), CloseReason> {
        self.handler.close_all_for_client().await;
        if !self.handler.has_unstored_publishes() {
            return Ok(());
        }
        // Messages may be parked for these queues, and nobody can consume from them any more.
        self.session.delete_exclusive_queues().await;
        let mut control = self.control_events(shutdown);
        while self.handler.has_unstored_publishes() {
            tokio::select! {
                biased;
                outcome = self.handler.finish_next_close() => outcome?,
                event = control.next() => self.handle_while_closing(event)?,
                read = self.input.fill(&mut self.reader) => {
                    self.record_read(read)?;
                    self.discard_frames()?;
                }
            }
        }
        Ok(())
    }

    fn handle_while_closing(&mut self, event: ControlEvent) -> Result<(), CloseReason> {
        match event {
            ControlEvent::Shutdown => Err(close_for_refusal(&Refusal::Shutdown)),
            ControlEvent::OutboxFailed => Err(CloseReason::Dropped(self.outbox.failure())),
            ControlEvent::Signal(Signal::CloseConnection { refusal }) => {
                Err(close_for_refusal(&refusal))
            }
            // A client that has sent `connection.close` expects no other method.
            ControlEvent::Signal(_) => Ok(()),
            ControlEvent::Tick => self.tick(ReadState::Reading),
        }
    }

    /// Discards the complete frames in the read buffer.
    fn discard_frames(&mut self) -> Result<(), CloseReason> {
        let decoder = self.handler.decoder();
        loop {
            let used = match decoder.next(self.input.bytes()) {
                Ok(Some((_, used))) => used,
                Ok(None) => return Ok(()),
                Err(_) => {
                    let why = "client sent an invalid frame after connection.close";
                    return Err(CloseReason::Dropped(why.into()));
                }
            };
            self.input.consume(used);
        }
    }
}
