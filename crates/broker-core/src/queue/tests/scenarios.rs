//! Scripted tests of the queue rules, in the language of `script`. Each test covers one rule of the
//! reference.

mod consumers;
mod controls;
mod dead_letters;
mod delayed_retry;
mod delivery_limit;
mod endless_loops;
mod expiry;
mod limits;
mod order;
mod poison;
mod recovery;
mod single_active;
mod suspects;
mod timeouts;
