//! Snapshots, which bring a member up to date whose log is too far behind.

mod install;
mod send;
