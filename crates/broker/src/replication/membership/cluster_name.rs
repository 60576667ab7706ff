//! Records the cluster's name in the metadata, so that all nodes show the same one.

use std::sync::Weak;
use std::time::Duration;

use broker_core::metadata::MetadataChange;

use super::Membership;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Membership {
    /// Records the configured name. Without one, records the name of the first node unless the
    /// cluster has a name. Continues in the background if that is not possible yet.
    pub(crate) async fn name_cluster(&self, configured: Option<String>) {
        if !self.try_to_name_cluster(configured.as_deref()).await {
            tokio::spawn(retry(self.weak_self.clone(), configured));
        }
    }

    /// Returns whether nothing is left to do.
    async fn try_to_name_cluster(&self, configured: Option<&str>) -> bool {
        let is_named = {
            let metadata = self.local.engine.metadata.read();
            let recorded = metadata.membership().cluster_name();
            recorded.is_some() && (configured.is_none() || configured == recorded)
        };
        if is_named {
            return true;
        }
        let first = self
            .local
            .node_ids()
            .first()
            .copied()
            .unwrap_or(self.local.me());
        let name = configured.map_or_else(|| self.local.node_name(first), str::to_owned);
        let change = MetadataChange::NameCluster {
            name: name.into(),
            is_configured: configured.is_some(),
        };
        let applied = self.lease.commit(&change).await;
        if let Err(refusal) = &applied {
            tracing::warn!(%refusal, "failed to record the cluster name; retrying");
        }
        applied.is_ok()
    }
}

async fn retry(membership: Weak<Membership>, configured: Option<String>) {
    loop {
        tokio::time::sleep(RETRY_INTERVAL).await;
        let Some(this) = membership.upgrade() else {
            return;
        };
        if this.try_to_name_cluster(configured.as_deref()).await {
            return;
        }
    }
}
