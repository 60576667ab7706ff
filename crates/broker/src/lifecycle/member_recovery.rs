//! Recovers a cluster member whose data directory does not open, from the other nodes.
//!
//! This happens before any replica group is opened, so the member casts no vote meanwhile. It asks
//! the others in rounds, and answers those that are damaged too. It changes its files only once it
//! has, for every log and every quorum queue, either what it lacked, or proof that a leader will have
//! it, or an operator's consent to the loss. The old files are set aside, never deleted.
//!
//! | Module | Purpose |
//! |---|---|
//! | `rollback` | A history that has diverged from that of the majority |
//! | `refill` | The segments of a quorum queue |
//! | `round` | The Raft logs. `cluster::SalvagedLog` explains why that is safe |
//! | `remains` | What is left on this node |
//!
//! Classic queues keep what is readable. The gaps of a stream are known by their offsets, so the
//! running node fetches them.

mod refill;
mod remains;
mod rollback;
mod round;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use broker_core::metadata::{Metadata, QueueId};
use broker_core::settings::QueueKind;
use bytes::Bytes;
use cluster::{NodeId, SpareEntries};
use storage::{
    DamagedDirectory, DirectoryReport, Disk, LogStreamId, LostFile, Repair, StorageError, StoreId,
};

use self::refill::Refill;
pub(super) use self::remains::has_no_messages;
use self::remains::{Remains, record_of, replicated_stream};
use self::round::{Obstacle, Round};
use super::affected::{describe_queues, describe_store};
use super::startup::Startup;
use crate::base::data_dir::{DataDir, IDENTITY, LOSS_ACCEPTED, PEERS};
use crate::base::error::OpenError;
use crate::format::ids::{METADATA_STORE, METADATA_STREAM, stream_of};
use crate::log::LOCAL_GROUP;
use crate::options::BrokerOptions;
use crate::replication::ClusterOptions;
use crate::replication::membership::address_book::AddressBook;
use crate::replication::membership::identity;
use crate::replication::rpc::wait_for;
use crate::replication::salvage::{LogEnds, SalvageLinks};
use crate::stats::incidents::{Incident, IncidentKind};

const ROUND_PAUSE: Duration = Duration::from_millis(250);
/// How long an unreachable node is dialed at one address before its other address is tried.
const DIAL_SECONDS: u64 = 3;
/// How long a member that could start with a part of its log waits for all other members.
const PEERS_START_WITHIN: Duration = Duration::from_millis(2_500);
/// When the log first says what the member waits for, and how often it repeats that.
const WARN_AFTER: Duration = Duration::from_secs(3);
const WARN_EVERY: Duration = Duration::from_secs(60);
/// How many indexes the log of the classic queues skips, so that it reuses none of a lost record.
const LOST_INDEXES_MAX: u64 = 1 << 28;

/// What the node needs of its recovery once it is open.
#[derive(Default)]
pub(crate) struct Recovered {
    pub(crate) incidents: Vec<Incident>,
    pub(crate) ends: LogEnds,
    /// By stream and log index.
    pub(crate) spare_batches: Vec<(LogStreamId, u64, Bytes)>,
    pub(crate) spare_entries: Vec<(LogStreamId, SpareEntries)>,
}

/// Makes the directory open again, and rolls back a history that has diverged. Blocks until then, or until
/// `caller` is dropped. Returns `cause` if there is no other node to recover from.
pub(crate) fn recover(
    options: &BrokerOptions,
    cause: OpenError,
    startup: &Startup,
    caller: &Weak<()>,
) -> Result<Recovered, OpenError> {
    let mut recovered = repair(options, cause, startup, caller)?;
    if let Some(incidents) = rollback::run_if_diverged(options, startup, caller)? {
        // The repair's findings about the logs no longer hold.
        recovered.incidents.extend(incidents);
        recovered = Recovered {
            incidents: recovered.incidents,
            ..Recovered::default()
        };
    }
    Ok(recovered)
}

/// What a member waits for.
struct Waiting {
    /// The text for the log, which may name queues.
    logged: String,
    /// The text for the probes, which need no login and so name nothing of a tenant.
    public: String,
    /// Whether only `sluicemq accept-loss` may end the wait.
    needs_consent: bool,
}

/// Runs rounds until one returns no obstacle. Returns false if the caller has gone first.
fn run_rounds(
    startup: &Startup,
    caller: &Weak<()>,
    mut round: impl FnMut(Duration) -> Result<Option<Waiting>, OpenError>,
) -> Result<bool, OpenError> {
    let (started, mut warn_at) = (Instant::now(), WARN_AFTER);
    while let Some(why) = round(started.elapsed())? {
        if started.elapsed() >= warn_at {
            warn_at = started.elapsed() + WARN_EVERY;
            tracing::error!("{}", why.logged);
        }
        startup.set_obstacle(Some(why.public));
        startup.set_awaits_consent(why.needs_consent);
        let paused = wait_for(async {
            tokio::time::sleep(ROUND_PAUSE).await;
            Some(())
        });
        if paused.is_none() || caller.strong_count() == 0 {
            return Ok(false);
        }
    }
    startup.set_obstacle(None);
    startup.set_awaits_consent(false);
    Ok(true)
}

