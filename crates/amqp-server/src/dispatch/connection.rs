//! Handles class `connection` on channel 0 after the handshake.

use amqp::protocol::connection::AMQPMethod as Connection;

use super::Outcome;
use crate::close_reason::Cause;
use crate::frame_handler::Serving;
use crate::protocol_error::ProtocolFault;
use crate::reply;

impl Serving {
    pub(super) async fn connection(&mut self, method: Connection) -> Outcome {
        match method {
            Connection::Close(_) => Err(Cause::ClosedByClient),
            Connection::UpdateSecret(_) => self.update_secret().await,
            Connection::StartOk(_)
            | Connection::SecureOk(_)
            | Connection::TuneOk(_)
            | Connection::Open(_)
            | Connection::CloseOk(_) => Err(ProtocolFault::UnexpectedInRunning.into()),
            Connection::Start(_)
            | Connection::Secure(_)
            | Connection::Tune(_)
            | Connection::OpenOk(_)
            | Connection::Blocked(_)
            | Connection::Unblocked(_)
            | Connection::UpdateSecretOk(_) => Err(ProtocolFault::UnexpectedInRunning.into()),
        }
    }

    /// Handles `connection.update-secret`. Passwords are only checked when a connection opens, so
    /// the new secret is ignored. The user's permissions are checked again.
    // rabbitmq: update-secret
    async fn update_secret(&mut self) -> Outcome {
        self.session.check_vhost_access()?;
        for open in self.channels.all_open() {
            open.channel.drop_unreadable().await;
        }
        self.outbox.reply(0, &reply::update_secret_ok());
        Ok(())
    }
}
