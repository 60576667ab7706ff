//! Groups the held dead letters of a queue by their route, so that a new queue or binding does not
//! make it read all of them again. One of each route is tried, and the others follow if it arrives.

use std::collections::{BTreeMap, BTreeSet};

use broker_core::queue::EntryId;

use crate::log::held_route::HeldRoute;

/// A target's room is unknown. With two, attempts grow while they succeed, and at most half are refused.
const FOLLOWERS_AFTER_REFUSAL: usize = 2;

#[derive(Default)]
pub(super) struct HeldRoutes {
    /// Those that are not being tried as followers. No set is empty.
    by_route: BTreeMap<HeldRoute, BTreeSet<EntryId>>,
    routes: BTreeMap<EntryId, HeldRoute>,
}

impl HeldRoutes {
    pub(super) fn add(&mut self, entry: EntryId, route: HeldRoute) {
        // New settings may have changed its route.
        self.remove(entry);
        self.routes.insert(entry, route);
        self.by_route.entry(route).or_default().insert(entry);
    }

    fn remove(&mut self, entry: EntryId) {
        if let Some(route) = self.routes.remove(&entry)
            && let Some(entries) = self.by_route.get_mut(&route)
        {
            entries.remove(&entry);
            if entries.is_empty() {
                self.by_route.remove(&route);
            }
        }
    }

    /// Returns each route with its oldest dead letter. Forgets those before it that have left the queue.
    pub(super) fn samples(
        &mut self,
        is_live: impl Fn(EntryId) -> bool,
    ) -> Vec<(HeldRoute, EntryId)> {
        let entries = self.by_route.values();
        let gone = entries.flat_map(|entries| entries.iter().take_while(|id| !is_live(**id)));
        for entry in Vec::from_iter(gone.copied()) {
            self.remove(entry);
        }
        let routes = self.by_route.iter();
        Vec::from_iter(routes.filter_map(|(route, entries)| Some((*route, *entries.first()?))))
    }

    pub(super) fn was_refused(&self, entry: EntryId) -> bool {
        (self.routes.get(&entry)).is_some_and(|route| route.is_refused())
    }

    /// Forgets a dead letter that has found a place, and returns those of its route that are tried next.
    pub(super) fn take_followers(
        &mut self,
        entry: EntryId,
        is_live: impl Fn(EntryId) -> bool,
    ) -> Vec<EntryId> {
        let mut followers = Vec::new();
        let Some(route) = self.routes.get(&entry).copied() else {
            return followers;
        };
        self.remove(entry);
        while (!route.is_refused() || followers.len() < FOLLOWERS_AFTER_REFUSAL)
            && let Some(next) = self.by_route.get(&route).and_then(BTreeSet::first).copied()
        {
            self.remove(next);
            if is_live(next) {
                self.routes.insert(next, route);
                followers.push(next);
            }
        }
        followers
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    #[test]
    fn one_dead_letter_of_each_route_is_tried_and_only_its_route_follows() {
        let mut held = HeldRoutes::default();
        let (odd, even) = (HeldRoute::Key(7), HeldRoute::Key(8));
        for (entry, route) in [(1, odd), (2, even), (3, odd), (4, even), (5, odd), (7, odd)] {
            held.add(EntryId(entry), route);
        }
        let samples = held.samples(|_| true);
        assert_eq!(samples, [(odd, EntryId(1)), (even, EntryId(2))]);
        let followers = held.take_followers(EntryId(1), |_| true);
        assert_eq!(followers, [3, 5, 7].map(EntryId));
        assert!(held.take_followers(EntryId(3), |_| true).is_empty());
        assert_eq!(held.samples(|id| id != EntryId(2)), [(even, EntryId(4))]);
    }

    #[test]
    fn refused_dead_letters_fill_any_room_in_order_with_few_more_refusals() {
        let (route, is_live) = (HeldRoute::Refused(0), |id: EntryId| id.0 % 10 < 4);
        let live = Vec::from_iter((0..1_000).map(EntryId).filter(|id| is_live(*id)));
        for room in [1, 2, 7, 100, 400] {
            let (mut held, mut arrived) = (HeldRoutes::default(), Vec::new());
            (0..1_000).for_each(|entry| held.add(EntryId(entry), route));
            while let Some(&(_, sample)) = held.samples(is_live).first() {
                let (mut tried, mut refusals) = (VecDeque::from([sample]), 0);
                let full = live.len().min(arrived.len() + room);
                while let Some(entry) = tried.pop_front() {
                    assert!(held.was_refused(entry));
                    if arrived.len() < full {
                        arrived.push(entry);
                        tried.extend(held.take_followers(entry, is_live));
                    } else {
                        refusals += 1;
                        held.add(entry, route);
                    }
                }
                assert!(arrived.len() == full && refusals <= room + 1, "{room}");
            }
            assert_eq!(arrived, live);
            assert!(held.routes.is_empty());
        }
    }
}
