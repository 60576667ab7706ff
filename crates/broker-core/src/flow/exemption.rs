//! Which of a queue's limits a publish may pass. No exemption covers a lack of memory or an alarm.

/// How far a publish or a commit may pass a disk limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskPass {
    /// Not at all.
    None,
    /// Within the [`WorkerAllowance`](super::WorkerAllowance), because its connection has a delivery
    /// to acknowledge.
    Worker,
    /// Always, because it removes as much as it adds.
    Neutral,
}

impl DiskPass {
    /// Returns the strongest pass that applies. `is_of_worker` is asked only if its answer matters.
    #[inline]
    pub fn strongest(is_disk_neutral: bool, is_of_worker: impl FnOnce() -> bool) -> Self {
        if is_disk_neutral {
            Self::Neutral
        } else if is_of_worker() {
            Self::Worker
        } else {
            Self::None
        }
    }
}

/// Why a publish or a commit should not wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// The ack of a delivery waits for it, as when a worker publishes into its own queue.
    Retry,
    /// It has this pass for the disk limits.
    Disk(DiskPass),
}

/// Where a queue stands against the disk limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskStanding {
    /// Whether a disk limit holds its publishers.
    pub is_held: bool,
    /// Whether the node at that limit has opened its allowance to workers.
    pub is_open_to_workers: bool,
    /// Whether the allowance of a limit of this node is used up.
    pub is_beyond_allowance: bool,
}

/// The limits that a publish passes, together with the channels that wait for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exemption {
    /// It waits like any other.
    None,
    /// It passes a disk limit, but waits for the queue's capacity.
    DiskLimit,
    /// It passes the capacity and a disk limit.
    CapacityAndDiskLimit,
}

/// Returns the limits that a claim passes. `disk` is not called for an ordinary publish, which
/// therefore pays nothing for the exemptions of others.
#[inline]
pub fn exemption(claim: Claim, disk: impl FnOnce() -> DiskStanding) -> Exemption {
    let (is_granted, granted) = match claim {
        Claim::Disk(DiskPass::None) => return Exemption::None,
        Claim::Disk(DiskPass::Neutral) => (disk().is_held, Exemption::DiskLimit),
        Claim::Disk(DiskPass::Worker) => {
            let disk = disk();
            let has_allowance = disk.is_open_to_workers && !disk.is_beyond_allowance;
            (has_allowance, Exemption::DiskLimit)
        }
        Claim::Retry => (!disk().is_beyond_allowance, Exemption::CapacityAndDiskLimit),
    };
    if is_granted { granted } else { Exemption::None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_claim_passes_only_its_limits() {
        const NONE: Exemption = Exemption::None;
        const DISK: Exemption = Exemption::DiskLimit;
        const BOTH: Exemption = Exemption::CapacityAndDiskLimit;
        let claims = [
            Claim::Disk(DiskPass::None),
            Claim::Disk(DiskPass::Worker),
            Claim::Disk(DiskPass::Neutral),
            Claim::Retry,
        ];
        for ((is_held, is_open_to_workers, is_beyond_allowance), expected) in [
            ((false, false, false), [NONE, NONE, NONE, BOTH]),
            ((false, false, true), [NONE, NONE, NONE, NONE]),
            ((false, true, false), [NONE, DISK, NONE, BOTH]),
            ((false, true, true), [NONE, NONE, NONE, NONE]),
            ((true, false, false), [NONE, NONE, DISK, BOTH]),
            ((true, false, true), [NONE, NONE, DISK, NONE]),
            ((true, true, false), [NONE, DISK, DISK, BOTH]),
            ((true, true, true), [NONE, NONE, DISK, NONE]),
        ] {
            let disk = DiskStanding {
                is_held,
                is_open_to_workers,
                is_beyond_allowance,
            };
            let granted = claims.map(|claim| exemption(claim, || disk));
            assert_eq!(granted, expected, "{disk:?}");
        }
    }

    #[test]
    fn an_ordinary_publish_does_not_look_at_the_disk() {
        let granted = exemption(Claim::Disk(DiskPass::None), || panic!("it was asked"));
        assert_eq!(granted, Exemption::None);
    }

    #[test]
    fn neutral_work_needs_no_search_for_deliveries() {
        let neutral = DiskPass::strongest(true, || panic!("it was asked"));
        assert_eq!(neutral, DiskPass::Neutral);
        assert_eq!(DiskPass::strongest(false, || true), DiskPass::Worker);
        assert_eq!(DiskPass::strongest(false, || false), DiskPass::None);
    }
}
