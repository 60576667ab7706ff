//! A leader hands out messages only while a majority has lately said that it leads. One that stood still, or whose disk
//! does, learns late that it was replaced: by then its messages may be acknowledged under the next one.
//!
//! Knows whether a group is led surely; not why it is not.

use std::collections::BTreeSet;

use parking_lot::Mutex;

use crate::engine::Node;
use crate::format::ids::stream_of;
use crate::queue::Lane;

/// Groups in which a queue was told to wait, and that nobody else will wake.
#[derive(Default)]
pub(in crate::replication) struct Withheld(Mutex<BTreeSet<u32>>);

impl Node {
    /// Whether nothing may leave the queues of this lane for now. They are run again when it may.
    pub(crate) fn withholds(&self, lane: Lane) -> bool {
        let (Some(replication), Lane::Group(number)) = (&self.replication, lane) else {
            return false;
        };
        if self.calls_roll(lane) {
            return true;
        }
        let group = replication.group(number);
        let is_in_doubt = group.is_some_and(|group| !group.leads_surely());
        if is_in_doubt {
            replication.withheld.0.lock().insert(number);
        }
        is_in_doubt
    }

    /// Deliveries go on where the doubt is over. Called by the ticker.
    pub(in crate::replication) fn tend_withheld(&self) {
        let Some(replication) = &self.replication else {
            return;
        };
        let waiting = std::mem::take(&mut *replication.withheld.0.lock());
        // To ask puts it on the list again.
        let free = waiting
            .into_iter()
            .filter(|group| !self.withholds(Lane::Group(*group)));
        for queue in free.flat_map(|group| self.queues_of(stream_of(group))) {
            queue.enforce_rules(self);
        }
    }
}
