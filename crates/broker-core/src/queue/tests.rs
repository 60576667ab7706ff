//! Tests of the queue state machine as a whole.

mod batch;
mod failures;
mod load;
mod memory;
mod same_order;
mod scenarios;
mod script;
mod work;
mod workers;
