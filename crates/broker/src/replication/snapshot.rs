//! Snapshots, which bring a member up to date when its log is too far behind. `send` creates them
//! and `install` applies them.

mod install;
mod send;
mod stream;
