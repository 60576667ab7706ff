//! Selects the policy of a queue or exchange again after some policies changed.
//!
//! The result is that of trying every policy in order, but only patterns that can alter it are
//! matched. Otherwise each policy of an import would match all earlier policies again.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Policy, PolicyList};

/// The names of policies that were created, replaced or deleted.
pub(crate) type PolicyNames = BTreeSet<Arc<str>>;

/// A list of policies, and which of them changed since its objects last selected one.
pub(crate) struct Reselection<'a> {
    list: &'a PolicyList,
    changed: &'a PolicyNames,
    /// The positions in `list` of the changed policies that exist, ascending.
    candidates: Vec<usize>,
}

impl<'a> Reselection<'a> {
    /// `list` must already contain the changes.
    pub(crate) fn new(list: &'a PolicyList, changed: &'a PolicyNames) -> Self {
        let positions = changed.iter().filter_map(|name| list.position(name));
        let mut candidates: Vec<usize> = positions.collect();
        candidates.sort_unstable();
        Self {
            list,
            changed,
            candidates,
        }
    }

    /// Returns the policy of an object whose policy was `previous` before the changes.
    pub(crate) fn select(
        &self,
        previous: Option<&str>,
        applies: impl Fn(&Policy) -> bool,
    ) -> Option<&'a Policy> {
        let list = self.list;
        if previous.is_some_and(|name| self.changed.contains(name)) {
            return list.ranked.iter().find(|policy| applies(policy));
        }
        // The unchanged policies before the previous one are known not to apply.
        let kept = previous.and_then(|name| list.position(name));
        let candidates = self.candidates.iter().copied();
        let winner = candidates
            .take_while(|at| kept.is_none_or(|kept| *at < kept))
            .find(|at| applies(&list.ranked[*at]));
        list.ranked.get(winner.or(kept)?)
    }

    /// Returns whether `selected` is another policy than `previous`, or was itself changed.
    pub(crate) fn differs(&self, previous: Option<&str>, selected: Option<&Policy>) -> bool {
        previous != selected.map(|policy| &*policy.name)
            || previous.is_some_and(|name| self.changed.contains(name))
    }
}
