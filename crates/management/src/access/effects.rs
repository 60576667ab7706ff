//! Checks the reads and writes that a request causes later or indirectly. A refusal names the missing
//! permission, because the request itself may not mention its object.

use broker_core::VhostName;
use broker_core::metadata::QueueRecord;
use broker_core::permission::{ChosenSettings, Operation};
use broker_core::refusal::{Permission, ResourceKind};
use broker_core::settings::QueueSettings;

use super::Caller;
use crate::error::{ApiError, Result};
use crate::state::Api;

impl Caller {
    /// Fails unless the caller may read and write what the queue would with the settings `after`.
    pub(crate) async fn authorize_settings(
        &self,
        api: &Api,
        queue: &QueueRecord,
        after: &QueueSettings,
    ) -> Result<()> {
        let (vhost, before) = (&queue.vhost, &*queue.settings);
        let access = ChosenSettings::Changed { before, after }.access();
        if access.reads_queue {
            let name = queue.name.as_str();
            let checked = self
                .authorize(api, vhost, &Operation::QueueRead { queue: name })
                .await;
            self.explain(checked, vhost, || format!("read from queue '{name}'"))?;
        }
        match access.exchange {
            Some(exchange) => {
                self.authorize_route(api, vhost, exchange, access.routing_key)
                    .await
            }
            None => Ok(()),
        }
    }

    /// Fails unless the caller may convert the queue to a quorum queue with the settings `after`.
    pub(crate) async fn authorize_conversion(
        &self,
        api: &Api,
        queue: &QueueRecord,
        after: &QueueSettings,
    ) -> Result<()> {
        let operation = Operation::QueueConfigure {
            queue: queue.name.as_str(),
        };
        self.authorize(api, &queue.vhost, &operation).await?;
        self.authorize_settings(api, queue, after).await
    }

    /// Fails unless the caller may send messages to the exchange, with the key if one is given.
    pub(crate) async fn authorize_route(
        &self,
        api: &Api,
        vhost: &VhostName,
        exchange: &str,
        key: Option<&str>,
    ) -> Result<()> {
        let write = Operation::Single {
            permission: Permission::Write,
            kind: ResourceKind::Exchange,
            name: exchange,
        };
        let checked = self.authorize(api, vhost, &write).await;
        let name = write.required_permissions()[0].name;
        self.explain(checked, vhost, || format!("write to exchange '{name}'"))?;
        let Some(key) = key.filter(|_| !self.is_operator) else {
            return Ok(());
        };
        let checked = self
            .authorize_key(api, vhost, exchange, key, Permission::Write)
            .await;
        self.explain(checked, vhost, || {
            format!("write to exchange '{name}' with the routing key '{key}'")
        })
    }

    /// Replaces RabbitMQ's general reason for a missing permission.
    fn explain(
        &self,
        checked: Result<()>,
        vhost: &VhostName,
        effect: impl FnOnce() -> String,
    ) -> Result<()> {
        match checked {
            Err(ApiError::NotAuthorised(_)) => Err(ApiError::Forbidden(format!(
                "access refused: this would {} in vhost '{vhost}', which user '{}' may not do; ask \
                 an administrator for the permission",
                effect(),
                self.user
            ))),
            other => other,
        }
    }
}
