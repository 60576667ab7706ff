//! The node's metadata store: one `Metadata` value that only committed entries of the metadata
//! group change.
//!
//! [`MetadataStore::propose`] encodes a change and stages it in the group's log.
//! [`MetadataStore::apply_entry`] applies it once it is durable, and its outcome is sent back to
//! the caller that proposed it. In a cluster, `proposal` retries a change that was lost. Readers
//! take a short lock and never hold it across an await.
//!
//! Publishers are readers, so no change may keep them out for long. A large one is applied to a copy,
//! which then replaces the metadata, and a change that waits for a slow reader lets others pass.

mod json;
mod propagation;
mod proposal;
#[cfg(test)]
mod replay_tests;
mod upcoming;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use broker_core::audit::Actor;
use broker_core::metadata::{
    Metadata, MetadataChange, MetadataEvent, MetadataOutcome, MetadataSnapshot,
};
use broker_core::{Refusal, UserName, pattern, value_checks};
use cluster::Staging;
use parking_lot::{MappedRwLockReadGuard, Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};

use self::propagation::Propagation;
use self::proposal::{AttemptEvent, MetadataProposer};
use self::upcoming::UpcomingQueues;
use crate::base::error::OpenError;
use crate::base::offload;
use crate::migrate::revision;

pub(crate) use self::proposal::PROBE;
pub use broker_core::metadata::FILE_REVISIONS_PREFIX;

/// A change that passes over this many objects is applied to a copy of the metadata.
const LARGE_CHANGE_OBJECTS: usize = 5_000;
/// About the bytes of a logged change that take as long to decode as one queue takes to process.
const LOGGED_BYTES_PER_OBJECT: u64 = 64;

/// How long a change keeps new readers out while it waits for the earlier ones.
const WRITE_WAIT: Duration = Duration::from_millis(20);
/// How long it then lets them in.
const WRITE_PAUSE: Duration = Duration::from_millis(2);
/// After this many pauses it waits to the end, so that slow readers cannot put it off for ever.
const WRITE_PAUSES_MAX: usize = 20;

/// The log index at which a change was applied (0 if it was not applied), and its outcome.
pub(crate) type ProposalResult = (u64, Result<MetadataOutcome, Refusal>);

/// Sends the result of a change to the caller that proposed it.
pub(crate) struct ResultSender {
    sender: oneshot::Sender<ProposalResult>,
    /// A share of `MetadataStore::pending_removals`, unless the change is a declaration.
    _removal: Option<Arc<()>>,
}

impl ResultSender {
    pub(crate) fn send(self, result: ProposalResult) {
        // The caller may have stopped waiting.
        let _ = self.sender.send(result);
    }
}

/// What the audit trail needs to know about a change, apart from its outcome. It stays in the memory
/// of the proposing node, so neither another node nor a replay records the change again.
#[derive(Clone)]
pub(crate) struct ChangeOrigin {
    pub(crate) actor: Actor,
    /// The users that the change replaces with the password hash that they already have.
    pub(crate) kept_passwords: Vec<UserName>,
}

/// Identifies who waits for a proposed change.
pub(crate) enum ProposalWaiter {
    /// A caller on a standalone node. It is notified when the entry that was staged for it is
    /// applied.
    Local(ResultSender, ChangeOrigin),
    /// A proposal of a cluster member. It is notified when this node applies the change with this
    /// ticket, no matter which node appended the entry.
    Ticket(u64),
}

/// A flag in the length of a logged change. It is set if the proposing node and its ticket follow.
///
/// ```text
/// entry  = change*
/// change = length u32 · JSON
///        | length u32 with the highest bit · node u64 · ticket u64 · JSON
/// ```
const HAS_TICKET: u32 = 1 << 31;
const CHANGE_HEADER_BYTES_MAX: u64 = 20;

pub(crate) struct MetadataStore {
    state: RwLock<AppliedMetadata>,
    /// Held while an entry is applied. An entry may contain several changes, and a checkpoint must
    /// never include only some of them.
    applying: Mutex<()>,
    /// Copy of `Metadata::version`, so that caches can be checked without the lock.
    version: AtomicU64,
    /// Starts at 1 and counts the changes since, for tasks that follow the metadata.
    changes: watch::Sender<u64>,
    staging: OnceLock<Arc<Staging<ProposalWaiter>>>,
    /// The most bytes of a log entry that this node proposes.
    entry_bytes_max: AtomicU64,
    /// `None` on a standalone node.
    pub(crate) proposer: Option<Arc<MetadataProposer>>,
    /// `None` on a standalone node.
    propagation: Option<Propagation>,
    /// Shared with each pending proposal of this node that may remove something.
    pending_removals: Arc<()>,
    pub(crate) upcoming: UpcomingQueues,
}

