//! Whom a queue holds, and what each of them has waiting in front of it: in the order of each channel, let in
//! round robin.
//!
//! Knows whose turn it is; not whether there is room. Every step costs the same however many are held, but
//! those that are about all of them.

use std::collections::VecDeque;

use broker_core::queue::HolderId;
use rustc_hash::FxHashMap;

/// Channels `H` and their messages `P`.
#[derive(Debug)]
pub(super) struct Lines<H, P> {
    held: FxHashMap<HolderId, Line<H, P>>,
    /// Those that have something waiting, the next first.
    turns: VecDeque<HolderId>,
}

/// One channel, and what it has waiting.
#[derive(Debug)]
pub(super) struct Line<H, P> {
    pub(super) holder: H,
    pub(super) parked: VecDeque<P>,
    /// The channel has ended, and is forgotten with its last message.
    has_ended: bool,
}

impl<H, P> Default for Lines<H, P> {
    fn default() -> Self {
        Self {
            held: FxHashMap::default(),
            turns: VecDeque::new(),
        }
    }
}

impl<H, P> Lines<H, P> {
    /// Whether nobody is held.
    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Whether anything waits.
    pub(super) fn any_parked(&self) -> bool {
        !self.turns.is_empty()
    }

    /// How many channels have something waiting.
    pub(super) fn waiting_channels(&self) -> usize {
        self.turns.len()
    }

    /// What a channel has waiting, oldest first.
    pub(super) fn parked_of(&self, id: HolderId) -> impl ExactSizeIterator<Item = &P> {
        let line = self.held.get(&id);
        line.map(|line| line.parked.iter()).unwrap_or_default()
    }

