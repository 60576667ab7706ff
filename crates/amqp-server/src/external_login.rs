//! What a connection keeps of a login through an external back end, for
//! `connection.update-secret`.

use auth::backend::BackendError;
use auth::{AuthenticatedUser, Authenticator, Permissions, SecretRefusal};
use broker::{Broker, ExternalUser, PermissionSource, Session};
use broker_core::Refusal;

use crate::close_reason::FailureCause;
use crate::context::ConnectionContext;
use crate::protocol_error::ProtocolError;

pub(crate) struct ExternalLogin {
    authenticator: Authenticator,
    broker: Broker,
    user: AuthenticatedUser,
}

impl ExternalLogin {
    /// Returns `None` for a user of the internal back end.
    pub(crate) fn of(user: AuthenticatedUser, context: &ConnectionContext) -> Option<Box<Self>> {
        if user.is_internal() {
            return None;
        }
        Some(Box::new(Self {
            authenticator: context.authenticator.clone(),
            broker: context.broker.clone(),
            user,
        }))
    }

    /// Returns the user in the form that a session needs.
    pub(crate) fn session_user(&self) -> ExternalUser {
        ExternalUser {
            backend: self.user.backend,
            tags: self.user.tags.clone(),
            expires_at_ms: self.user.expires_at_ms,
            permissions: match self.user.permissions.clone() {
                Permissions::Internal => None,
                Permissions::Grants(grants) => Some(PermissionSource::Grants(grants)),
                Permissions::Remote(check) => Some(self.broker.remote_permissions(check)),
            },
        }
    }

    /// Passes a new secret to the back ends, which may replace the user's tags, permissions and
    /// expiry.
    // rabbitmq: update-secret
    pub(crate) async fn update_secret(
        &mut self,
        secret: &[u8],
        session: &Session,
    ) -> Result<(), FailureCause> {
        let refusal = match self.authenticator.update_secret(&self.user, secret).await {
            Ok(renewed) => {
                if let Some(user) = renewed {
                    self.user = user;
                }
                return Ok(());
            }
            Err(refusal) => refusal,
        };
        let (user, vhost, peer) = session.identity();
        tracing::warn!(%peer, %user, reason = %refusal, "new secret refused");
        session.record_refused_secret(&refusal.to_string());
        Err(match refusal {
            SecretRefusal::OtherUser(_) => ProtocolError::SecretOfOtherUser.into(),
            SecretRefusal::Backend(BackendError::Expired(_)) => {
                FailureCause::from(Refusal::VhostAccessRefused {
                    vhost: vhost.clone(),
                    user: user.clone(),
                })
            }
            SecretRefusal::Backend(_) => ProtocolError::SecretRefused.into(),
        })
    }
}
