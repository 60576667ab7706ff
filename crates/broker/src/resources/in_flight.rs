//! The node's in-flight budget, from which deliveries, stream blocks and links take their memory.
//! `broker_core::flow` has the rules.
//!
//! Memory is held as a [`Charge`]. Requests that are not admitted wait in the line of their
//! account. Only much smaller requests pass the first in a line, and only up to one whole budget, so that
//! it cannot starve. The budget's lock is taken after all others.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use broker_core::VhostName;
use broker_core::flow::{IN_FLIGHT_EXEMPT_BYTES, InFlightKind, InFlightUsage, in_flight_limit};
use parking_lot::Mutex;
use tokio::sync::oneshot;

pub(crate) type Account = (InFlightKind, VhostName);

/// A value for each [`InFlightKind`].
type ByKind = [u64; InFlightKind::ALL.len()];

/// The memory that a node's deliveries and links share.
#[derive(Debug, Default)]
pub struct InFlightBudget {
    accounts: Mutex<Accounts>,
    is_scarce: AtomicBool,
}

#[derive(Debug, Default)]
struct Accounts {
    limit: u64,
    used: u64,
    /// Has only the accounts that hold memory.
    held: BTreeMap<Account, u64>,
    /// Has only the accounts with requests.
    lines: BTreeMap<Account, VecDeque<Request>>,
    next_ticket: u64,
}

#[derive(Debug)]
struct Request {
    /// Orders the requests of all accounts.
    ticket: u64,
    bytes: u64,
    /// The bytes that later requests may still take before this one.
    passable_bytes: u64,
    granted: oneshot::Sender<Charge>,
}

impl Request {
    fn lets_pass(&self, bytes: u64) -> bool {
        bytes <= self.passable_bytes.min(self.bytes / 2)
    }
}

/// Memory that is taken from the [`InFlightBudget`] until this is dropped.
#[derive(Debug)]
pub struct Charge {
    budget: Arc<InFlightBudget>,
    account: Account,
    bytes: u64,
}

/// What one vhost holds of one kind of in-flight memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InFlightAccount {
    /// What the memory is used for.
    pub kind: InFlightKind,
    /// The vhost.
    pub vhost: VhostName,
    /// The bytes that it holds.
    pub bytes: u64,
    /// Whether a request waits for more.
    pub is_waiting: bool,
}

impl Accounts {
    fn held_by(&self, account: &Account) -> u64 {
        self.held.get(account).copied().unwrap_or(0)
    }

    fn resize(&mut self, account: &Account, before: u64, after: u64) {
        self.used = self.used + after - before;
        match self.held_by(account) + after - before {
            0 => self.held.remove(account),
            bytes => self.held.insert(account.clone(), bytes),
        };
    }

    fn beside_largest(&self) -> ByKind {
        let (mut others, mut largest) = (ByKind::default(), ByKind::default());
        for ((kind, _), bytes) in &self.held {
            let at = *kind as usize;
            others[at] += largest[at].min(*bytes);
            largest[at] = largest[at].max(*bytes);
        }
        others
    }

    fn usage(&self, account: &Account, beside_largest: &ByKind) -> InFlightUsage {
        InFlightUsage {
            limit: self.limit,
            used: self.used,
            own: self.held_by(account),
            beside_largest: beside_largest[account.0 as usize],
        }
    }

    fn is_waiting(&self, account: &Account) -> bool {
        let line = self.lines.get(account);
        line.is_some_and(|line| line.iter().any(|own| !own.granted.is_closed()))
    }

    fn admits(&self, account: &Account, bytes: u64) -> bool {
        let mut line = self.lines.get(account).into_iter().flatten();
        line.find(|own| !own.granted.is_closed())
            .is_none_or(|first| first.lets_pass(bytes))
            && self.usage(account, &self.beside_largest()).admits(bytes)
    }

    /// Charges bytes that pass the account's line, if it has one.
    fn take_out_of_turn(&mut self, account: &Account, bytes: u64) {
        if let Some(first) = self.lines.get_mut(account).and_then(VecDeque::front_mut) {
            // A withdrawn request lets anything pass.
            first.passable_bytes = first.passable_bytes.saturating_sub(bytes);
        }
        self.resize(account, 0, bytes);
    }

