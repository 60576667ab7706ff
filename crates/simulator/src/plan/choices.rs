//! The random choices of a plan.

use std::ops::Range;
use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

pub(super) struct Choices(pub(super) Xoshiro256PlusPlus);

impl Choices {
    pub(super) fn new(seed: u64) -> Self {
        Self(Xoshiro256PlusPlus::seed_from_u64(seed))
    }

    pub(super) fn chance(&mut self, probability: f64) -> bool {
        self.0.random_bool(probability)
    }

    pub(super) fn number(&mut self, range: Range<usize>) -> usize {
        self.0.random_range(range)
    }

    pub(super) fn millis(&mut self, range: Range<u64>) -> Duration {
        Duration::from_millis(self.0.random_range(range))
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.number(0..choices.len())]
    }

    /// Picks one of the choices, each as often as its weight says. A weight may be 0.
    pub(super) fn weighted<T: Copy>(&mut self, choices: &[(usize, T)]) -> T {
        let all = choices.iter().flat_map(|(weight, own)| vec![*own; *weight]);
        self.pick(&Vec::from_iter(all))
    }

    /// Keeps each of the choices with this probability.
    pub(super) fn subset<T: Copy>(&mut self, choices: &[T], probability: f64) -> Vec<T> {
        let kept = choices.iter().filter(|_| self.chance(probability));
        kept.copied().collect()
    }
}
