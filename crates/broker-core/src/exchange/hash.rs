//! The consistent-hash and modulus-hash exchanges, which choose one destination by a hash.
//!
//! The hash function is implemented here and must never change. A key has to reach the same queue
//! after an upgrade, or its messages lose their order.

use amqp::Value;
use rustc_hash::FxHashSet;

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
    /// Ordered by sequence number.
    bindings: Vec<WeightedBinding>,
    /// The exclusive end of each destination's range of buckets.
    bucket_ends: Vec<(u64, BindingTarget)>,
    owners: FxHashSet<BindingTarget>,
}

impl ConsistentHash {
    pub(crate) fn new(source: HashSource) -> Self {
        Self {
            source,
            bindings: Vec::new(),
            bucket_ends: Vec::new(),
            owners: FxHashSet::default(),
        }
    }

    pub(crate) fn source(&self) -> &HashSource {
        &self.source
    }

    pub(crate) fn bind(&mut self, sequence: u64, key: &str, target: BindingTarget) {
        let Ok(weight) = parse_weight(key) else {
            return;
        };
        let binding = WeightedBinding {
            sequence,
            weight,
            target,
        };
        self.bindings.push(binding);
        self.add_buckets(binding);
    }

    pub(crate) fn unbind(&mut self, sequence: u64) {
        self.bindings.retain(|binding| binding.sequence != sequence);
        self.bucket_ends.clear();
        self.owners.clear();
        for place in 0..self.bindings.len() {
            self.add_buckets(self.bindings[place]);
        }
    }

    fn add_buckets(&mut self, binding: WeightedBinding) {
        if !self.owners.insert(binding.target) {
            return;
        }
        let end = self.buckets() + u64::from(binding.weight);
        self.bucket_ends.push((end, binding.target));
    }

    fn buckets(&self) -> u64 {
        self.bucket_ends.last().map_or(0, |(end, _)| *end)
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
        let place = self.bucket_ends.partition_point(|(end, _)| *end <= bucket);
        self.bucket_ends.get(place).map(|(_, target)| *target)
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
