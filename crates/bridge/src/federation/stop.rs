//! Remembers that the link of a queue has stopped to protect the upstream's delivery limit.
//!
//! Such a link has no parameter of its own that could be paused, and pausing its upstream would stop
//! the links of all other queues. So the stop is a global parameter.

use std::sync::atomic::Ordering;

use broker_core::MetadataChange;
use broker_core::metadata::QueueId;
use broker_core::policy_value::PolicyValue;

use crate::context::LinkContext;
use crate::error::LinkError;
use crate::naming::short_hash;

const PREFIX: &str = "sluicemq_federation_stop.";

/// The stop of one link, which may or may not be stored.
pub(super) struct Stop<'a> {
    context: &'a LinkContext,
    name: String,
}

impl<'a> Stop<'a> {
    pub(super) fn new(context: &'a LinkContext, queue: QueueId) -> Self {
        let hash = short_hash(&context.cell.status.lock().id.name);
        let name = format!("{PREFIX}{}.{hash}", queue.0);
        Self { context, name }
    }

    /// Fails if the link has stopped, unless an operator has restarted it since.
    pub(super) async fn check(&self) -> Result<(), LinkError> {
        let is_restarted = &self.context.cell.is_restarted;
        if is_restarted.load(Ordering::Relaxed) {
            self.clear().await?;
            is_restarted.store(false, Ordering::Relaxed);
        } else if self.is_stored() {
            return Err(LinkError::near_delivery_limit());
        }
        Ok(())
    }

    pub(super) async fn store(&self) -> Result<(), LinkError> {
        let title = self.context.cell.status.lock().title.clone();
        let change = MetadataChange::SetGlobalParameter {
            name: self.name.as_str().into(),
            value: PolicyValue::text(title),
        };
        let applied = self.context.broker().apply(&change).await;
        applied.map(drop).map_err(|refusal| {
            let step = "failed to store that the link has stopped near the source's delivery limit";
            LinkError::from(refusal).context(step).into_final()
        })
    }

    pub(super) async fn clear(&self) -> Result<(), LinkError> {
        if self.is_stored() {
            let name = self.name.as_str().into();
            let change = MetadataChange::ClearGlobalParameter { name };
            self.context.broker().apply(&change).await?;
        }
        Ok(())
    }

    fn is_stored(&self) -> bool {
        let metadata = self.context.broker().metadata();
        let mut names = metadata.global_parameters().map(|(name, _)| name);
        names.any(|name| name == self.name)
    }
}
