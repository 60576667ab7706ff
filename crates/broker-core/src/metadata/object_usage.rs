//! Sums the estimated memory of the vhosts' topologies, and finds what a change would add to it.

use super::binding::BindingRequest;
use super::{Binding, Metadata, MetadataChange};
use crate::names::VhostName;
use crate::object_memory::{ObjectKind, SharedUsage, Size, sizes};

impl Binding {
    pub(super) fn size(&self) -> Size {
        let texts = [self.source.as_str(), self.destination.name(), &*self.key];
        sizes::binding(&texts, &self.arguments)
    }
}

impl Metadata {
    /// Returns the memory of the queues, exchanges and bindings of a vhost and of all others.
    pub fn topology_usage(&self, vhost: &VhostName) -> SharedUsage {
        let own = self
            .vhosts
            .get(vhost)
            .map(|found| found.objects)
            .unwrap_or_default();
        let others = self.topology_size.saturating_sub(own.total());
        SharedUsage { own, others }
    }

    /// Returns the size of the queues, exchanges and bindings of all vhosts.
    pub fn topology_size(&self) -> Size {
        self.topology_size
    }

    /// Returns the [`Size::large_bytes`] of all parameters, with a pass over them.
    pub fn large_parameter_bytes(&self) -> u64 {
        let of_vhosts = self.vhosts().flat_map(|vhost| vhost.parameters());
        let values = of_vhosts.map(|parameter| &parameter.value);
        let values = values.chain(self.global_parameters.values());
        values.map(sizes::large_parameter).sum()
    }

    /// Returns the [`Size::large_bytes`] that a change would add to the parameters.
    pub fn new_parameter_bytes(&self, change: &MetadataChange) -> u64 {
        let (value, stored) = match change {
            MetadataChange::SetParameter {
                component,
                vhost,
                name,
                value,
                ..
            } => {
                let stored = self.parameter(component, vhost, name);
                (value, stored.map(|stored| &stored.value))
            }
            MetadataChange::SetGlobalParameter { name, value } => {
                (value, self.global_parameters.get(name))
            }
            _ => return 0,
        };
        sizes::large_parameter(value).saturating_sub(stored.map_or(0, sizes::large_parameter))
    }

    /// Returns the vhost, the kind and the size of the object that a declaration would create if it
    /// is valid. Returns `None` if the object exists, and for all other changes.
    pub fn new_object<'a>(
        &self,
        change: &'a MetadataChange,
    ) -> Option<(&'a VhostName, ObjectKind, Size)> {
        match change {
            MetadataChange::DeclareQueue(wanted) => {
                let name = wanted.queue.as_str();
                let is_new = self.vhosts.get(&wanted.vhost)?.queue(name).is_none();
                let size = sizes::queue(name, &wanted.arguments);
                is_new.then_some((&wanted.vhost, ObjectKind::Queue, size))
            }
            // The queue keeps its present arguments beside these.
            MetadataChange::SetQueueArguments {
                vhost,
                queue,
                arguments,
            } => Some((
                vhost,
                ObjectKind::Queue,
                sizes::queue(queue.as_str(), arguments),
            )),
            MetadataChange::DeclareExchange {
                vhost,
                exchange,
                arguments,
                ..
            } => {
                let is_new = self
                    .vhosts
                    .get(vhost)?
                    .exchange(exchange.as_str())
                    .is_none();
                let size = sizes::exchange(exchange.as_str(), arguments);
                is_new.then_some((vhost, ObjectKind::Exchange, size))
            }
            MetadataChange::Bind {
                vhost,
                source,
                destination,
                key,
                arguments,
                ..
            } => {
                let found = self.vhosts.get(vhost)?;
                let slot = found.exchange_slot(source.as_str())?;
                let target = found.target(destination)?;
                let binding = BindingRequest::new(source, destination, key, arguments).binding();
                let existing = found.find_binding(slot, target, key, &binding.arguments);
                existing
                    .is_none()
                    .then_some((vhost, ObjectKind::Binding, binding.size()))
            }
            _ => None,
        }
    }

    /// Updates the sum over all vhosts. Call it after adding or removing objects of this one.
    pub(super) fn update_topology_bytes(&mut self, vhost: &VhostName) {
        if let Some(found) = self.vhosts.get_mut(vhost) {
            let others = self.topology_size.saturating_sub(found.summed_size);
            found.summed_size = found.objects.total();
            self.topology_size = others + found.summed_size;
        }
    }
}

#[cfg(test)]
mod tests {
    use amqp::Table;

    use super::*;
    use crate::metadata::{Destination, QueueDeleteReason, QueueId, VhostRecord};

    /// Applies a change, compares the running figures with those after a restart, and returns the sum.
    #[track_caller]
    fn apply(metadata: &mut Metadata, change: &MetadataChange) -> u64 {
        metadata.apply(change).unwrap();
        assert_eq!(metadata.new_object(change), None);
        let restored = Metadata::restore(metadata.snapshot()).unwrap();
        let vhost = VhostName::new("/");
        assert_eq!(
            metadata.topology_usage(&vhost),
            restored.topology_usage(&vhost)
        );
        assert_eq!(metadata.topology_usage(&vhost).others, Size::default());
        metadata.topology_size.bytes
    }

    fn bind(source: &str, destination: &Destination, key: &str) -> MetadataChange {
        MetadataChange::Bind {
            vhost: "/".into(),
            source: source.into(),
            destination: destination.clone(),
            key: key.into(),
            arguments: [("b", "unsorted".repeat(100)), ("a", "keys".to_owned())]
                .into_iter()
                .collect(),
            connection: None,
        }
    }

    #[test]
    fn deletions_release_what_was_charged_and_a_restart_counts_the_same() {
        let metadata = &mut Metadata::default();
        let vhost = || VhostName::new("/");
        let put = MetadataChange::PutVhost {
            vhost: vhost(),
            record: VhostRecord::default(),
        };
        let empty = apply(metadata, &put);
        let queue = Destination::Queue(crate::dead_letter::DEFAULT_DEAD_LETTER_QUEUE.into());
        let mut used = apply(
            metadata,
            &MetadataChange::create_default_dead_letter_queue(vhost()),
        );
        let exchange = Destination::Exchange("x".into());
        for change in [
            MetadataChange::DeclareExchange {
                vhost: vhost(),
                exchange: "x".into(),
                exchange_type: "topic".into(),
                durable: true,
                auto_delete: false,
                internal: false,
                arguments: Table::new(),
            },
            bind("x", &queue, "a.b.c"),
            bind("x", &exchange, "a.b.#"),
            bind("amq.topic", &exchange, "a.b"),
            bind("amq.topic", &queue, "a.b.*"),
        ] {
            let (_, _, size) = metadata.new_object(&change).unwrap();
            let before = std::mem::replace(&mut used, apply(metadata, &change));
            assert!(used >= before + size.bytes, "{change:?}");
            assert_eq!(apply(metadata, &change), used, "{change:?}");
        }
        assert!(metadata.topology_size.large_bytes > 0);
        let delete = MetadataChange::DeleteExchange {
            vhost: vhost(),
            exchange: "x".into(),
            if_unused: false,
        };
        assert!(apply(metadata, &delete) < used);
        let remove = MetadataChange::RemoveQueue {
            queue: QueueId(0),
            why: QueueDeleteReason::Deleted,
        };
        assert_eq!(apply(metadata, &remove), empty);
        assert_eq!(metadata.topology_size.large_bytes, 0);
        assert_eq!(
            apply(metadata, &MetadataChange::DeleteVhost { vhost: vhost() }),
            0
        );
    }
}
