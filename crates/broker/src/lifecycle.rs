//! The life of a data directory: recovery, preloading, the journal flush, and the offline tools that
//! check, repair and restore it.

pub(crate) mod check;
pub(crate) mod data_loss;
pub(crate) mod flush;
mod member_repair;
pub(crate) mod preload;
pub(crate) mod recovery;
pub(crate) mod restore;
pub(crate) mod startup;
mod stored_state;
