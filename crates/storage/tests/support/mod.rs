//! What the tests of this crate share: a disk that remembers, a sink that collects, an owner with a model.
//!
//! Used by several test programs, each of which needs only some of it.
#![allow(dead_code, unreachable_pub)]

pub mod disk;
pub mod harness;
pub mod model_owner;
pub mod sink;
pub mod workload;

pub use test_kit::wait::wait_until;

/// A small generator of numbers: the same seed, the same run (SplitMix64).
#[derive(Debug, Clone)]
pub struct Dice(u64);

impl Dice {
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    pub fn chance(&mut self, one_in: u64) -> bool {
        self.below(one_in) == 0
    }
}
