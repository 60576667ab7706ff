//! Snapshots, which bring a member up to date when its log is too far behind. `send` creates them
//! and `install` applies them. They leave out the bodies that the receiver finds in `own_copies`.

pub(super) mod backoff;
pub(super) mod install;
pub(super) mod own_copies;
pub(super) mod replayed;
pub(super) mod send;
mod stream;
mod writer;
