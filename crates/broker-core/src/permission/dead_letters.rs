//! Decides who may read the default dead-letter queue.
//!
//! It holds messages of every queue in its vhost, also of deleted ones. A pattern that merely matches its
//! name would thus lend a user what the other queues refuse. So besides that, the user must be allowed to
//! read every name, or be an administrator.

use super::RequiredPermission;
use crate::dead_letter::DEFAULT_DEAD_LETTER_QUEUE;
use crate::grants::has_administrator_tag;
use crate::metadata::Metadata;
use crate::names::{UserName, VhostName};
use crate::refusal::{Permission, ResourceKind};

impl RequiredPermission<'_> {
    /// Returns whether this gives the messages of all queues.
    pub(super) fn covers_every_queue(self) -> bool {
        self.permission == Permission::Read
            && self.kind == ResourceKind::Queue
            && self.name == DEFAULT_DEAD_LETTER_QUEUE
    }
}

impl Metadata {
    /// Answers [`AccessRequest::EveryQueue`](crate::grants::AccessRequest::EveryQueue) for a stored user.
    pub(super) fn reads_every_queue(&self, user: &UserName, vhost: &VhostName) -> bool {
        let (record, patterns) = (self.user(user), self.permission(user, vhost));
        record.is_some_and(|record| has_administrator_tag(&record.tags))
            || patterns.is_some_and(|patterns| patterns.read.matches_every_name())
    }
}
