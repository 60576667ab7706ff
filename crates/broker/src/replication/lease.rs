//! Metadata leases, which let a node serve from its own copy of the metadata.

pub(crate) mod barrier;
pub(crate) mod grant;
pub(crate) mod renew;
