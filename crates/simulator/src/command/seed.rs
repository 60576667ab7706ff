//! The name of a random run: a seed, and optionally another schedule for its plan.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

/// Written as `42` or `42.7`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Seed {
    /// Determines the plan.
    pub(super) number: u64,
    /// Varies the order of threads and all choices that are made during the run.
    pub(super) schedule: u32,
}

impl Seed {
    pub(super) fn scheduler_seed(self) -> u64 {
        self.number ^ u64::from(self.schedule) << 32
    }

    /// Returns this seed with `count` schedules, beginning with its own.
    pub(super) fn schedules(self, count: u32) -> impl Iterator<Item = Self> {
        (0..count).map(move |offset| Self {
            schedule: self.schedule.wrapping_add(offset),
            ..self
        })
    }
}

impl FromStr for Seed {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        let (number, schedule) = text.split_once('.').unwrap_or((text, "0"));
        Ok(Self {
            number: number.parse()?,
            schedule: schedule.parse()?,
        })
    }
}

impl fmt::Display for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.schedule {
            0 => write!(f, "{}", self.number),
            schedule => write!(f, "{}.{schedule}", self.number),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_schedule_has_a_name_that_replays_it() {
        let seeds = Vec::from_iter("42".parse::<Seed>().unwrap().schedules(2));
        let names = Vec::from_iter(seeds.iter().map(Seed::to_string));
        assert_eq!(names, ["42", "42.1"]);
        assert_eq!(names[1].parse(), Ok(seeds[1]));
        assert_eq!(seeds[0].scheduler_seed(), 42);
        assert_ne!(seeds[1].scheduler_seed(), 42);
    }
}
