//! An aimed run: one operation, with one fault at one of the messages that it causes between nodes.
//!
//! Its name is `OPERATION/MESSAGE/FAULT`, such as `purge/Response.1-2/lost`. The run `OPERATION` has
//! no fault, and finds out which messages there are. A suffix `@SEED` chooses another order of the threads.

use std::fmt;
use std::str::FromStr;

use clap::ValueEnum;

use super::operations::{self, CLIENT, GROUP, LEADER, Operation};
use super::{Course, Fault, Machine, Plan, Shape};
use crate::environment::network::LinkFault;

/// In place of a message: the fault begins just before the request.
pub(crate) const START: &str = "start";

/// What happens when the message is about to arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum AimedFault {
    /// It and all later packets in its direction are dropped.
    Lost,
    /// The connections between its two nodes are reset once.
    Reset,
    PauseSender,
    PauseReceiver,
    /// All connections of its sender are reset and refused.
    IsolateSender,
    IsolateReceiver,
    /// The leader transfers the queues' group.
    Transfer,
    /// The leader's machine loses power.
    LeaderLoss,
}

impl AimedFault {
    /// Returns the fault for a message between these machines.
    pub(crate) fn between(self, from: Machine, to: Machine) -> Fault {
        let isolate = |machine| Fault::Network(Shape::Split(vec![machine]), LinkFault::Refuse);
        match self {
            Self::Lost => Fault::Network(Shape::Links(vec![(from, to)]), LinkFault::Drop),
            Self::Reset => Fault::Network(
                Shape::Links(vec![(from, to), (to, from)]),
                LinkFault::Refuse,
            ),
            Self::PauseSender => Fault::Pause(from),
            Self::PauseReceiver => Fault::Pause(to),
            Self::IsolateSender => isolate(from),
            Self::IsolateReceiver => isolate(to),
            Self::Transfer => Fault::Transfer(GROUP, CLIENT),
            Self::LeaderLoss => Fault::PowerLoss(LEADER),
        }
    }

    /// Returns whether it outlasts every timeout. The others end at once.
    pub(crate) fn is_lasting(self) -> bool {
        !matches!(self, Self::Reset | Self::Transfer)
    }
}

impl fmt::Display for AimedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            self.to_possible_value()
                .as_ref()
                .map_or("", |value| value.get_name()),
        )
    }
}

#[derive(Clone, Debug)]
pub(crate) struct AimedRun {
    pub(crate) operation: Operation,
    /// The name of the message, and its fault.
    pub(crate) aim: Option<(String, AimedFault)>,
    pub(crate) seed: u64,
}

impl FromStr for AimedRun {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let (name, seed) = name.split_once('@').unwrap_or((name, "0"));
        let seed = seed.parse().map_err(|_| format!("{seed} is not a seed"))?;
        let (operation, aim) = match Vec::from_iter(name.split('/'))[..] {
            [operation, message, fault] => (
                operation,
                Some((message.to_owned(), ValueEnum::from_str(fault, false)?)),
            ),
            _ => (name, None),
        };
        let found = operations::all()
            .into_iter()
            .find(|known| known.name == operation);
        let operation = found.ok_or_else(|| format!("there is no operation {operation}"))?;
        Ok(Self {
            operation,
            aim,
            seed,
        })
    }
}

impl AimedRun {
    /// The plan does not depend on the fault, so the run equals that without a fault until the message.
    pub(crate) fn into_plan(self) -> Plan {
        let queue = self.operation.queue;
        Plan::with_course(Course::Aimed(self), &[queue])
    }
}
