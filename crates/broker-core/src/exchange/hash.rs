//! The consistent-hash and modulus-hash exchanges, which choose one destination by a hash.
//!
//! The hash function is implemented here and must never change. A key has to reach the same queue
//! after an upgrade, or its messages lose their order.

mod weights;

use std::collections::BTreeSet;

use amqp::Value;
use rustc_hash::FxHashMap;

use self::weights::Weights;
use super::HashSource;
use super::table::BindingTarget;
use crate::message_view::MessageView;
use crate::refusal::BindingError;

/// The maximum weight of one binding.
const WEIGHT_MAX: u32 = u32::MAX;

/// The bytes that are hashed when a message lacks the header or property.
const MISSING: &[u8] = b"undefined";

/// Parses a binding key as a weight.
pub(crate) fn parse_weight(key: &str) -> Result<u32, BindingError> {
    match key.parse::<i128>() {
        Err(_) => Err(BindingError::WeightNotInteger(key.into())),
        Ok(weight) if weight < 1 => Err(BindingError::WeightNotPositive),
        Ok(weight) => {
            u32::try_from(weight).map_err(|_| BindingError::WeightTooLarge { max: WEIGHT_MAX })
        }
    }
}

/// FNV-1a, followed by the splitmix64 finalizer so that all bits are well mixed.
pub(crate) fn hash(bytes: &[u8]) -> u64 {
    let mut state: u64 = 0xcbf2_9ce4_8422_2325;
    for byte in bytes {
        state = (state ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
    }
    state = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    state = (state ^ (state >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    state ^ (state >> 31)
}

/// Jump consistent hash (Lamping and Veach). Returns a bucket below `buckets`. When buckets are
/// added, a key either keeps its bucket or moves to a new one.
fn jump(mut key: u64, buckets: u64) -> u64 {
    let (mut bucket, mut next) = (0u64, 0u64);
    while next < buckets {
        bucket = next;
        key = key.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
        let scale = (1u64 << 31) as f64 / ((key >> 33) + 1) as f64;
        next = ((bucket + 1) as f64 * scale) as u64;
    }
    bucket
}

/// One binding of a consistent-hash exchange.
#[derive(Clone, Copy, Debug)]
struct WeightedBinding {
    sequence: u64,
    weight: u32,
    target: BindingTarget,
}

/// The ring of a consistent-hash exchange. Each destination owns as many buckets as its weight, in
/// binding order. A destination with several bindings has the weight of the oldest.
#[derive(Clone, Debug)]
pub(crate) struct ConsistentHash {
    source: HashSource,
    /// In binding order. A removed binding leaves `None`, until those are the majority.
    slots: Vec<Option<WeightedBinding>>,
    /// The number of buckets of each slot. Only a destination's oldest binding has any.
    weights: Weights,
    slot_by_sequence: FxHashMap<u64, usize>,
    slots_by_target: BTreeSet<(BindingTarget, usize)>,
}

impl ConsistentHash {
    pub(crate) fn new(source: HashSource) -> Self {
        Self {
            source,
            slots: Vec::new(),
            weights: Weights::default(),
            slot_by_sequence: FxHashMap::default(),
            slots_by_target: BTreeSet::new(),
        }
    }

    pub(crate) fn source(&self) -> &HashSource {
        &self.source
    }

    pub(crate) fn bind(&mut self, sequence: u64, key: &str, target: BindingTarget) {
        let Ok(weight) = parse_weight(key) else {
            return;
        };
        self.push(WeightedBinding {
            sequence,
            weight,
            target,
        });
    }

    pub(crate) fn unbind(&mut self, sequence: u64) {
        let Some(slot) = self.slot_by_sequence.remove(&sequence) else {
            return;
        };
        let Some(removed) = self.slots[slot].take() else {
            return;
        };
        let had_buckets = self.oldest_slot(removed.target) == Some(slot);
        self.slots_by_target.remove(&(removed.target, slot));
        if had_buckets {
            self.weights.add(slot, -i64::from(removed.weight));
            if let Some(next) = self.oldest_slot(removed.target)
                && let Some(binding) = self.slots[next]
            {
                self.weights.add(next, i64::from(binding.weight));
            }
        }
        if self.slot_by_sequence.len() * 2 < self.slots.len() {
            let slots = std::mem::take(&mut self.slots);
            *self = Self::new(self.source.clone());
            for binding in slots.into_iter().flatten() {
                self.push(binding);
            }
        }
    }

    fn push(&mut self, binding: WeightedBinding) {
        let slot = self.slots.len();
        let is_oldest = self.oldest_slot(binding.target).is_none();
        self.weights
            .push(if is_oldest { binding.weight } else { 0 });
        self.slots.push(Some(binding));
        self.slot_by_sequence.insert(binding.sequence, slot);
        self.slots_by_target.insert((binding.target, slot));
    }

    fn oldest_slot(&self, target: BindingTarget) -> Option<usize> {
        let mut own = self
            .slots_by_target
            .range((target, 0)..=(target, usize::MAX));
        own.next().map(|(_, slot)| *slot)
    }

    fn buckets(&self) -> u64 {
        self.weights.total()
    }

    pub(crate) fn pick(&self, key: &[u8], message: &dyn MessageView) -> Option<BindingTarget> {
        let hashed = match &self.source {
            HashSource::RoutingKey => hash(key),
            HashSource::Header(name) => hash_value(
                message
                    .headers()
                    .and_then(|headers| headers.get(name.as_bytes())),
            ),
            HashSource::MessageId => hash(message.message_id().unwrap_or(MISSING)),
            HashSource::CorrelationId => hash(message.correlation_id().unwrap_or(MISSING)),
            HashSource::Timestamp => message
                .timestamp()
                .map_or_else(|| hash(MISSING), |seconds| hash(&seconds.to_be_bytes())),
        };
        let bucket = jump(hashed, self.buckets());
        let slot = *self.slots.get(self.weights.slot_of(bucket))?;
        slot.map(|binding| binding.target)
    }
}

fn hash_value(value: Option<&Value>) -> u64 {
    match value {
        None => hash(MISSING),
        Some(value) => match (value.as_bytes(), value.as_i64()) {
            (Some(bytes), _) => hash(bytes),
            (None, Some(number)) => hash(&number.to_be_bytes()),
            (None, None) => hash(format!("{value:?}").as_bytes()),
        },
    }
}

/// The destinations of a modulus-hash exchange, sorted by name, each with its number of bindings.
#[derive(Clone, Debug, Default)]
pub(crate) struct ModulusHash {
    sorted: Vec<(Box<str>, BindingTarget, u32)>,
}

impl ModulusHash {
    pub(crate) fn bind(&mut self, name: &str, target: BindingTarget) {
        match self.position(name, target) {
            Ok(place) => self.sorted[place].2 += 1,
            Err(place) => self.sorted.insert(place, (name.into(), target, 1)),
        }
    }

    pub(crate) fn unbind(&mut self, name: &str, target: BindingTarget) {
        let Ok(place) = self.position(name, target) else {
            return;
        };
        self.sorted[place].2 -= 1;
        if self.sorted[place].2 == 0 {
            self.sorted.remove(place);
        }
    }

    fn position(&self, name: &str, target: BindingTarget) -> Result<usize, usize> {
        self.sorted.binary_search_by(|(other, place, _)| {
            (**other)
                .cmp(name)
                .then_with(|| is_exchange(*place).cmp(&is_exchange(target)))
        })
    }

    pub(crate) fn pick(&self, key: &[u8]) -> Option<BindingTarget> {
        let count = u64::try_from(self.sorted.len())
            .ok()
            .filter(|count| *count > 0)?;
        let place = usize::try_from(hash(key) % count).ok()?;
        self.sorted.get(place).map(|(_, target, _)| *target)
    }
}

fn is_exchange(target: BindingTarget) -> bool {
    matches!(target, BindingTarget::Exchange(_))
}

#[cfg(test)]
mod tests;