struct AppliedMetadata {
    metadata: Metadata,
    /// The index of the last log entry that has been applied to `metadata`.
    applied: u64,
}

/// The checkpoint format of the whole metadata. New fields must have defaults.
#[derive(Serialize)]
struct SnapshotRef<'a> {
    format: u32,
    applied: u64,
    metadata: &'a MetadataSnapshot,
}

#[derive(Deserialize)]
struct Snapshot {
    format: u32,
    applied: u64,
    metadata: Metadata,
}

const SNAPSHOT_FORMAT: u32 = 1;

impl MetadataStore {
    pub(crate) fn new(metadata: Metadata, proposer_id: Option<u64>) -> Self {
        pattern::on_step_limit(log_step_limit);
        let version = AtomicU64::new(metadata.version());
        Self {
            state: RwLock::new(AppliedMetadata {
                metadata,
                applied: 0,
            }),
            applying: Mutex::default(),
            version,
            changes: watch::Sender::new(1),
            staging: OnceLock::new(),
            entry_bytes_max: AtomicU64::new(u64::MAX),
            proposer: proposer_id.map(|node| Arc::new(MetadataProposer::new(node))),
            propagation: proposer_id.map(|_| Propagation::new()),
            pending_removals: Arc::default(),
            upcoming: UpcomingQueues::new(),
        }
    }

    /// Sets the size from which the log would refuse an entry.
    pub(crate) fn limit_entries(&self, bytes_max: u64) {
        self.entry_bytes_max.store(bytes_max, Ordering::Relaxed);
    }

    /// Returns the most bytes that the parts of a compound change should have together. The rest of the
    /// entry is for the change around them, and for others that share it.
    pub(crate) fn parts_bytes_max(&self) -> u64 {
        self.entry_bytes_max.load(Ordering::Relaxed) / 8 * 7
    }

    /// Replaces the state with that of a checkpoint.
    pub(crate) fn restore(&self, blob: &[u8]) -> Result<(), OpenError> {
        let snapshot: Snapshot = json::read_checkpoint(blob).map_err(OpenError::metadata)?;
        if snapshot.format != SNAPSHOT_FORMAT {
            return Err(OpenError::MetadataFormat {
                found: snapshot.format,
            });
        }
        if let Some(propagation) = &self.propagation {
            propagation.record_all(snapshot.applied);
        }
        let _whole = self.applying.lock();
        let mut state = self.write();
        let replaced = std::mem::replace(&mut state.metadata, snapshot.metadata);
        state.applied = snapshot.applied;
        self.version
            .store(state.metadata.version(), Ordering::Release);
        drop(state);
        drop(replaced);
        self.changes.send_modify(|count| *count += 1);
        Ok(())
    }

    pub(crate) fn open(&self, staging: Arc<Staging<ProposalWaiter>>) {
        let opened = self.staging.set(staging);
        debug_assert!(opened.is_ok(), "the metadata group is opened once");
    }

