//! Asks for consent to a change of the policy files that would destroy stored messages, or to files
//! that the cluster has superseded.
//!
//! A request is a global parameter, so that any node can accept the answer.

use broker::Broker;
use broker_core::consequences::Losses;
use broker_core::metadata::SetName;
use broker_core::policy_value::PolicyValue;
use broker_core::{MetadataChange, Refusal};
use management::consent_parameter;

use crate::revisions::Revision;

/// The losses of one revision for which this node asks consent.
#[derive(Clone)]
pub(super) struct ConsentRequest {
    set: Option<SetName>,
    revision: Revision,
    losses: Losses,
}

impl ConsentRequest {
    /// Creates a request that includes an `earlier` one for the same files. Busy queues fill and drain,
    /// and the id would otherwise change before anybody could answer.
    pub(super) fn new(
        set: Option<SetName>,
        revision: &Revision,
        losses: Losses,
        earlier: Option<&Self>,
    ) -> Self {
        let earlier = earlier.filter(|own| own.revision == *revision);
        let widened = earlier.map(|earlier| earlier.losses.widened_to(&losses));
        let losses = widened.unwrap_or(losses);
        Self {
            set,
            revision: revision.clone(),
            losses,
        }
    }

    /// The id of a named set's request begins with its name and a dot.
    pub(super) fn id(&self) -> String {
        let hash = Revision::of(&(&self.revision, &self.losses));
        match &self.set {
            Some(name) => format!("{name}.{}", hash.short()),
            None => hash.short().to_owned(),
        }
    }
}

/// Returns whether consent has been given, or `None` if the request is not recorded.
pub(super) fn answer(broker: &Broker, id: &str) -> Option<bool> {
    let (name, metadata) = (consent_parameter(id), broker.metadata());
    let (_, value) = metadata.global_parameters().find(|(own, _)| *own == name)?;
    Some(*value == PolicyValue::Bool(true))
}

/// Records a request if necessary, and returns whether consent has been given.
pub(super) async fn ask(broker: &Broker, id: &str) -> Result<bool, Refusal> {
    if let Some(answer) = answer(broker, id) {
        return Ok(answer);
    }
    let request = MetadataChange::SetGlobalParameter {
        name: consent_parameter(id).into(),
        value: false.into(),
    };
    broker.apply(&request).await.map(|_| false)
}

/// Removes the request with this id.
pub(super) async fn withdraw(broker: &Broker, id: &str) {
    withdraw_if(broker, |found| found == id).await;
}

/// Removes all requests of a set, so that no consent covers a later change.
pub(super) async fn withdraw_all(broker: &Broker, set: &Option<SetName>) {
    let set = set.as_ref().map(ToString::to_string);
    withdraw_if(broker, |id| {
        id.split_once('.').map(|(name, _)| name) == set.as_deref()
    })
    .await;
}

async fn withdraw_if(broker: &Broker, has_id: impl Fn(&str) -> bool) {
    let prefix = consent_parameter("");
    let names: Vec<Box<str>> = {
        let metadata = broker.metadata();
        let names = metadata.global_parameters().map(|(name, _)| name);
        names
            .filter(|name| name.strip_prefix(prefix.as_str()).is_some_and(&has_id))
            .map(Box::from)
            .collect()
    };
    for name in names {
        if let Err(refusal) = broker
            .apply(&MetadataChange::ClearGlobalParameter { name })
            .await
        {
            tracing::debug!(%refusal, "failed to remove a request for consent; the next reload removes it");
        }
    }
}