fn repair(
    options: &BrokerOptions,
    cause: OpenError,
    startup: &Startup,
    caller: &Weak<()>,
) -> Result<Recovered, OpenError> {
    let Some(cluster) = &options.cluster else {
        return Err(cause);
    };
    let data_dir = options.open_data_dir();
    let identity = identity::load(&data_dir, cluster.node)?;
    let accepted = accepted_losses(options);
    let named = Vec::from_iter(
        accepted
            .iter()
            .filter_map(|line| storage::file_at(Path::new(line.split(' ').next()?))),
    );
    let mut dir = DamagedDirectory::read(
        options.disk.clone(),
        &options.data_dir,
        has_no_messages,
        &named,
    )?;
    for file in &dir.replaced {
        tracing::warn!(file = %file.path.display(), original = %file.original.display(),
            "rewrote a file that had a flipped bit or a read error; check the disk");
    }
    if dir.findings.is_empty() {
        return Ok(Recovered::default());
    }
    let remains = Arc::new(Remains::take(&mut dir, options)?);
    let metadata = remains.metadata(options)?;
    let cluster_id = metadata.read().membership().cluster_id().map(str::to_owned);
    match cluster_id.and_then(|id| cluster::UniqueId::try_from(id).ok()) {
        Some(id) => identity.adopt(id)?,
        None => identity.set_blank(identity.cluster_id().is_none()),
    }
    let is_loss_accepted = findings(&dir, &options.data_dir).all(|own| accepted.contains(&own));
    let mut recovery = MemberRecovery {
        options,
        cluster,
        links: SalvageLinks::open(cluster, identity, remains.clone()),
        remains,
        dir,
        is_loss_accepted,
        refills: BTreeMap::new(),
        refilled: BTreeSet::new(),
        recovered: Recovered::default(),
    };
    if !recovery.is_member(&data_dir, &metadata.read())
        || !is_loss_accepted && peers(options, cluster, &metadata.read()).is_empty()
    {
        return Err(cause);
    }
    tracing::error!(error = %cause, "data files are damaged; this node recovers from its peers. Check the disk");
    if !run_rounds(startup, caller, |elapsed| recovery.run_round(elapsed))? {
        return Err(cause);
    }
    recovery.commit()
}

/// Returns one line for each damaged file, which does not depend on where the directory is mounted.
fn findings(dir: &DamagedDirectory, data_dir: &Path) -> impl Iterator<Item = String> {
    dir.findings.iter().map(move |(path, (_, text))| {
        let name = path.trim_prefix(data_dir);
        text.replacen(&*path.to_string_lossy(), &name.to_string_lossy(), 1)
    })
}

/// Returns the findings that [`accept_member_loss`] has stored. Each begins with the name of its file.
pub(crate) fn accepted_losses(options: &BrokerOptions) -> Vec<String> {
    let stored = options
        .open_data_dir()
        .read(LOSS_ACCEPTED)
        .unwrap_or_default();
    String::from_utf8_lossy(&stored)
        .lines()
        .map(str::to_owned)
        .collect()
}

/// Lets the next start give up what the damaged files lack now, if no other node can supply it.
///
/// # Errors
/// The directory cannot be read or written.
pub fn accept_member_loss(
    disk: Arc<dyn Disk>,
    path: &Path,
    checked: &DirectoryReport,
) -> Result<(), StorageError> {
    let damaged = Vec::from_iter(
        checked
            .damage
            .iter()
            .filter_map(|damage| storage::file_at(&damage.path)),
    );
    let dir = DamagedDirectory::read(disk.clone(), path, has_no_messages, &damaged)?;
    let lines = String::from_iter(findings(&dir, path).map(|line| line + "\n"));
    let written = DataDir::new(disk, path).replace(LOSS_ACCEPTED, lines.as_bytes());
    written.map_err(|source| StorageError::Io {
        doing: storage::IoOperation::Other("write"),
        path: path.join(LOSS_ACCEPTED),
        source,
    })
}

