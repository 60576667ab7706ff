//! Tells the code that performs an action who asked for it.
//!
//! An edge runs each request inside an [`AuditScope`], which is a task-local value. Metadata
//! changes, purges and forced closes read the actor from it, so a new caller is attributed correctly
//! without passing anything along. Work outside any scope is the broker's own. A spawned task does
//! not inherit the scope.

use std::sync::Arc;

use broker_core::UserName;
use broker_core::audit::Actor;
use parking_lot::Mutex;

tokio::task_local! {
    static CURRENT: AuditScope;
}

/// The actor of one request, and whether the request has an audit record. Clones share both.
#[derive(Clone, Debug)]
pub struct AuditScope(Arc<Mutex<ScopeState>>);

#[derive(Debug)]
struct ScopeState {
    actor: Actor,
    is_recorded: bool,
}

impl AuditScope {
    /// Returns a scope for the actions of `actor`.
    pub fn new(actor: Actor) -> Self {
        Self(Arc::new(Mutex::new(ScopeState {
            actor,
            is_recorded: false,
        })))
    }

    /// Runs `work` inside this scope.
    pub fn run<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, work)
    }

    /// Like [`AuditScope::run`], for work that does not wait.
    pub(crate) fn run_sync(self, work: impl FnOnce()) {
        CURRENT.sync_scope(self, work);
    }

    /// Returns the scope of the calling task, if it has one.
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    /// Returns the actor of the calling task: that of its scope, or else the broker.
    pub fn current_actor() -> Actor {
        Self::current().map_or(Actor::BROKER, |scope| scope.actor())
    }

    /// Names the user of the calling task's scope, once that user has logged in.
    pub fn set_current_user(user: UserName) {
        if let Some(scope) = Self::current() {
            scope.0.lock().actor.user = Some(user);
        }
    }

    /// Notes that the calling task's request needs no general record, because specific ones cover
    /// whatever it changes.
    pub fn mark_current_recorded() {
        if let Some(scope) = Self::current() {
            scope.0.lock().is_recorded = true;
        }
    }

    /// Returns the actor.
    pub fn actor(&self) -> Actor {
        self.0.lock().actor.clone()
    }

    /// Returns whether [`AuditScope::mark_current_recorded`] was called inside this scope.
    pub fn is_recorded(&self) -> bool {
        self.0.lock().is_recorded
    }
}
