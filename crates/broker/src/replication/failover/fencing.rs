//! A leader hands out messages only while a majority has lately said that it leads. One that stood still, or whose disk
//! does, learns late that it was replaced: by then its messages may be acknowledged under the next one.
//!
//! `log::leadership` makes the check. This module runs the queues again when the doubt is over.

use crate::format::ids::stream_of;
use crate::queue::Lane;
use crate::replication::Replication;

impl Replication {
    /// Deliveries go on where the doubt is over. Called by the ticker.
    pub(in crate::replication) fn tend_withheld(&self) {
        let waiting = self.leaders.take_fenced();
        // To ask puts it on the list again.
        let free = waiting
            .into_iter()
            .filter(|group| !self.withholds(Lane::Replicated(*group)));
        for queue in free.flat_map(|group| self.queues_of(stream_of(group))) {
            self.with_queue(&queue, |after| queue.enforce_rules(self, after));
        }
    }
}
