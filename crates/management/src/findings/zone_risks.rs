//! The figures of the problem `zone-majority`.

use std::collections::BTreeMap;

use broker_core::placement::CriticalZone;

/// Why a cluster may not survive the loss of a zone.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct ZoneRisks {
    /// The numbers of the groups that depend on each zone.
    pub(crate) groups: BTreeMap<CriticalZone, Vec<u32>>,
    /// Empty if no node has a zone.
    pub(crate) nodes_without_zone: Vec<u64>,
    /// See `Metadata::ineffective_placement_tags`.
    pub(crate) ineffective_tags: Vec<String>,
}