/// Returns the other nodes, with the addresses at which each may be.
fn peers(
    options: &BrokerOptions,
    cluster: &ClusterOptions,
    metadata: &Metadata,
) -> BTreeMap<u64, Vec<String>> {
    let configured = cluster
        .members
        .iter()
        .map(|own| (NodeId(own.node), &*own.address));
    let logged = metadata.membership().nodes(configured.clone());
    let stored = AddressBook::load(&options.open_data_dir()).into_addresses();
    let stored = stored
        .iter()
        .map(|(node, address)| (NodeId(*node), &**address));
    let mut peers: BTreeMap<u64, Vec<String>> = BTreeMap::new();
    for (node, address) in stored.chain(configured).chain(logged) {
        let is_gone = cluster.force_new_cluster || metadata.membership().is_forgotten(node);
        if node.0 != cluster.node && !is_gone {
            peers.entry(node.0).or_default().push(address.to_owned());
        }
    }
    peers
}

/// Dials each node at one of its addresses, and returns their numbers. The addresses take turns.
fn dial(links: &SalvageLinks, peers: &BTreeMap<u64, Vec<String>>, elapsed: Duration) -> Vec<u64> {
    let turn = (elapsed.as_secs() / DIAL_SECONDS) as usize;
    for (node, addresses) in peers {
        links.dial(NodeId(*node), &addresses[turn % addresses.len()]);
    }
    peers.keys().copied().collect()
}

struct MemberRecovery<'a> {
    options: &'a BrokerOptions,
    cluster: &'a ClusterOptions,
    links: Arc<SalvageLinks>,
    remains: Arc<Remains>,
    dir: DamagedDirectory,
    is_loss_accepted: bool,
    refills: BTreeMap<StoreId, Refill>,
    refilled: BTreeSet<StoreId>,
    recovered: Recovered,
}

