//! What held dead letters have in common if the arrival of one promises that of the others.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

/// Each variant has a hash of what its dead letters share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum HeldRoute {
    /// Only their own routing key routes them.
    Key(u64),
    /// The routing key of their queue, or further keys, route them.
    Other(u64),
    /// The same targets were sent them, and one has refused them.
    Refused(u64),
}

impl HeldRoute {
    pub(crate) fn of_key(key: &[u8]) -> Self {
        Self::Key(hash(key))
    }

    pub(crate) fn with_keys(self, keys: &str) -> Self {
        Self::Other(hash((self, keys)))
    }

    pub(crate) fn refused_by(targets: &[String]) -> Self {
        Self::Refused(hash(targets))
    }

    pub(crate) fn is_refused(self) -> bool {
        matches!(self, Self::Refused(_))
    }
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}
