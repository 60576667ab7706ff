//! Groups the held dead letters of a queue by their route, so that a new queue or binding does not
//! make it read all of them again. One of each route is tried, and the others follow if it arrives.

use std::collections::{BTreeMap, BTreeSet};

use broker_core::queue::EntryId;

#[derive(Default)]
pub(super) struct HeldRoutes {
    /// No set is empty.
    by_route: BTreeMap<u64, BTreeSet<EntryId>>,
    routes: BTreeMap<EntryId, u64>,
}

impl HeldRoutes {
    pub(super) fn add(&mut self, entry: EntryId, route: u64) {
        // New settings may have changed its route.
        self.remove(entry);
        self.routes.insert(entry, route);
        self.by_route.entry(route).or_default().insert(entry);
    }

    fn remove(&mut self, entry: EntryId) -> Option<u64> {
        let route = self.routes.remove(&entry)?;
        let entries = self.by_route.get_mut(&route)?;
        entries.remove(&entry);
        if entries.is_empty() {
            self.by_route.remove(&route);
        }
        Some(route)
    }

    /// Returns each route with its oldest dead letter. Forgets those before it that have left the queue.
    pub(super) fn samples(&mut self, is_live: impl Fn(EntryId) -> bool) -> Vec<(u64, EntryId)> {
        let entries = self.by_route.values();
        let gone = entries.flat_map(|entries| entries.iter().take_while(|id| !is_live(**id)));
        for entry in Vec::from_iter(gone.copied()) {
            self.remove(entry);
        }
        let routes = self.by_route.iter();
        Vec::from_iter(routes.filter_map(|(route, entries)| Some((*route, *entries.first()?))))
    }

    /// Forgets a dead letter that has found a place, and takes the others of its route.
    pub(super) fn take_followers(&mut self, entry: EntryId) -> Vec<EntryId> {
        let route = self.remove(entry);
        let followers = route.and_then(|route| self.by_route.remove(&route));
        let followers = Vec::from_iter(followers.into_iter().flatten());
        for follower in &followers {
            self.routes.remove(follower);
        }
        followers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_dead_letter_of_each_route_is_tried_and_only_its_route_follows() {
        let mut held = HeldRoutes::default();
        for (entry, route) in [(1, 7), (2, 8), (3, 7), (4, 8), (5, 7)] {
            held.add(EntryId(entry), route);
        }
        assert_eq!(held.samples(|_| true), [(7, EntryId(1)), (8, EntryId(2))]);
        assert_eq!(held.take_followers(EntryId(1)), [3, 5].map(EntryId));
        assert!(held.take_followers(EntryId(3)).is_empty());
        assert_eq!(held.samples(|id| id != EntryId(2)), [(8, EntryId(4))]);
    }
}