    pub(crate) fn read(&self) -> MappedRwLockReadGuard<'_, Metadata> {
        RwLockReadGuard::map(self.state.read(), |state| &state.metadata)
    }

    fn write(&self) -> RwLockWriteGuard<'_, AppliedMetadata> {
        for _ in 0..WRITE_PAUSES_MAX {
            if let Some(state) = self.state.try_write_for(WRITE_WAIT) {
                return state;
            }
            std::thread::sleep(WRITE_PAUSE);
        }
        self.state.write()
    }

    /// Returns the event of a declaration that would modify nothing, if no node can serve clients without
    /// its object. The caller has checked that this node has missed no acknowledged change.
    pub(crate) fn redeclaration(&self, change: &MetadataChange) -> Option<MetadataEvent> {
        // In a cluster, the leader of a queue proposes its deletion, and this node may not have it yet.
        let may_remove = self.proposer.is_some() || Arc::strong_count(&self.pending_removals) > 1;
        let event = self.read().redeclaration(change)?;
        // A client that has just left its temporary queue declares the exchange again before it binds the
        // next one. That must follow the deletion of the queue, which takes the exchange with it.
        let may_be_deleted = may_remove
            && matches!(&event, MetadataEvent::ExchangeDeclared { record, .. } if record.auto_delete);
        let propagation = self.propagation.as_ref();
        let is_everywhere = propagation.is_none_or(|nodes| nodes.have_object_of(&event));
        (is_everywhere && !may_be_deleted).then_some(event)
    }

    /// Records that no node can hold a lease without having applied the log up to `index`.
    pub(crate) fn on_barrier_passed(&self, index: u64) {
        if let Some(propagation) = &self.propagation {
            propagation.reach(index);
        }
    }

    /// Returns a number that changes whenever the metadata changes.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Returns a counter that increases after each change.
    pub(crate) fn watch(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Refuses a change that adds a pattern which is too large or too slow. The patterns are tried
    /// on a blocking thread and without the lock, so that no other client waits.
    pub(crate) async fn check_patterns(&self, change: &MetadataChange) -> Result<(), Refusal> {
        let patterns = self.read().new_patterns(change);
        if patterns.is_empty() {
            return Ok(());
        }
        let checked = tokio::task::spawn_blocking(move || patterns.check()).await;
        checked.map_err(|error| Refusal::Broken {
            what: format!("failed to check the patterns of a change: {error}").into(),
        })?
    }

    /// Proposes a change that `author` requested. The result is sent when the change is durable and
    /// applied.
    ///
    /// `is_up_to_date` returns whether this node is in contact with a majority. It is called only if
    /// the change depends on it.
    pub(crate) fn propose(
        &self,
        change: &MetadataChange,
        author: Option<&UserName>,
        origin: ChangeOrigin,
        is_up_to_date: impl FnOnce() -> bool,
    ) -> oneshot::Receiver<ProposalResult> {
        let (sender, receiver) = oneshot::channel();
        let is_declaration = matches!(
            change,
            MetadataChange::DeclareQueue(_)
                | MetadataChange::DeclareExchange { .. }
                | MetadataChange::Bind { .. }
        );
        let sender = ResultSender {
            sender,
            _removal: (!is_declaration).then(|| Arc::clone(&self.pending_removals)),
        };
        let checked = match change.needed_feature() {
            Some((feature, what)) => self.read().require_feature(feature, what),
            None => Ok(()),
        };
        let checked = checked.and_then(|()| value_checks::check_change(change));
        if let Err(refusal) = checked {
            sender.send((0, Err(refusal)));
            return receiver;
        }
        let Some(staging) = self.staging.get() else {
            return receiver;
        };

        let limit = self.entry_bytes_max.load(Ordering::Relaxed);
        let write = || json::write_change(change, author);
        match offload::in_place(change.parts().len() as u64, write) {
            Ok(bytes) if bytes.len() as u64 + CHANGE_HEADER_BYTES_MAX > limit => {
                sender.send((
                    0,
                    Err(Refusal::ChangeTooLarge {
                        bytes: bytes.len() as u64,
                        limit,
                    }),
                ));
            }
            Ok(bytes) if let Some(proposer) = &self.proposer => {
                proposer.propose(staging, (change, bytes), origin, is_up_to_date(), sender);
            }
            Ok(bytes) => {
                staging.stage(true, Some(ProposalWaiter::Local(sender, origin)), |batch| {
                    batch.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
                    batch.extend_from_slice(&bytes);
                })
            }
            Err(error) => tracing::error!(%error, "failed to encode a metadata change"),
        }
        receiver
    }

    /// Notifies the pending proposals that a snapshot from another member was installed. The
    /// snapshot may contain their changes, whose entries this node will then never apply.
    pub(crate) fn on_snapshot_installed(&self) {
        self.proposer
            .iter()
            .for_each(|proposer| proposer.on_snapshot_installed());
    }

    /// Returns the origin of an applied change, if this run of this node proposed it.
    pub(crate) fn take_origin(&self, (node, ticket): ChangeTicket) -> Option<ChangeOrigin> {
        let proposer = self.proposer.as_ref().filter(|own| own.node == node)?;
        proposer.take_origin(ticket)
    }

    /// Sends the result of an applied change to its waiting proposal, if this node proposed it.
    pub(crate) fn complete_proposal(&self, (node, ticket): ChangeTicket, result: ProposalResult) {
        if let Some(proposer) = self
            .proposer
            .as_ref()
            .filter(|proposer| proposer.node == node)
        {
            proposer.notify(ticket, AttemptEvent::Applied(result));
        }
    }

    /// Applies the changes of one log entry, and calls `each` with every change and its outcome.
    pub(crate) fn apply_entry(
        &self,
        index: u64,
        payload: &[u8],
        each: impl FnMut(&MetadataChange, Result<MetadataOutcome, Refusal>, Option<ChangeTicket>),
    ) {
        self.apply_entry_with(index, payload, |_| {}, each);
    }

    /// Like [`Self::apply_entry`], and first calls `register` with the events of each accepted change. If
    /// that is applied to a copy, readers do not see it yet, so none of them routes to a queue that is
    /// not registered.
    pub(crate) fn apply_entry_with(
        &self,
        index: u64,
        payload: &[u8],
        register: impl Fn(&[MetadataEvent]),
        mut each: impl FnMut(&MetadataChange, Result<MetadataOutcome, Refusal>, Option<ChangeTicket>),
    ) {
        let _whole = self.applying.lock();
        let mut rest = payload;
        while let Some((change_ticket, bytes, after)) = next_change(rest) {
            rest = after;

            let objects = bytes.len() as u64 / LOGGED_BYTES_PER_OBJECT;
            match offload::in_place(objects, || json::read_change(bytes)) {
                Ok(change) => {
                    let copy_size = self.copy_size_for(&change);
                    offload::in_place(copy_size.unwrap_or(0) as u64, || {
                        let needs_copy = copy_size.is_some();
                        let outcome =
                            self.apply_change(index, &change, bytes, needs_copy, &register);
                        self.changes.send_modify(|count| *count += 1);
                        each(&change, outcome, change_ticket);
                    });
                }
                Err(error) => {
                    tracing::error!(index, %error, "failed to decode a metadata change");
                    let what = format!(
                        "the metadata change cannot be decoded and was not applied: {error}"
                    );
                    each(
                        &MetadataChange::DropTransient { node: None },
                        Err(Refusal::Broken { what: what.into() }),
                        change_ticket,
                    );
                }
            }
        }
        if !rest.is_empty() {
            tracing::error!(index, "failed to decode a metadata change: it is truncated");
        }
    }

    /// Returns the objects of the copy that a change needs, or `None` if it is applied under the lock.
    fn copy_size_for(&self, change: &MetadataChange) -> Option<usize> {
        // Nobody waits for a replay that precedes the opening of the group.
        self.staging.get()?;
        let metadata = self.read();
        let touched = metadata.objects_touched(change);
        (change.is_compound() || touched >= LARGE_CHANGE_OBJECTS)
            .then(|| touched.max(metadata.queue_count() + metadata.binding_count()))
    }

    /// Applies one change, which was logged as `json`. No other change can come in between two of its
    /// locks, because the caller holds `applying`.
    fn apply_change(
        &self,
        index: u64,
        change: &MetadataChange,
        json: &[u8],
        needs_copy: bool,
        register: &dyn Fn(&[MetadataEvent]),
    ) -> Result<MetadataOutcome, Refusal> {
        let author = json::read_author(json, change);
        let checked = revision::check(&self.read(), change, json);
        checked.inspect_err(|_| self.finish_change(self.write(), index))?;
        if needs_copy {
            self.apply_to_copy(index, change, author.as_ref(), register)
        } else {
            self.apply_in_place(index, change, author.as_ref(), register)
        }
    }

    fn apply_in_place(
        &self,
        index: u64,
        change: &MetadataChange,
        author: Option<&UserName>,
        register: &dyn Fn(&[MetadataEvent]),
    ) -> Result<MetadataOutcome, Refusal> {
        let mut state = self.write();
        let outcome = state.metadata.apply_as(change, author);
        if let (Some(propagation), Ok(outcome)) = (&self.propagation, &outcome) {
            propagation.record(index, &outcome.events);
        }
        self.finish_change(state, index);
        outcome.inspect(|outcome| register(&outcome.events))
    }

    /// Takes the write lock only to exchange two values.
    fn apply_to_copy(
        &self,
        index: u64,
        change: &MetadataChange,
        author: Option<&UserName>,
        register: &dyn Fn(&[MetadataEvent]),
    ) -> Result<MetadataOutcome, Refusal> {
        let before = self.read();
        let first_new_queue = before.next_queue_id();
        let applied = before.apply_to_copy(change, author);
        drop(before);
        let (after, outcome) = applied.inspect_err(|_| self.finish_change(self.write(), index))?;
        if let Some(propagation) = &self.propagation {
            propagation.record(index, &outcome.events);
        }
        self.upcoming.set(first_new_queue, &outcome.events);
        register(&outcome.events);
        let mut state = self.write();
        let replaced = std::mem::replace(&mut state.metadata, after);
        self.finish_change(state, index);
        self.upcoming.clear();
        drop(replaced);
        Ok(outcome)
    }

    /// Records that a change of the entry at `index` has been applied or refused, and releases the lock.
    fn finish_change(&self, mut state: RwLockWriteGuard<'_, AppliedMetadata>, index: u64) {
        state.applied = state.applied.max(index);
        self.version
            .store(state.metadata.version(), Ordering::Release);
    }

    /// Returns whether the entry has already been applied, for example because the restored
    /// checkpoint includes it.
    pub(crate) fn covers(&self, index: u64) -> bool {
        index <= self.applied_index()
    }

    /// Returns the index of the last applied change.
    pub(crate) fn applied_index(&self) -> u64 {
        self.state.read().applied
    }

    /// Encodes the metadata, and returns the index that it covers. That takes seconds with a million
    /// queues, so changes go on meanwhile.
    pub(crate) fn checkpoint(&self, out: &mut Vec<u8>) -> Option<u64> {
        let (applied, unsorted) = {
            let _whole = self.applying.lock();
            let state = self.state.read();
            (state.applied, state.metadata.unsorted_snapshot())
        };
        let snapshot = SnapshotRef {
            format: SNAPSHOT_FORMAT,
            applied,
            metadata: &unsorted.sort(),
        };
        match serde_json::to_writer(out, &snapshot) {
            Ok(()) => Some(applied),
            Err(error) => {
                tracing::error!(%error, "failed to encode the metadata checkpoint");
                None
            }
        }
    }

    /// Reports that the group did not confirm the commit of these changes. In a cluster, their
    /// proposals go on to find out whether they were applied, and retry them if not.
    pub(crate) fn on_abandoned(&self, waiting: &[ProposalWaiter]) {
        let Some(proposer) = &self.proposer else {
            return;
        };
        for waiting in waiting {
            if let ProposalWaiter::Ticket(ticket) = waiting {
                proposer.notify(*ticket, AttemptEvent::Abandoned);
            }
        }
    }

    /// Returns whether a proposal still waits for this change.
    pub(crate) fn is_pending(&self, waiter: &ProposalWaiter) -> bool {
        match (waiter, &self.proposer) {
            (ProposalWaiter::Ticket(ticket), Some(proposer)) => proposer.is_pending(*ticket),
            _ => true,
        }
    }
}

