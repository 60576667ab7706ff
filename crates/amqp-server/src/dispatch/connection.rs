//! Handles class `connection` on channel 0 after the handshake.

use amqp::protocol::connection::AMQPMethod as Connection;

use super::MethodResult;
use crate::close_reason::FailureCause;
use crate::frame_handler::FrameHandler;
use crate::protocol_error::ProtocolError;
use crate::reply;

impl FrameHandler {
    pub(super) async fn handle_connection_method(&mut self, method: Connection) -> MethodResult {
        match method {
            Connection::Close(_) => Err(FailureCause::ClosedByClient),
            Connection::UpdateSecret(_) => self.update_secret().await,
            Connection::StartOk(_)
            | Connection::SecureOk(_)
            | Connection::TuneOk(_)
            | Connection::Open(_)
            | Connection::CloseOk(_) => Err(ProtocolError::UnexpectedInRunning.into()),
            Connection::Start(_)
            | Connection::Secure(_)
            | Connection::Tune(_)
            | Connection::OpenOk(_)
            | Connection::Blocked(_)
            | Connection::Unblocked(_)
            | Connection::UpdateSecretOk(_) => Err(ProtocolError::UnexpectedInRunning.into()),
        }
    }

    /// Handles `connection.update-secret`. Passwords are only checked when a connection opens, so
    /// the new secret is ignored. The user's permissions are checked again.
    // rabbitmq: update-secret
    async fn update_secret(&mut self) -> MethodResult {
        self.session.check_vhost_access()?;
        for open in self.channels.all_open() {
            open.channel.cancel_unauthorized_consumers().await;
        }
        self.outbox.reply(0, &reply::update_secret_ok());
        Ok(())
    }
}
