//! Decides whether a process was allowed to end with an error.

use std::fmt;

use broker::{FatalError, OpenError};

use crate::excuse::Excuse;
use crate::history::{Check, Unmet};

/// Why a process has ended without an orderly stop.
#[derive(Debug)]
pub(super) enum Failure {
    Start(OpenError),
    Running(FatalError),
    Stop(OpenError),
    /// A part of the simulator has failed.
    Other(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start(error) | Self::Stop(error) => error.fmt(f),
            Self::Running(error) => error.fmt(f),
            Self::Other(why) => f.write_str(why),
        }
    }
}

/// What the faults have done to that process.
#[derive(Clone, Copy, Default)]
pub(super) struct Circumstances {
    /// Whether its disk may have been full when it began to start or to stop, or when it failed.
    pub(super) lacks_space: bool,
    pub(super) has_failed_sync: bool,
    pub(super) lacks_groups: bool,
    /// Whether any node has had an unreadable tail. Only a majority that has passed over one may make a member roll back.
    pub(super) has_unreadable_tail: bool,
}

pub(super) fn judge(node: u64, failure: &Failure, faults: Circumstances) -> Result<Excuse, Unmet> {
    use Failure::{Running, Start, Stop};
    Ok(match failure {
        Start(OpenError::Failed(FatalError::Diverged { .. }))
        | Running(FatalError::Diverged { .. })
            if faults.has_unreadable_tail =>
        {
            Excuse::Divergence
        }
        Start(OpenError::FewerGroups { .. } | OpenError::Failed(FatalError::GroupsDiffer(_)))
        | Running(FatalError::GroupsDiffer(_))
            if faults.lacks_groups =>
        {
            Excuse::TooFewGroups
        }
        Start(_) | Stop(OpenError::Storage(_)) if faults.lacks_space => Excuse::NoSpace,
        Start(_) | Running(_) | Stop(_) if faults.has_failed_sync => Excuse::FailedWrite,
        _ => return Err((Check::FatalStop, format!("node {node} failed: {failure}"))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::every_check::broken;

    #[test]
    fn a_failure_needs_the_fault_that_belongs_to_its_kind_whatever_its_text() {
        let misleading = || "history has diverged in a.segment: no storage space".to_owned();
        let faults = Circumstances {
            lacks_space: true,
            lacks_groups: true,
            has_unreadable_tail: true,
            ..Circumstances::default()
        };
        let other = Failure::Running(FatalError::Other(misleading()));
        assert_eq!(broken(judge(1, &other, faults)), Some(Check::FatalStop));
        let groups = Failure::Running(FatalError::GroupsDiffer(misleading()));
        assert_eq!(judge(1, &groups, faults), Ok(Excuse::TooFewGroups));
        assert_eq!(
            broken(judge(1, &groups, Circumstances::default())),
            Some(Check::FatalStop)
        );
    }
}
