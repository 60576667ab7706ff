//! Access to queues that another node leads. `server` and `remote_channel` run on the leader; the
//! other modules run mainly on the node of the client.

mod capacity;
pub(crate) mod consumer;
mod current_counts;
pub(super) mod delivery_credit;
mod direct_reply;
pub(super) mod held_batches;
pub(crate) mod publish;
mod purge;
pub(crate) mod queue_ops;
pub(super) mod receipts;
pub(crate) mod registry;
pub(crate) mod remote_channel;
mod server;
pub(crate) mod settle;
pub(crate) mod stream;
