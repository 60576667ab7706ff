//! Tests of the queue state machine as a whole.

mod batch;
mod failures;
mod load;
mod memory;
mod scenarios;
mod script;
mod work;
mod workers;
