//! Copies of the incidents of other nodes, which outlast those nodes.

use std::collections::BTreeMap;

use management_api::Incident;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The most copies that are kept. Each has up to `INCIDENTS_KEPT_MAX` incidents.
const COPIES_MAX: usize = 16;

/// Identifies one start of one node.
type Run = u32;

/// The recent incidents of one start of one node. Field names are part of the format between nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct IncidentList {
    pub(crate) run: Run,
    /// Grows with each change of the list.
    pub(crate) version: u64,
    /// Oldest first, each with its wall time.
    pub(crate) incidents: Vec<(u64, Incident)>,
}

#[derive(Default)]
pub(crate) struct IncidentCopies(Mutex<BTreeMap<Run, IncidentList>>);

impl IncidentCopies {
    pub(crate) fn versions(&self) -> Vec<(Run, u64)> {
        Vec::from_iter(self.0.lock().values().map(|own| (own.run, own.version)))
    }

    /// Returns the lists of which `known` lacks the version.
    pub(crate) fn newer_than(&self, known: &[(Run, u64)]) -> Vec<IncidentList> {
        let copies = self.0.lock();
        let newer = copies
            .values()
            .filter(|own| is_newer((own.run, own.version), known));
        newer.cloned().collect()
    }

    /// Adds lists, and then keeps only the incidents that `is_kept` selects.
    pub(crate) fn merge(&self, lists: Vec<IncidentList>, is_kept: impl Fn(&Incident) -> bool) {
        let mut copies = self.0.lock();
        for list in lists {
            if copies
                .get(&list.run)
                .is_none_or(|own| own.version < list.version)
            {
                copies.insert(list.run, list);
            }
        }
        for list in copies.values_mut() {
            list.incidents.retain(|(_, own)| is_kept(own));
        }
        // Every node drops the same ones, so none is passed back and forth.
        let mut ages = Vec::from_iter(
            copies
                .values()
                .map(|own| (own.incidents.last().map(|last| last.0), own.run)),
        );
        ages.sort_unstable();
        for (_, run) in ages.iter().rev().skip(COPIES_MAX) {
            copies.remove(run);
        }
    }

    pub(crate) fn select(&self, is_wanted: impl Fn(&Incident) -> bool) -> Vec<(u64, Incident)> {
        let copies = self.0.lock();
        let all = copies.values().flat_map(|own| &own.incidents);
        all.filter(|(_, own)| is_wanted(own)).cloned().collect()
    }
}

/// Returns whether a list with this run and version has something that the known ones lack.
pub(crate) fn is_newer((run, version): (Run, u64), known: &[(Run, u64)]) -> bool {
    version > 0 && known.iter().all(|own| own.0 != run || own.1 < version)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(run: Run, version: u64) -> IncidentList {
        let incidents = vec![(u64::from(run) + version, Incident::default())];
        IncidentList {
            run,
            version,
            incidents,
        }
    }

    #[test]
    fn the_latest_version_of_the_latest_lists_is_kept() {
        let copies = IncidentCopies::default();
        copies.merge(Vec::from_iter((0..20).map(|run| list(run, 2))), |_| true);
        copies.merge(vec![list(19, 1), list(0, 2)], |_| true);
        assert_eq!(
            copies.versions(),
            Vec::from_iter((4..20).map(|run| (run, 2)))
        );
        assert!(copies.newer_than(&copies.versions()).is_empty());
        assert_eq!(copies.newer_than(&[(4, 2), (5, 1)]).len(), COPIES_MAX - 1);
    }
}
