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
            Connection::UpdateSecret(update) => {
                self.update_secret(update.new_secret.as_bytes()).await
            }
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

    /// Handles `connection.update-secret`. A new token replaces the old one. Passwords are only
    /// checked when a connection opens, so a new one is ignored. In both cases the user's
    /// permissions are checked again.
    // rabbitmq: update-secret
    async fn update_secret(&mut self, secret: &[u8]) -> MethodResult {
        if let Some(login) = &mut self.external {
            login.update_secret(secret, &self.session).await?;
            let user = login.session_user();
            for open in self.channels.all_open() {
                open.channel.set_external_user(&user);
            }
            self.session.set_external_user(user);
        }
        self.session.authorize_vhost().await?;
        for open in self.channels.all_open() {
            open.channel.cancel_unauthorized_consumers().await;
        }
        self.outbox.reply(0, &reply::update_secret_ok());
        Ok(())
    }
}
