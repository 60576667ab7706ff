//! Estimates how many objects a change passes over, so that a broker can keep a long one away from
//! the readers of the metadata.

use super::{EpochChange, Exchange, Metadata, MetadataChange, QueueId, Vhost};
use crate::exchange::table::BindingTarget;
use crate::names::VhostName;

impl Metadata {
    /// Returns about how many queues, exchanges and bindings applying a change would pass over. It is 0
    /// for a change whose cost does not grow with them.
    pub fn objects_touched(&self, change: &MetadataChange) -> usize {
        use MetadataChange as C;
        let all = self.queues.len() + self.exchange_count + self.binding_count;
        let with_policies = |vhost: &Vhost| vhost.queue_count() + vhost.exchange_count();
        match change {
            C::ApplyFiles(_) | C::Import { .. } => all + change.parts().len(),
            C::SetPolicy { vhost, .. }
            | C::DeletePolicy { vhost, .. }
            | C::EndPolicy { vhost, .. }
            | C::SetVhostDefaults { vhost, .. } => {
                self.count_in(vhost, |found| Some(with_policies(found)))
            }
            C::ReplaceFilePolicies { policies, .. } => {
                (self.queues.len() + self.exchange_count).saturating_mul(policies.len().max(1))
            }
            C::SetDefaults { defaults } if *defaults == self.defaults => 0,
            C::SetDefaults { .. }
            | C::EnableFeature { .. }
            | C::AssignHome { .. }
            | C::ForgetNode { .. } => all,
            C::DeleteVhost { vhost } => self.count_in(vhost, |found| {
                let bindings = found.exchanges().map(Exchange::outgoing_count);
                Some(with_policies(found) + bindings.sum::<usize>())
            }),
            C::DeleteExchange {
                vhost, exchange, ..
            } => self.count_in(vhost, |found| {
                let exchange = found.exchange(exchange.as_str())?;
                Some(exchange.outgoing_count() + exchange.incoming.len())
            }),
            C::DeleteQueue(deletion) => self.count_in(&deletion.vhost, |found| {
                Some(self.size_of_queue(found.queue(deletion.queue.as_str())?.id))
            }),
            C::RemoveQueue { queue, .. } | C::RemoveUnusedQueue { queue, .. } => {
                self.size_of_queue(*queue)
            }
            C::EndConnection { connection } => {
                let queues = self.exclusive_queues.get(connection).into_iter().flatten();
                queues.map(|queue| self.size_of_queue(*queue)).sum()
            }
            C::DropTransient { .. }
            | C::ChangeEpochs {
                step: EpochChange::End { .. },
            } => {
                let transient = self.queues.values().filter(|record| !record.durable);
                transient.map(|record| self.size_of_queue(record.id)).sum()
            }
            _ => 0,
        }
    }

    fn count_in(&self, vhost: &VhostName, count: impl FnOnce(&Vhost) -> Option<usize>) -> usize {
        self.vhosts.get(vhost).and_then(count).unwrap_or(0)
    }

    /// Counts a queue and its bindings.
    fn size_of_queue(&self, queue: QueueId) -> usize {
        let record = self.queues.get(&queue);
        let vhost = record.and_then(|record| self.vhosts.get(&record.vhost));
        vhost.map_or(0, |vhost| {
            1 + vhost.incoming(BindingTarget::Queue(queue)).len()
        })
    }
}
