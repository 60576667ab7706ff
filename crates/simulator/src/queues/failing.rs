//! A *failing queue*: one whose workers have the trouble that the rule for failed deliveries is for.

use amqp::{Table, Value};

use super::{GROUP_HEADER, PREFETCH};

/// Which deliveries fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, clap::ValueEnum)]
pub(crate) enum Trouble {
    /// All of them, for a while.
    Outage,
    /// Those of one job.
    PoisonJob,
    /// Those to one of three workers.
    BrokenWorker,
}

/// What a worker does with a delivery that fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, clap::ValueEnum)]
pub(crate) enum Failure {
    Nack,
    Reject,
    /// It drops its connection with all that it holds, and connects again.
    Crash,
}

/// The order that a queue promises.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, clap::ValueEnum)]
pub(crate) enum Order {
    Any,
    Groups,
    SingleActive,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Failing {
    pub(crate) trouble: Trouble,
    pub(crate) failure: Failure,
    pub(crate) order: Order,
    /// Its `x-delivery-limit`, if it has one.
    pub(crate) set_limit: Option<u8>,
}

impl Failing {
    /// Returns the usual queue for this trouble. Only a poison job must reach a limit, so that one is low.
    pub(crate) fn new(trouble: Trouble, failure: Failure) -> Self {
        Self {
            trouble,
            failure,
            order: Order::Any,
            set_limit: (trouble == Trouble::PoisonJob).then_some(4),
        }
    }

    /// Returns whether the failures of its workers count towards its limit.
    pub(crate) fn counts_failures(self) -> bool {
        self.failure != Failure::Nack || self.set_limit.is_some()
    }

    pub(super) fn prefetch(self) -> usize {
        match self.trouble {
            Trouble::Outage | Trouble::BrokenWorker => PREFETCH,
            Trouble::PoisonJob => 50,
        }
    }

    /// Adds the arguments besides its type.
    pub(super) fn push_arguments(self, table: &mut Table) {
        if let Some(limit) = self.set_limit {
            table.push("x-delivery-limit", Value::I64(limit.into()));
        }
        match self.order {
            Order::Any => {}
            Order::Groups => table.push("x-group-header", GROUP_HEADER),
            Order::SingleActive => table.push("x-single-active-consumer", Value::Bool(true)),
        }
    }
}
