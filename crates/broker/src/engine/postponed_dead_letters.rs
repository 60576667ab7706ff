//! Postpones the dead letters of replicated queues while this node has no metadata lease.
//!
//! Such a node may have missed that a target was deleted and declared again. The old queue would accept
//! the dead letter, and the source would then remove its only copy.
//!
//! A postponed dead letter stays in flight in its source. That bounds their number, and the next leader
//! sends them if this one steps down. Those that the source does not keep are not postponed: they would
//! wait only in memory, where a crash loses them.
//!
//! `default_dead_letters` has a list of its own, because later dead letters must pass those that wait for
//! the default queue. Here they must not, so the list is under the queue's lock.

use std::collections::BTreeSet;
use std::mem;

use broker_core::metadata::QueueId;
use parking_lot::Mutex;

use super::Engine;
use crate::log::completion::DeadLetterRetention;
use crate::queue::Queue;
use crate::queue::dead_letter::DeadLetterJob;

/// The queues that have postponed dead letters.
#[derive(Default)]
pub(super) struct PostponedSources(Mutex<BTreeSet<QueueId>>);

impl Engine {
    /// Postpones a dead letter if it must wait for a lease, or for others that do. Returns whether it must.
    pub(super) fn postpone_dead_letter(&self, source: &Queue, job: &DeadLetterJob) -> bool {
        if job.retention == DeadLetterRetention::None || !source.driver.is_replicated() {
            return false;
        }
        let has_lease = self.cluster().is_none_or(|own| own.is_up_to_date());
        let is_postponed = source.with_state(|state| {
            let letters = state.dead_letters.as_deref_mut();
            letters.is_some_and(|letters| letters.postpone(job.entry, has_lease))
        }) == Some(true);
        if is_postponed {
            self.postponed_sources.0.lock().insert(source.id);
        }
        is_postponed
    }

    /// Sends the postponed dead letters. Called on each tick at which this node has a lease.
    pub(crate) fn send_postponed_dead_letters(&self) {
        let sources = mem::take(&mut *self.postponed_sources.0.lock());
        for source in sources.into_iter().filter_map(|id| self.context.queue(id)) {
            let is_done = self.with_queue(&source, |deferred| {
                source.resend_postponed_dead_letters(&self.context, deferred)
            });
            if !is_done {
                self.postponed_sources.0.lock().insert(source.id);
            }
        }
    }
}
