//! The fixed limits of a running node, with the reasoning behind their values.

use std::ops::RangeInclusive;

/// Maximum pending signals of one connection: at most one close per channel (2,047), one close of
/// the connection, and a few alarms.
pub(crate) const SIGNALS_MAX: usize = 2_100;

/// Maximum bytes, over all groups, that are published but not yet applied. Above this, publishers'
/// sockets are not read. This bounds their memory; the groups' write windows bound their wait.
pub(crate) const STAGED_BYTES_MAX: usize = 64 << 20;

/// Bytes that can be in flight without having passed a memory check when memory gets close to its
/// limit: the staged bytes, plus the turns of the connections that run concurrently. Only the check
/// of the memory limit in debug builds uses this.
#[cfg(debug_assertions)]
pub(crate) const UNCHECKED_BYTES_MAX: u64 = 2 * STAGED_BYTES_MAX as u64;

/// Maximum deliveries in one dispatch slice. A slice bounds how long the queue's lock is held, and
/// how far an outbox can exceed its high-water mark.
pub(crate) const DISPATCH_SLICE: usize = 256;
/// Maximum bytes in one dispatch slice. See [`DISPATCH_SLICE`].
pub(crate) const DISPATCH_SLICE_BYTES: usize = 256 << 10;

/// Maximum routes in a channel's cache. The cache is cleared when it is full.
pub(crate) const ROUTES_CACHED_MAX: usize = 1_024;

/// Maximum bytes of publishes in one transaction.
pub(crate) const TRANSACTION_BYTES_MAX: u64 = 256 << 20;

/// Maximum commits of one channel that wait for admission. Most clients wait for each reply, and so
/// have at most one.
pub(crate) const WAITING_COMMITS_MAX: usize = 1_024;

/// Memory that a transaction may always use, so that large transactions cannot starve small ones.
pub(crate) const TRANSACTION_EXEMPT_BYTES: u64 = 16 << 10;

/// Maximum disk space for the output of clients that do not read their sockets.
pub(crate) const OUTBOX_DISK_BYTES_MAX: u64 = 4 << 30;

/// Memory that the partially received messages of a connection may use however much others have:
/// one socket read. With many connections it is an equal part of the buffer share.
pub(crate) const INCOMING_EXEMPT_BYTES: u64 = 128 << 10;

/// Maximum disk space for the partially received messages of all connections.
pub(crate) const INCOMING_DISK_BYTES_MAX: u64 = 4 << 30;

/// Partially received messages, open transactions and staged messages may each use the memory
/// watermark divided by this. The result is called the buffer share.
pub(crate) const BUFFER_SHARE_DIVISOR: u64 = 8;

/// The bounds of the buffer share. They apply however low the watermark is, and also without one.
pub(crate) const BUFFER_SHARE_BYTES: RangeInclusive<u64> = 4 << 20..=1 << 30;

/// The number of users and vhosts whose connection rate is tracked before idle entries are evicted.
pub(crate) const CONNECTION_RATES_MAX: usize = 10_000;

/// The number of consumers waiting for an unacked quota at which those of deleted queues are first
/// removed.
pub(crate) const QUOTA_WAITERS_SWEEP_MIN: usize = 1_024;

/// How long a listing waits for the replies of other nodes.
pub(crate) const PEER_QUERY_MS_MAX: u64 = 2_000;

/// How long a client's operation on a remote queue waits for that node, or for a leader.
pub(crate) const REMOTE_CALL_MS_MAX: u64 = 15_000;

/// The longest wait that a consumer can choose for a retry: 31 days, which covers a monthly quota.
pub(crate) const RETRY_AFTER_MS_MAX: u64 = 31 * 86_400_000;

/// How long a metadata change waits for a majority of the nodes.
pub(crate) const METADATA_MS_MAX: u64 = 20_000;

/// The number of tracked publish rates of users and vhosts at which entries are evicted that are
/// idle and used by no channel.
pub(crate) const PUBLISH_RATES_MAX: usize = 10_000;

/// The delay before a request is tried again while its queue's leader is resyncing.
pub(crate) const RESYNC_RETRY_DELAY: std::time::Duration = std::time::Duration::from_millis(50);
