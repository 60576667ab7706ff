//! Hard limits on the size of the metadata. Each is far above what a cluster needs. The limit that
//! follows a node's memory is in [`crate::object_memory`].
//!
//! At about 400 B per queue, 500 B per exchange and 300 B per binding, the metadata takes 1.7 GB
//! when all limits are reached.

/// The maximum number of vhosts, regardless of the configured limit.
pub const VHOSTS_MAX: usize = 100_000;

/// The maximum number of users.
pub const USERS_MAX: usize = 100_000;

/// The maximum number of queues.
pub const QUEUES_MAX: usize = 1_000_000;

/// The maximum number of exchanges, including the standard ones of each vhost.
pub const EXCHANGES_MAX: usize = 1_000_000;

/// The maximum number of bindings.
pub const BINDINGS_MAX: usize = 3_000_000;

/// The maximum number of runtime parameters per vhost, and of global parameters.
pub const PARAMETERS_MAX: usize = 10_000;
