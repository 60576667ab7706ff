//! The trait that each kind of link implements for its supervisor.

use std::collections::BTreeMap;
use std::time::Duration;

use broker_core::metadata::PauseCause;
use broker_core::{Metadata, QueueName, VhostName};

use crate::context::LinkContext;
use crate::error::LinkError;
use crate::status::LinkId;

/// How often a link from an exchange makes its bindings again. An exchange that is deleted and
/// declared again has lost them, and nothing tells the link.
pub(crate) const REBIND_INTERVAL: Duration = Duration::from_secs(30);

/// The complete definition of one link. It is restarted when it is no longer equal to the
/// definition with the same id that the metadata yields.
pub trait Link: PartialEq + Sized + Send + Sync + 'static {
    /// Returns the links that should exist in the cluster. This runs under the metadata's read lock
    /// after every change, so it must be quick where there are none.
    fn desired(metadata: &Metadata) -> Vec<Self>;

    /// Returns its identity.
    fn id(&self) -> LinkId;

    /// Returns what its status shows from the start.
    fn describe(&self) -> LinkDescription;

    /// Returns the delay between attempts, which grows while they keep failing. `None` means that it
    /// stays down after a failure until it is restarted.
    fn reconnect_delay(&self) -> Option<Duration>;

    /// Returns whether it takes over the probe of the definition that it replaces on the same node.
    fn keeps_probe_of(&self, _earlier: &Self) -> bool {
        false
    }

    /// Returns whether [`Link::clean_up`] must be called when it gets this successor or none, even if
    /// it does not run.
    fn needs_clean_up(&self, _successor: Option<&Self>) -> bool {
        false
    }

    /// Makes one attempt: connects, and forwards until the link fails or is asked to stop.
    ///
    /// A link that is running has three seconds to return after [`LinkContext::stopped`]. One that
    /// is still starting is dropped at once. Endpoints close themselves when they are dropped. If
    /// this returns `Ok` without being asked to and the link is still defined, it starts again.
    fn run(&self, context: &LinkContext) -> impl Future<Output = Result<(), LinkError>> + Send;

    /// Removes what the link has left on other brokers. It is called once, on the node that ran the
    /// link, after the link has stopped because it is no longer defined, or as
    /// [`Link::needs_clean_up`] says. It has ten seconds.
    fn clean_up(
        &self,
        _context: &LinkContext,
    ) -> impl Future<Output = Result<(), LinkError>> + Send {
        async { Ok(()) }
    }
}

/// The part of a [`LinkStatus`](crate::LinkStatus) that follows from the definition.
#[derive(Clone, Debug, Default)]
pub struct LinkDescription {
    /// What messages call it, such as `shovel 'orders'`.
    pub title: String,
    /// The queues of this broker that it fills or drains.
    pub queues: Vec<(VhostName, QueueName)>,
    /// Facts that depend on the kind. They must not contain a password.
    pub details: BTreeMap<String, String>,
    /// Why it is listed but never run.
    pub inactive: Option<Inactive>,
}

/// Why a link is not run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Inactive {
    /// An operator has paused it.
    Paused,
    /// The broker has paused it. This is a problem until an operator decides.
    PausedByBroker(PauseCause),
    /// Its definition is invalid or unsupported, for this reason.
    Unusable(String),
}