impl MemberRecovery<'_> {
    /// Returns false for the directory of a standalone node, whose records name no leader.
    fn is_member(&self, data_dir: &DataDir, metadata: &Metadata) -> bool {
        self.remains
            .logs
            .values()
            .any(|log| log.lock().report().last.is_some())
            || data_dir.contains(IDENTITY)
                && !self.remains.checkpoints.contains_key(&METADATA_STORE)
            || data_dir.contains(PEERS)
            // Only a cluster records these, and it saves them before it saves any log.
            || metadata.membership().cluster_id().is_some()
            || metadata.replica_groups().in_use().is_some()
    }

    fn damaged_stores(&self) -> BTreeMap<StoreId, String> {
        let segments = self
            .dir
            .findings
            .values()
            .filter_map(|(file, text)| match file {
                LostFile::Segment(store, _) => Some((*store, text.clone())),
                _ => None,
            });
        segments.collect()
    }

    /// Returns what the member waits for, or `None` if it can start.
    fn run_round(&mut self, elapsed: Duration) -> Result<Option<Waiting>, OpenError> {
        let (remains, links) = (Arc::clone(&self.remains), Arc::clone(&self.links));
        let mut round = Round {
            me: self.cluster.node,
            remains: &remains,
            links: &links,
            replies: BTreeMap::new(),
            is_loss_accepted: self.is_loss_accepted,
            is_early: elapsed < PEERS_START_WITHIN,
        };
        let metadata = remains.metadata(self.options)?;
        let peers = peers(self.options, self.cluster, &metadata.read());
        for node in dial(&links, &peers, elapsed) {
            round.ask_for_reports(node);
        }
        if let Err(obstacle) = round.recover_log(METADATA_STREAM, &metadata.read()) {
            return Ok(Some(self.describe(&obstacle, "the definitions")));
        }
        let metadata = remains.metadata(self.options)?;
        let (metadata, mut waits) = (metadata.read(), BTreeMap::new());
        for &stream in remains
            .logs
            .keys()
            .filter(|stream| **stream != METADATA_STREAM)
        {
            if let Err(obstacle) = round.recover_log(stream, &metadata) {
                waits
                    .entry(obstacle)
                    .or_insert_with(BTreeSet::new)
                    .insert(Some(stream));
            }
        }
        if let Some((obstacle, streams)) = waits.pop_first() {
            let queues = metadata
                .queues()
                .filter(|queue| streams.contains(&replicated_stream(queue)));
            let what = describe_queues("the replicated logs", queues.map(|queue| &**queue));
            return Ok(Some(self.describe(&obstacle, &what)));
        }
        for store in self.damaged_stores().into_keys() {
            if let Some(obstacle) = self.refill(&round, &metadata, store)? {
                return Ok(Some(
                    self.describe(&obstacle, &describe_store(&metadata, store)),
                ));
            }
        }
        self.recovered.ends = round.known_ends();
        for (&stream, log) in remains
            .logs
            .iter()
            .filter(|(stream, _)| **stream != METADATA_STREAM)
        {
            let reports = round.reports(stream);
            let entries = log.lock().spare_entries();
            self.recovered.spare_entries.push((stream, entries));
            let spare = log.lock().spare_batches(&reports).into_iter();
            self.recovered
                .spare_batches
                .extend(spare.map(|(index, batch)| (stream, index, batch)));
        }
        Ok(None)
    }

    fn refill(
        &mut self,
        round: &Round<'_>,
        metadata: &Metadata,
        store: StoreId,
    ) -> Result<Option<Obstacle>, OpenError> {
        if !self.refills.contains_key(&store)
            && let Some(queue) =
                record_of(metadata, store).filter(|queue| queue.kind == QueueKind::Quorum)
            && let Some(stream) = replicated_stream(&queue)
        {
            if !self.remains.logs.contains_key(&stream) {
                let (configured, needed) = (self.options.groups, queue.group + 1);
                return Err(OpenError::FewerGroups { configured, needed });
            }
            let is_delay_store = metadata.queue_or_copy(QueueId(store.0)).is_none();
            self.refills.insert(
                store,
                Refill::new(&self.remains, queue, is_delay_store, stream)?,
            );
        }
        let Some(refill) = self
            .refills
            .get_mut(&store)
            .filter(|_| !self.refilled.contains(&store))
        else {
            return Ok(None);
        };
        if let Some(obstacle) = refill.run(round, &mut self.dir)? {
            return Ok(Some(obstacle));
        }
        self.refilled.insert(store);
        Ok(None)
    }

    fn describe(&self, obstacle: &Obstacle, what: &str) -> Waiting {
        let dir = self.options.data_dir.display();
        let step = match obstacle {
            Obstacle::Silent(nodes) => format!(
                "it has no answer from {}; start that, with an empty data directory if its own is lost",
                Vec::from_iter(nodes.iter().map(|node| format!("node {node}"))).join(", ")
            ),
            Obstacle::NoCopy => format!(
                "a part may be damaged on every member that had it. To continue without that part, stop \
                 each node that says this, run `sluicemq accept-loss {dir}` there, and start it again"
            ),
            Obstacle::NoDefinitions => format!(
                "no member has the definitions that its stored data needs. Save the messages with \
                 `sluicemq check-data {dir} --salvage DIR`, and restore a backup"
            ),
        };
        let start = "this node has damaged files, keeps them all, and waits to recover";
        Waiting {
            logged: format!("{start} {what}: {step}"),
            public: format!("{start} what its log names: {step}"),
            needs_consent: matches!(obstacle, Obstacle::NoCopy),
        }
    }

    fn commit(self) -> Result<Recovered, OpenError> {
        let (remains, classic) = (&self.remains, stream_of(LOCAL_GROUP));
        let incidents = self.incidents(&remains.metadata(self.options)?.read());
        let mut repair = Repair::default();
        if remains.may_lack_classic_records {
            let used = remains.stores().map(|store| remains.last_index_of(store));
            let last = used.chain(remains.classic_records.keys().copied()).max();
            repair
                .last_indexes
                .push((classic, last.unwrap_or(0) + LOST_INDEXES_MAX));
        }
        let mut files = self.dir.findings.values();
        let keeps_journal = files.all(|(file, _)| matches!(file, LostFile::Segment(..)));
        let kept = remains.classic_records.iter();
        let mut records =
            Vec::from_iter(kept.map(|(index, batch)| (classic, *index, batch.clone())));
        for log in remains.logs.values() {
            records.extend(log.lock().records()?);
        }
        // Nobody must read the files while they are replaced.
        drop(self.links);
        let set_aside = self
            .dir
            .commit((!keeps_journal).then_some(&records), repair)?;
        tracing::warn!(
            files = set_aside.len(),
            "recovered from damaged files; delete those named `*.set-aside-N` once this node has caught up"
        );
        Ok(Recovered {
            incidents,
            ..self.recovered
        })
    }

    /// Names the queues that were repaired, and the classic queues that may have lost messages.
    fn incidents(&self, metadata: &Metadata) -> Vec<Incident> {
        let mut affected = self.damaged_stores();
        let mut shared = self
            .dir
            .findings
            .values()
            .filter(|(file, _)| !matches!(file, LostFile::Segment(..)));
        if let Some((_, why)) = shared
            .next()
            .filter(|_| self.remains.may_lack_classic_records)
        {
            let classic = metadata
                .queues()
                .filter(|queue| queue.kind == QueueKind::Classic && queue.durable);
            let own = classic.filter(|queue| queue.home.0 == self.cluster.node);
            affected.extend(own.map(|queue| (StoreId(queue.id.0), why.clone())));
        }
        let incidents = affected.into_iter().filter_map(|(store, why)| {
            let queue = record_of(metadata, store)?;
            let kind = match queue.kind {
                QueueKind::Classic => IncidentKind::FilesLost { why },
                _ => IncidentKind::MessagesRepaired {
                    messages: self.refills.get(&store)?.fetched.len() as u64,
                },
            };
            Some(Incident::new(&queue.vhost, &queue.name, kind))
        });
        incidents.collect()
    }
}