    /// Charges and returns a request that is admitted now, from the line that has waited longest.
    ///
    /// The smallest that may pass precedes the first even if both are admitted. Otherwise each large
    /// request would take all that the one before it has freed, and nothing would ever pass.
    fn grant_next(&mut self) -> Option<(Account, Request)> {
        self.lines.retain(|_, line| {
            while line.front().is_some_and(|own| own.granted.is_closed()) {
                line.pop_front();
            }
            !line.is_empty()
        });
        if self.lines.is_empty() {
            return None;
        }
        let beside_largest = self.beside_largest();
        let admitted = self.lines.iter().filter_map(|(account, line)| {
            let (first, usage) = (line.front()?, self.usage(account, &beside_largest));
            let (at, next) = line
                .iter()
                .enumerate()
                .filter(|(_, own)| first.lets_pass(own.bytes) && !own.granted.is_closed())
                .min_by_key(|(_, own)| own.bytes)
                .unwrap_or((0, first));
            usage
                .admits(next.bytes)
                .then_some((first.ticket, account, at))
        });
        let (account, at) = admitted
            .min()
            .map(|(_, account, at)| (account.clone(), at))?;
        let request = self.lines.get_mut(&account)?.remove(at)?;
        match at {
            0 => self.resize(&account, 0, request.bytes),
            _ => self.take_out_of_turn(&account, request.bytes),
        }
        Some((account, request))
    }
}

impl InFlightBudget {
    /// Changes the accounts, and then grants the requests that are admitted.
    fn change<R>(self: &Arc<Self>, change: impl FnOnce(&mut Accounts) -> R) -> R {
        let mut accounts = self.accounts.lock();
        let result = change(&mut accounts);
        let granted = Vec::from_iter(std::iter::from_fn(|| accounts.grant_next()));
        let is_scarce = accounts.used >= accounts.limit / 2 || !accounts.lines.is_empty();
        self.is_scarce.store(is_scarce, Ordering::Relaxed);
        drop(accounts);
        for (account, request) in granted {
            // If nobody waits any more, the charge is dropped, which takes the lock again.
            let _ = request.granted.send(self.charge(account, request.bytes));
        }
        result
    }

    fn charge(self: &Arc<Self>, account: Account, bytes: u64) -> Charge {
        Charge {
            budget: self.clone(),
            account,
            bytes,
        }
    }

    pub(crate) fn set_watermark(self: &Arc<Self>, watermark_bytes: Option<u64>) {
        self.change(|accounts| accounts.limit = in_flight_limit(watermark_bytes));
    }

    /// Returns the size of the budget in bytes.
    pub fn limit(&self) -> u64 {
        self.accounts.lock().limit
    }

    /// Returns whether half of the budget is used, or a request waits. Until then every small
    /// amount is admitted.
    #[inline]
    pub(crate) fn is_scarce(&self) -> bool {
        self.is_scarce.load(Ordering::Relaxed)
    }

    /// Returns the size from which a delivery must reserve its memory. Smaller ones are charged
    /// together, at the end of their dispatch slice.
    #[inline]
    pub(crate) fn reserve_from_bytes(&self) -> u64 {
        if self.is_scarce() {
            0
        } else {
            IN_FLIGHT_EXEMPT_BYTES
        }
    }

    /// Returns a charge of no bytes, for memory whose size is known only once it is allocated.
    pub fn empty_charge(self: &Arc<Self>, kind: InFlightKind, vhost: &VhostName) -> Charge {
        self.charge((kind, vhost.clone()), 0)
    }

    /// Takes memory if that is possible without waiting.
    pub fn try_take(
        self: &Arc<Self>,
        kind: InFlightKind,
        vhost: &VhostName,
        bytes: u64,
    ) -> Option<Charge> {
        let account = (kind, vhost.clone());
        let is_admitted = self.change(|accounts| {
            let is_admitted = accounts.admits(&account, bytes);
            if is_admitted {
                accounts.take_out_of_turn(&account, bytes);
            }
            is_admitted
        });
        is_admitted.then(|| self.charge(account, bytes))
    }

    /// Requests memory. The result receives it in turn, and dropping that withdraws the request.
    /// It never receives an error while the budget exists.
    pub fn request(
        self: &Arc<Self>,
        kind: InFlightKind,
        vhost: &VhostName,
        bytes: u64,
    ) -> oneshot::Receiver<Charge> {
        let (granted, receiver) = oneshot::channel();
        self.change(|accounts| {
            accounts.next_ticket += 1;
            let line = accounts.lines.entry((kind, vhost.clone())).or_default();
            if line.len() == line.capacity() {
                line.retain(|own| !own.granted.is_closed());
            }
            line.push_back(Request {
                ticket: accounts.next_ticket,
                bytes,
                passable_bytes: accounts.limit,
                granted,
            });
        });
        receiver
    }

    /// Returns whether a request of this account waits.
    pub(crate) fn is_waiting(&self, kind: InFlightKind, vhost: &VhostName) -> bool {
        self.accounts.lock().is_waiting(&(kind, vhost.clone()))
    }

    /// Returns the accounts whose memory is needed back, in order: those that exceed the whole
    /// budget, those with a waiting request, and all of a kind that denies one its minimum share.
    pub(crate) fn contended(&self) -> Vec<Account> {
        let accounts = self.accounts.lock();
        let beside_largest = accounts.beside_largest();
        let mut is_denied = [false; InFlightKind::ALL.len()];
        for account in accounts.lines.keys() {
            is_denied[account.0 as usize] |= accounts.is_waiting(account)
                && accounts.usage(account, &beside_largest).is_below_minimum();
        }
        let contended = accounts.held.iter().filter(|&(account, bytes)| {
            *bytes > accounts.limit || accounts.is_waiting(account) || is_denied[account.0 as usize]
        });
        contended.map(|(account, _)| account.clone()).collect()
    }

