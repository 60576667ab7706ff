//! The bindings to one queue or exchange, oldest first.
//!
//! A removal leaves a gap, and the gaps are closed once they are the majority. A tree would take several
//! times the memory for the usual destination, which has one binding.

use std::sync::Arc;

use super::record::Binding;
use crate::exchange::table::ExchangeSlot;

/// A binding as it is stored at its destination.
#[derive(Clone, Debug)]
pub(super) struct IncomingBinding {
    pub(super) source: ExchangeSlot,
    pub(super) binding: Arc<Binding>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct IncomingBindings {
    /// Ordered by the sequence numbers of the bindings.
    slots: Vec<(u64, Option<IncomingBinding>)>,
    gaps: usize,
}

impl IncomingBindings {
    pub(super) const fn new() -> Self {
        Self {
            slots: Vec::new(),
            gaps: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len() - self.gaps
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &IncomingBinding> {
        self.slots.iter().filter_map(|(_, slot)| slot.as_ref())
    }

    pub(super) fn into_bindings(self) -> impl Iterator<Item = IncomingBinding> {
        self.slots.into_iter().filter_map(|(_, slot)| slot)
    }

    pub(super) fn insert(&mut self, sequence: u64, incoming: IncomingBinding) {
        if self.slots.is_empty() {
            self.slots.reserve_exact(1);
        }
        let at = self.slots.partition_point(|(other, _)| *other < sequence);
        self.slots.insert(at, (sequence, Some(incoming)));
    }

    pub(super) fn remove(&mut self, sequence: u64) {
        if let Ok(at) = self
            .slots
            .binary_search_by_key(&sequence, |(other, _)| *other)
            && self.slots[at].1.take().is_some()
        {
            self.gaps += 1;
        }
        if self.gaps > self.len() {
            self.retain(|_| true);
        }
    }

    /// Passes over all bindings, and closes the gaps.
    pub(super) fn retain(&mut self, keep: impl Fn(&IncomingBinding) -> bool) {
        #[cfg(test)]
        super::tests::BINDINGS_VISITED.with(|count| count.set(count.get() + self.slots.len()));
        self.slots
            .retain(|(_, slot)| slot.as_ref().is_some_and(&keep));
        self.gaps = 0;
    }
}