    /// Takes a channel's first message out of turn.
    pub(super) fn take_head_of(&mut self, id: HolderId) -> Option<P> {
        // The leader grants in the same round robin, so the channel is usually among the first.
        let turn = self.turns.iter().position(|turn| *turn == id)?;
        self.turns.remove(turn);
        self.turns.push_front(id);
        self.take_next()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Line<H, P>> {
        self.held.values()
    }

    /// The channel is held, with nothing waiting yet.
    pub(super) fn hold(&mut self, id: HolderId, holder: H) {
        self.held.entry(id).or_insert_with(|| Line {
            holder,
            parked: VecDeque::new(),
            has_ended: false,
        });
    }

    /// A message waits behind the others of its channel. Answers it when the channel is not held.
    pub(super) fn park(&mut self, id: HolderId, parked: P) -> Option<P> {
        let Some(line) = self.held.get_mut(&id) else {
            return Some(parked);
        };
        if line.parked.is_empty() {
            self.turns.push_back(id);
        }
        line.parked.push_back(parked);
        None
    }

    /// The message whose turn it is.
    pub(super) fn next(&self) -> Option<&P> {
        self.held.get(self.turns.front()?)?.parked.front()
    }

    /// Takes it out; its channel has its next turn after all others.
    pub(super) fn take_next(&mut self) -> Option<P> {
        let id = self.turns.pop_front()?;
        let line = self.held.get_mut(&id)?;
        let next = line.parked.pop_front();
        match (line.parked.is_empty(), line.has_ended) {
            (false, _) => self.turns.push_back(id),
            (true, true) => drop(self.held.remove(&id)),
            (true, false) => {}
        }
        next
    }

    /// Takes out what is at the head of its line and meets the condition.
    pub(super) fn take_heads(&mut self, mut meets: impl FnMut(&P) -> bool) -> Vec<P> {
        let mut taken = Vec::new();
        let Self { held, turns } = self;
        turns.retain(|id| {
            let Some(line) = held.get_mut(id) else {
                return false;
            };
            while line.parked.front().is_some_and(&mut meets) {
                taken.extend(line.parked.pop_front());
            }
            let (waits, has_ended) = (!line.parked.is_empty(), line.has_ended);
            if !waits && has_ended {
                held.remove(id);
            }
            waits
        });
        taken
    }

    /// Lets those go that have nothing waiting.
    pub(super) fn let_go_idle(&mut self, mut let_go: impl FnMut(&H)) {
        // Each turn is of another channel.
        if self.held.len() == self.turns.len() {
            return;
        }
        self.held.retain(|_, line| {
            let waits = !line.parked.is_empty();
            if !waits {
                let_go(&line.holder);
            }
            waits
        });
    }

    /// The channel has ended. What it has waiting comes in without it.
    pub(super) fn end(&mut self, id: HolderId) {
        match self.held.get_mut(&id) {
            Some(line) if !line.parked.is_empty() => line.has_ended = true,
            _ => drop(self.held.remove(&id)),
        }
    }

    /// The channel has gone with all that it had waiting, which is answered.
    pub(super) fn forget(&mut self, id: HolderId) -> Option<Line<H, P>> {
        let line = self.held.remove(&id)?;
        if !line.parked.is_empty() {
            self.turns.retain(|turn| *turn != id);
        }
        Some(line)
    }

    pub(super) fn into_lines(self) -> impl Iterator<Item = Line<H, P>> {
        self.held.into_values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANN: HolderId = HolderId(1);
    const BEN: HolderId = HolderId(2);
    const CAT: HolderId = HolderId(3);

    /// Ann has three messages waiting, Ben one, Cat none.
    fn three() -> Lines<&'static str, u32> {
        let mut lines = Lines::default();
        for (id, name) in [(ANN, "Ann"), (BEN, "Ben"), (CAT, "Cat")] {
            lines.hold(id, name);
        }
        for (id, parked) in [(ANN, 10), (ANN, 11), (BEN, 20), (ANN, 12)] {
            assert_eq!(lines.park(id, parked), None);
        }
        lines
    }

    fn rest(lines: &mut Lines<&str, u32>) -> Vec<u32> {
        std::iter::from_fn(|| lines.take_next()).collect()
    }

    #[test]
    fn each_channel_has_its_turn_and_keeps_its_order() {
        let mut lines = three();
        assert_eq!(lines.next(), Some(&10));
        assert_eq!(rest(&mut lines), [10, 20, 11, 12]);
        assert!(!lines.any_parked());
        assert!(!lines.is_empty());
    }

    #[test]
    fn who_waits_is_not_let_go() {
        let mut lines = three();
        let mut gone = Vec::new();
        lines.let_go_idle(|name| gone.push(*name));
        assert_eq!(gone, ["Cat"]);
        assert_eq!(lines.park(CAT, 30), Some(30), "not held any more");
        rest(&mut lines);
        lines.let_go_idle(|name| gone.push(*name));
        gone.sort_unstable();
        assert_eq!(gone, ["Ann", "Ben", "Cat"]);
        assert!(lines.is_empty());
    }

    #[test]
    fn only_heads_are_taken_out_of_turn() {
        let mut lines = three();
        assert_eq!(lines.take_heads(|parked| *parked != 11), [10, 20]);
        assert_eq!(rest(&mut lines), [11, 12]);
    }

    #[test]
    fn what_an_ended_channel_has_waiting_keeps_its_turns() {
        let mut lines = three();
        for id in [ANN, BEN, CAT] {
            lines.end(id);
        }
        assert_eq!(lines.iter().count(), 2, "Cat has nothing waiting");
        assert_eq!(lines.take_heads(|parked| *parked == 20), [20]);
        assert_eq!(rest(&mut lines), [10, 11, 12]);
        assert!(lines.is_empty());
    }

    #[test]
    fn who_has_gone_has_no_turn() {
        let mut lines = three();
        let left = lines.forget(ANN).unwrap();
        assert_eq!(left.parked, [10, 11, 12]);
        assert!(lines.forget(ANN).is_none());
        assert_eq!(rest(&mut lines), [20]);
    }
}