fn log_step_limit(text: &str, name: &str) {
    tracing::warn!(
        pattern = ?text,
        name = ?name,
        steps = pattern::BACKTRACK_STEPS_MAX,
        "a policy or permission pattern reached the step limit and was treated as not matching; \
         simplify the pattern (logged once per pattern)"
    );
}

/// The node that proposed a change, and the ticket of the attempt.
type ChangeTicket = (u64, u64);

/// Splits the next change off an entry. Returns its ticket, its JSON and the rest of the
/// entry.
fn next_change(entry: &[u8]) -> Option<(Option<ChangeTicket>, &[u8], &[u8])> {
    let (len, mut rest) = entry.split_first_chunk::<4>()?;
    let len = u32::from_le_bytes(*len);
    let mut proposer_id = None;
    if len & HAS_TICKET != 0 {
        let (node, after) = rest.split_first_chunk::<8>()?;
        let (ticket, after) = after.split_first_chunk::<8>()?;
        proposer_id = Some((u64::from_le_bytes(*node), u64::from_le_bytes(*ticket)));
        rest = after;
    }
    let (bytes, rest) = rest.split_at_checked((len & !HAS_TICKET) as usize)?;
    Some((proposer_id, bytes, rest))
}

/// Returns the nodes that proposed the changes of an entry.
pub(crate) fn proposing_nodes(entry: &[u8]) -> BTreeSet<u64> {
    let mut proposers = BTreeSet::new();
    let mut rest = entry;
    while let Some((written, _, after)) = next_change(rest) {
        rest = after;
        proposers.extend(written.map(|(node, _)| node));
    }
    proposers
}

