//! Access to queues that another node leads. `server` runs on the leader; the other modules run
//! mainly on the node of the client.

mod capacity;
pub(crate) mod consumer;
pub(crate) mod publish;
mod queue_ops;
pub(crate) mod registry;
pub(crate) mod server;
