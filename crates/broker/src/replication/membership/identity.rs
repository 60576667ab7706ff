//! The file `identity.json`, which ties a data directory to one node of one cluster, and the
//! agreement on a cluster id. `cluster::NodeIdentity` explains the protocol.

use std::sync::Arc;

use broker_core::metadata::{Feature, MetadataChange};
use cluster::{NodeIdentity, StoredIdentity, UniqueId};
use serde::{Deserialize, Serialize};

use super::Membership;
use crate::base::data_dir::{DataDir, IDENTITY};
use crate::base::error::OpenError;
use crate::base::json_file;

#[derive(Serialize, Deserialize)]
struct IdentityFile {
    node: u64,
    identity: StoredIdentity,
}

/// Reads the identity of a data directory, or generates one that is stored when it is first used.
/// Must precede the recovery, which would drop the classic queues of another node.
pub(crate) fn load(data_dir: &DataDir, node: u64) -> Result<Arc<NodeIdentity>, OpenError> {
    let stored = match json_file::read::<IdentityFile>(data_dir, IDENTITY) {
        Ok(None) => StoredIdentity::generate(),
        Ok(Some(file)) if file.node == node => file.identity,
        Ok(Some(file)) => {
            return Err(OpenError::OtherNode {
                stored: file.node,
                configured: node,
            });
        }
        Err(error) => {
            let what = format!("{} ({error})", data_dir.join(IDENTITY).display());
            return Err(OpenError::Unreadable { what });
        }
    };
    let data_dir = data_dir.clone();
    let store = move |identity: &StoredIdentity| {
        let identity = identity.clone();
        json_file::write(&data_dir, IDENTITY, &IdentityFile { node, identity })
    };
    Ok(NodeIdentity::new(stored, Box::new(store)))
}

/// Returns the error of an identity that is damaged. Without the file, a node takes the cluster id
/// from its metadata.
pub(crate) fn damage(data_dir: &DataDir) -> Option<std::io::Error> {
    let error = json_file::read::<IdentityFile>(data_dir, IDENTITY).err()?;
    (error.kind() == std::io::ErrorKind::InvalidData || storage::is_media_error(&error))
        .then_some(error)
}

/// Moves a restored data directory to another cluster.
pub(crate) fn replace_cluster_id(
    data_dir: &DataDir,
    node: u64,
    id: UniqueId,
) -> std::io::Result<()> {
    let identity = StoredIdentity {
        cluster_id: Some(id),
        ..StoredIdentity::generate()
    };
    json_file::write(data_dir, IDENTITY, &IdentityFile { node, identity })
}

impl Membership {
    pub(in crate::replication) fn identity(&self) -> &Arc<NodeIdentity> {
        let identity = self.identity.get();
        identity.expect("`prepare` loads it before anything else runs")
    }

    /// Returns the cluster id, once the nodes have agreed on it.
    pub(crate) fn cluster_id(&self) -> Option<String> {
        self.identity().cluster_id().map(|id| id.to_string())
    }

    /// Stores the cluster id of the metadata in the data directory, unless it has one.
    pub(super) fn adopt_cluster_id(&self) {
        let agreed = self
            .local
            .engine
            .metadata
            .read()
            .membership()
            .cluster_id()
            .map(str::to_owned);
        let Some(id) = agreed.and_then(|id| UniqueId::try_from(id).ok()) else {
            return;
        };
        if let Err(error) = self.identity().adopt(id) {
            tracing::warn!(%error, "failed to store the cluster id; retrying");
        }
    }

    /// Stores in the data directory that the cluster has finished its upgrade to this release, because
    /// a starting node links before it has applied the log.
    pub(in crate::replication) fn adopt_release(&self) {
        let is_upgraded = self
            .local
            .engine
            .metadata
            .read()
            .has_feature(Feature::ExactRules);
        if is_upgraded && let Err(error) = self.identity().refuse_previous_release() {
            tracing::warn!(%error, "failed to store that the upgrade is finished; retrying");
        }
    }

    /// Proposes a cluster id if there is none and this node has linked with all others. A member
    /// with a history takes only the id of a directory that it has linked with.
    pub(crate) async fn agree_on_cluster_id(&self) {
        if self.identity().cluster_id().is_some() || !self.local.has_linked_with_all() {
            return;
        }
        let id = self.identity().directory_id().to_string().into();
        if let Err(refusal) = self
            .lease
            .commit(&MetadataChange::AssignClusterId { id })
            .await
        {
            tracing::warn!(%refusal, "failed to agree on a cluster id; retrying");
        }
    }
}
