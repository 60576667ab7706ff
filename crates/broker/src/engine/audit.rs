//! Records metadata changes in the audit trail.
//!
//! A change is recorded when it is applied, not when its caller learns the outcome. A client that
//! disconnects right after its request is therefore recorded like any other.

use broker_core::audit::{self, Actor};
use broker_core::metadata::{Metadata, MetadataChange, MetadataEvent};

use super::Engine;
use crate::metadata::{ChangeOrigin, FILE_REVISIONS_PREFIX};
use crate::stats::audit_scope::AuditScope;

impl Engine {
    /// Returns the origin of a change that is about to be proposed.
    pub(super) fn origin_of(&self, change: &MetadataChange, actor: Actor) -> ChangeOrigin {
        let kept = change.parts().iter().filter_map(|part| {
            let MetadataChange::PutUser {
                user,
                password_hash,
                ..
            } = part
            else {
                return None;
            };
            let is_kept = self.metadata.read().user(user)?.password_hash == *password_hash;
            is_kept.then(|| user.clone())
        });
        ChangeOrigin {
            actor,
            kept_passwords: kept.collect(),
        }
    }

    /// Handles an applied change. `origin` is `None` unless this run of this node proposed it.
    pub(super) fn on_applied(
        &self,
        change: &MetadataChange,
        events: &[MetadataEvent],
        origin: Option<ChangeOrigin>,
    ) {
        self.context.follow_metadata(&self.metadata.read());
        let Some(origin) = origin else {
            return self.on_events(events);
        };
        self.record_change(change, events, &origin);
        self.log_redeclaration(change, events);
        // The scope names the actor in the event stream, and for connections that the change closes.
        AuditScope::new(origin.actor).run_sync(|| self.on_events(events));
    }

    fn record_change(
        &self,
        change: &MetadataChange,
        events: &[MetadataEvent],
        origin: &ChangeOrigin,
    ) {
        if is_bookkeeping(change, &origin.actor) {
            return;
        }
        let (trail, metadata) = (&self.context.stats.audit, self.metadata.read());
        for action in audit::actions_of(change, events, &metadata, &origin.kept_passwords) {
            trail.record(origin.actor.clone(), action);
        }
        if trail.is_exchange_bound() {
            for action in audit::queue_policy_actions(change, events, &metadata) {
                trail.publish(|| (origin.actor.clone(), action));
            }
        }
    }
}

/// Returns whether a change only tracks the broker's own progress, in creating the first user, in
/// applying files or in a shovel's stream. The same change by a user is recorded.
fn is_bookkeeping(change: &MetadataChange, actor: &Actor) -> bool {
    match change {
        MetadataChange::SetGlobalParameter { name, .. }
        | MetadataChange::ClearGlobalParameter { name } => {
            let is_progress = name.starts_with(Metadata::UNFINISHED_FIRST_USER)
                || name.starts_with(FILE_REVISIONS_PREFIX)
                || name.starts_with(Metadata::SHOVEL_POSITION_PREFIX);
            is_progress && *actor == Actor::BROKER
        }
        _ => false,
    }
}
