//! Publishes of a user whose permissions have to be requested from a server.
//!
//! A publish cannot wait. So the first one to an exchange, or with a new topic key, is refused like
//! any other without permission, and a copy of it is kept as *pending*. The protocol layer then
//! calls [`Channel::retry_pending_publish`] instead of closing the channel.

use amqp::Properties;
use broker_core::Refusal;

use super::Channel;
use super::publish::Publish;
use crate::session::access::ChannelAccess;
use crate::session::external::ExternalUser;

/// A copy of a publish whose permissions have not been fetched yet.
pub(super) struct PendingPublish {
    exchange: String,
    routing_key: Vec<u8>,
    mandatory: bool,
    properties: Vec<u8>,
    body: Vec<u8>,
}

impl Channel {
    /// Makes the channel use an external user's permissions, and drops the results of all earlier
    /// checks.
    pub fn set_external_user(&mut self, user: &ExternalUser) {
        self.access = ChannelAccess::new(&self.state.connection.options).with_external_user(user);
        self.publish_cache = None;
    }

    /// Requests the permissions for a publish, if they come from a server, so that
    /// [`Channel::publish`] can decide it.
    pub async fn fetch_publish_permissions(&self, publish: Publish<'_>) {
        let properties = Properties::trusted(publish.properties);
        self.access
            .fetch_for_publish(
                &self.node,
                publish.exchange,
                publish.routing_key,
                properties,
            )
            .await;
    }

    /// Returns whether the last publish was refused only for now.
    pub fn has_pending_publish(&self) -> bool {
        self.pending_publish.is_some()
    }

    /// Requests the permissions for the pending publish, and then publishes it.
    ///
    /// # Errors
    /// The same as for [`Channel::publish`]. They are final.
    pub async fn retry_pending_publish(&mut self) -> Result<(), Refusal> {
        let Some(pending) = self.pending_publish.take() else {
            return Ok(());
        };
        let publish = Publish {
            exchange: &pending.exchange,
            routing_key: &pending.routing_key,
            mandatory: pending.mandatory,
            immediate: false,
            properties: &pending.properties,
            body: &pending.body,
        };
        self.fetch_publish_permissions(publish).await;
        let published = self.publish(publish);
        self.pending_publish = None;
        published
    }

    /// Keeps a refused publish as pending, if a server may still allow it. Returns the refusal.
    #[cold]
    pub(super) fn keep_if_undecided(&mut self, publish: &Publish<'_>, refusal: Refusal) -> Refusal {
        if self.access.is_undecided(&refusal) {
            self.pending_publish = Some(Box::new(PendingPublish {
                exchange: publish.exchange.to_owned(),
                routing_key: publish.routing_key.to_vec(),
                mandatory: publish.mandatory,
                properties: publish.properties.to_vec(),
                body: publish.body.to_vec(),
            }));
        }
        refusal
    }
}
