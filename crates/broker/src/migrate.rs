//! What earlier releases stored in another form. **This module is frozen.**
//!
//! The readers of the current forms call it for what they do not know. `broker_core::metadata` has a
//! `migrate` of its own, for the earlier rules.

pub(crate) mod checkpoint;
pub(crate) mod revision;
pub(crate) mod routing_key;
pub(crate) mod unfinished_refetch;
pub(crate) mod watermark;
