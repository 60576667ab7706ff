//! Finds the policies that may match a name, without trying each of them.

use std::collections::BTreeSet;

use rustc_hash::FxHashMap;

use super::Policy;

/// Policies by the text with which their matching names begin.
#[derive(Default)]
pub(crate) struct PrefixIndex<'a> {
    /// Each policy has its position in the original order.
    by_prefix: FxHashMap<&'a str, Vec<(usize, &'a Policy)>>,
    prefix_lengths: BTreeSet<usize>,
}

impl<'a> PrefixIndex<'a> {
    pub(crate) fn of(policies: impl Iterator<Item = &'a Policy>) -> Self {
        let mut index = Self::default();
        for (at, policy) in policies.enumerate() {
            let prefix = policy.pattern.prefix();
            index
                .by_prefix
                .entry(prefix)
                .or_default()
                .push((at, policy));
            index.prefix_lengths.insert(prefix.len());
        }
        index
    }

    /// Returns the policies whose prefix the name has, in their original order.
    pub(crate) fn candidates(&self, name: &str) -> Vec<&'a Policy> {
        let mut found: Vec<(usize, &'a Policy)> = Vec::new();
        for &length in &self.prefix_lengths {
            if let Some(prefix) = name.get(..length)
                && let Some(policies) = self.by_prefix.get(prefix)
            {
                found.extend_from_slice(policies);
            }
        }
        found.sort_by_key(|(at, _)| *at);
        found.into_iter().map(|(_, policy)| policy).collect()
    }
}