fn stage_with_ticket(staging: &Staging<ProposalWaiter>, node: u64, ticket: u64, change: &[u8]) {
    staging.stage(true, Some(ProposalWaiter::Ticket(ticket)), |batch| {
        batch.extend_from_slice(&(change.len() as u32 | HAS_TICKET).to_le_bytes());
        batch.extend_from_slice(&node.to_le_bytes());
        batch.extend_from_slice(&ticket.to_le_bytes());
        batch.extend_from_slice(change);
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_that_cannot_be_read_is_reported_as_failed() {
        let value = format!("{}{}", "[".repeat(127), "]".repeat(127));
        let change = format!(r#"{{"change":"set_global_parameter","name":"p","value":{value}}}"#);
        let mut entry = (change.len() as u32).to_le_bytes().to_vec();
        entry.extend_from_slice(change.as_bytes());
        let store = MetadataStore::new(Metadata::default(), None);
        let mut failed = Vec::new();
        store.apply_entry(1, &entry, |_, outcome, _| failed.push(outcome.is_err()));
        assert_eq!(failed, [true]);
        assert_eq!(store.read().global_parameters().count(), 0);
    }

    fn declare_exchange(name: &str) -> MetadataChange {
        MetadataChange::DeclareExchange {
            vhost: "/".into(),
            exchange: name.into(),
            exchange_type: "direct".into(),
            durable: true,
            auto_delete: false,
            internal: false,
            arguments: Default::default(),
        }
    }

    /// Returns the store of a cluster member that has applied the creation of `/` at index 1.
    fn member_store() -> MetadataStore {
        let store = MetadataStore::new(Metadata::with_all_features(), Some(1));
        let put = MetadataChange::PutVhost {
            vhost: "/".into(),
            record: Default::default(),
        };
        store.apply_in_place(1, &put, None, &|_| {}).unwrap();
        store
    }

    #[test]
    fn an_object_that_another_node_may_lack_is_redeclared_through_the_log() {
        let (store, old, new) = (member_store(), declare_exchange("a"), declare_exchange("b"));
        store.apply_in_place(2, &old, None, &|_| {}).unwrap();
        assert_eq!(store.redeclaration(&old), None);
        store.on_barrier_passed(2);
        store.apply_in_place(3, &new, None, &|_| {}).unwrap();
        assert!(store.redeclaration(&old).is_some());
        assert_eq!(store.redeclaration(&new), None);

        // A snapshot does not say when its objects were created.
        let mut blob = Vec::new();
        store.checkpoint(&mut blob).unwrap();
        store.restore(&blob).unwrap();
        assert_eq!(store.redeclaration(&old), None);
        store.on_barrier_passed(3);
        assert!(store.redeclaration(&new).is_some());
    }

    #[test]
    fn a_member_redeclares_an_auto_delete_exchange_through_the_log() {
        let (store, mut temporary) = (member_store(), declare_exchange("a"));
        if let MetadataChange::DeclareExchange { auto_delete, .. } = &mut temporary {
            *auto_delete = true;
        }
        store.apply_in_place(2, &temporary, None, &|_| {}).unwrap();
        store.on_barrier_passed(2);
        assert!(store.read().redeclaration(&temporary).is_some());
        assert_eq!(store.redeclaration(&temporary), None);
    }

    #[test]
    fn readers_have_the_earlier_metadata_until_a_copy_is_complete() {
        let store = member_store();
        let before = store.read().exchange_count();
        let import = MetadataChange::Import {
            changes: vec![declare_exchange("a"), declare_exchange("b")],
            author: None,
        };
        let seen = std::cell::Cell::new(None);
        let register = |_: &[MetadataEvent]| {
            let state = store.state.try_read();
            seen.set(state.map(|state| state.metadata.exchange_count()));
        };
        store.apply_to_copy(2, &import, None, &register).unwrap();
        assert_eq!(seen.get(), Some(before));
        assert_eq!(store.read().exchange_count(), before + 2);
        assert_eq!(store.applied_index(), 2);
    }
}