    /// Returns the accounts that hold memory or wait for it, the largest first.
    pub fn accounts(&self) -> Vec<InFlightAccount> {
        let accounts = self.accounts.lock();
        let lines = accounts.lines.keys();
        let only_waiting = lines.filter(|account| !accounts.held.contains_key(*account));
        let all = accounts.held.keys().chain(only_waiting);
        let mut all = Vec::from_iter(all.map(|account| InFlightAccount {
            kind: account.0,
            vhost: account.1.clone(),
            bytes: accounts.held_by(account),
            is_waiting: accounts.is_waiting(account),
        }));
        all.sort_by_key(|account| std::cmp::Reverse(account.bytes));
        all
    }
}

impl Charge {
    /// Sets the size without asking, for memory that is already allocated.
    pub fn set(&mut self, bytes: u64) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if before != bytes {
            let account = &self.account;
            self.budget
                .change(|accounts| accounts.resize(account, before, bytes));
        }
    }

    /// Returns whether the account has used up its share, so that the holder must not grow.
    pub fn is_scarce(&self) -> bool {
        let (budget, bytes) = (&self.budget, IN_FLIGHT_EXEMPT_BYTES);
        budget.is_scarce() && {
            let accounts = budget.accounts.lock();
            accounts.is_waiting(&self.account) || !accounts.admits(&self.account, bytes)
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn account(&self) -> &Account {
        &self.account
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use broker_core::flow::InFlightKind::{Deliveries, StreamBlocks};

    use super::*;

    const MIB: u64 = 1 << 20;

    fn budget_of_32_mib() -> (Arc<InFlightBudget>, VhostName) {
        let budget = Arc::<InFlightBudget>::default();
        budget.set_watermark(Some(128 * MIB));
        (budget, VhostName::new("a"))
    }

    #[test]
    fn in_flight_requests_are_granted_in_order_and_can_be_withdrawn() {
        let (budget, vhost) = budget_of_32_mib();
        let first = budget.try_take(Deliveries, &vhost, 12 * MIB).unwrap();
        let withdrawn = budget.request(Deliveries, &vhost, 12 * MIB);
        let mut second = budget.request(Deliveries, &vhost, 12 * MIB);
        assert!(budget.try_take(Deliveries, &vhost, 7 * MIB).is_none());
        assert_eq!(budget.contended(), [(Deliveries, vhost.clone())]);
        drop(withdrawn);
        assert!(second.try_recv().is_err());
        drop(first);
        assert_eq!(second.try_recv().unwrap().bytes(), 12 * MIB);
        assert!(budget.accounts().is_empty());
    }

    #[test]
    fn small_requests_pass_a_large_one_but_cannot_starve_it() {
        let (budget, vhost) = budget_of_32_mib();
        let _held = budget.try_take(Deliveries, &vhost, 12 * MIB).unwrap();
        let _large = budget.request(Deliveries, &vhost, 12 * MIB);
        for _ in 0..16 {
            assert!(budget.try_take(Deliveries, &vhost, MIB).is_some());
            assert!(budget.request(Deliveries, &vhost, MIB).try_recv().is_ok());
        }
        assert!(budget.try_take(Deliveries, &vhost, MIB).is_none());
    }

    #[test]
    fn freed_memory_goes_to_the_smallest_request_when_large_ones_fill_the_share() {
        let (budget, vhost) = budget_of_32_mib();
        let request = |bytes| budget.request(Deliveries, &vhost, bytes);
        let _other = budget.try_take(StreamBlocks, &vhost, 28 * MIB).unwrap();
        let held = budget.try_take(Deliveries, &vhost, 8 * MIB).unwrap();
        let [mut large, mut medium, mut small] = [8 * MIB, 4 * MIB, MIB].map(request);
        assert!(small.try_recv().is_err());
        drop(held);
        let passed = (small.try_recv().unwrap(), medium.try_recv().unwrap());
        assert!(large.try_recv().is_err());
        drop(passed);
        assert!(large.try_recv().is_ok());
    }

    #[test]
    fn one_in_flight_account_stops_no_other_vhost_or_kind() {
        let (budget, vhost) = budget_of_32_mib();
        let _oversized = budget.try_take(Deliveries, &vhost, 100 * MIB).unwrap();
        assert!(budget.try_take(Deliveries, &vhost, 1).is_none());
        assert!(budget.try_take(StreamBlocks, &vhost, 16 * MIB).is_some());
        let other = budget.try_take(Deliveries, &VhostName::new("b"), 16 * MIB);
        assert!(other.is_some());
        let _third = budget.request(Deliveries, &VhostName::new("c"), 16 * MIB);
        assert_eq!(budget.contended().len(), 2);
    }
}
