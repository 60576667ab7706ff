//! Handles lost and damaged data files: reports which queues are affected, and lets an operator
//! accept the loss.
//!
//! [`open_storage`] detects a loss at startup, and [`accept_loss`] makes the directory usable
//! again. A standalone node continues with its remaining files. A cluster member cannot, because it
//! would vote without entries that it has acknowledged. Its next start runs `member_recovery`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use broker_core::metadata::GroupId;
use broker_core::queue::EntryId;
use storage::{
    Damage, DirectoryReport, Loss, LostFile, RealDisk, Recovery, Repair, ScannedData, Storage,
    StorageError,
};

use super::affected::{LISTED_MAX, describe_durable_queues, describe_store};
use super::lost_checkpoints;
use super::member_recovery::{self, has_no_messages};
use super::stored_state::StoredState;
use crate::base::data_dir::{DataDir, IDENTITY, PEERS, RESTORING};
use crate::base::error::OpenError;
use crate::format::ids::{index_of, stream_of};
use crate::migrate::unfinished_refetch;
use crate::options::BrokerOptions;
use crate::replication::membership::identity;

/// Why a loss cannot be accepted.
#[derive(Debug, thiserror::Error)]
pub enum AcceptLossError {
    /// The directory is in use, cannot be read or written, or is damaged in another way.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The directory belongs to a cluster of one node, whose log cannot have gaps.
    #[error(
        "the data directory belongs to the only member of its cluster, so no peer has its data"
    )]
    Clustered,
    /// The checkpoints cannot be replaced: the directory may be that of a cluster member, or an intact
    /// checkpoint cannot be decoded.
    #[error("the file `checkpoints` is missing, damaged, or too old for the other files")]
    Metadata,
    /// Queue ids follow from the order of the declarations, one of which may be in this file.
    #[error("{} has a damaged change of definitions, without which later messages could reach the wrong queues", .0.display())]
    Declaration(PathBuf),
}

/// The result of [`accept_loss`].
#[derive(Debug, Default)]
pub struct AcceptedLoss {
    /// One sentence for each lost file and each damaged range.
    pub lost: Vec<String>,
    /// The files in which flipped bits were corrected without a loss.
    pub corrected: Vec<PathBuf>,
    /// Where the originals of unusable and repaired files are now.
    pub set_aside: Vec<PathBuf>,
    /// Whether the files are still damaged, because the next start first asks the other nodes.
    pub is_deferred: bool,
}

/// Repairs the data directory of a stopped node so that it opens without what is lost or damaged.
///
/// # Errors
/// See `AcceptLossError`. A refusal leaves the directory as it was.
pub fn accept_loss(dir: &Path) -> Result<AcceptedLoss, AcceptLossError> {
    let read = || {
        Ok::<_, StorageError>((
            StoredState::read(dir, None)?.0,
            storage::check(dir, |_| {})?,
        ))
    };
    let mut unreadable = Vec::new();
    let (mut known, mut checked) = storage::with_readable_files(&RealDisk, &mut unreadable, read)?;
    let corrected = storage::correct_flipped_bits(&RealDisk, dir, &checked, has_no_messages)?;
    if !corrected.is_empty() {
        (known, checked) = read()?;
    }
    let mut accepted = match give_up_unreadable(dir, &known, &checked) {
        Ok(accepted) => accepted,
        // Later steps may have changed the corrected files.
        Err(error @ AcceptLossError::Storage(_)) => return Err(error),
        Err(refusal) => {
            corrected
                .iter()
                .chain(&unreadable)
                .try_for_each(|file| file.undo(&RealDisk))?;
            return Err(refusal);
        }
    };
    for file in unreadable {
        accepted
            .lost
            .push(format!("{} has unreadable blocks", file.path.display()));
        accepted.set_aside.push(file.original);
    }
    for file in corrected {
        accepted.corrected.push(file.path);
        accepted.set_aside.push(file.original);
    }
    // The next start writes a new identity.
    let data_dir = DataDir::local(dir);
    if data_dir.read(IDENTITY).is_ok()
        && let Err(error @ OpenError::Unreadable { .. }) = identity::load(&data_dir, 0)
    {
        accepted.lost.push(format!("{error} (affected: no queue)"));
        let original = storage::rename_aside(&RealDisk, &dir.join(IDENTITY))?;
        accepted.set_aside.push(original);
    }
    Ok(accepted)
}

fn give_up_unreadable(
    dir: &Path,
    known: &StoredState,
    checked: &DirectoryReport,
) -> Result<AcceptedLoss, AcceptLossError> {
    let mut lost = describe_losses(known, &checked.losses);
    lost.extend(describe_damage(known, &checked.damage));
    let has_states = known.metadata_readable && known.unreadable_checkpoints.is_empty();
    if !has_states {
        lost.push("stored definitions or queue states cannot be read".to_owned());
    }
    let damaged = checked.damage.iter().map(|damage| damage.path.clone());
    let mut repair = Repair {
        damaged: damaged.collect(),
        ..Repair::default()
    };
    let set_aside = if lost.is_empty() {
        Vec::new()
    } else if known.is_only_member() {
        let mut losses = checked.losses.iter();
        let has_whole_log = damaged_journal_file(checked).is_none()
            && losses.all(|loss| matches!(loss.file, LostFile::Segment(..)));
        if !has_states || !has_whole_log || known.has_replicas() {
            return Err(AcceptLossError::Clustered);
        }
        storage::accept_loss(dir, &repair)?
    } else if known.is_clustered {
        member_recovery::accept_member_loss(Arc::new(RealDisk), dir, checked)?;
        Vec::new()
    } else if !checked.has_checkpoints() || has_lost_checkpoints(checked) {
        // Only the lost checkpoints may have shown that this is a cluster member.
        if [IDENTITY, PEERS].iter().any(|name| dir.join(name).exists()) {
            return Err(AcceptLossError::Metadata);
        }
        lost.extend(lost_checkpoints::plan(dir, known, &mut repair)?);
        storage::accept_loss(dir, &repair)?
    } else if has_states {
        storage::accept_loss(dir, &plan_repair(dir, known, checked, repair)?)?
    } else {
        return Err(AcceptLossError::Metadata);
    };
    let originals = set_aside.iter().map(|aside| aside.with_extension(""));
    let unused = originals.filter(|path| !path.exists());
    lost.extend(unused.map(|path| format!("no part of {} can be used", path.display())));
    Ok(AcceptedLoss {
        lost,
        is_deferred: known.is_clustered && !known.is_only_member(),
        corrected: Vec::new(),
        set_aside,
    })
}

fn damaged_journal_file(checked: &DirectoryReport) -> Option<&PathBuf> {
    let mut paths = checked.damage.iter().map(|damage| &damage.path);
    paths.find(|path| matches!(storage::file_at(path), Some(LostFile::Journal(_))))
}

/// Opens the storage. A cluster member must find any loss now, before it votes.
pub(crate) fn open_storage(options: &BrokerOptions) -> Result<(Storage, Recovery), OpenError> {
    let dir = &options.data_dir;
    if options.open_data_dir().contains(RESTORING) {
        return Err(OpenError::UnfinishedRestore);
    }
    unfinished_refetch::finish(dir)?;
    if options.cluster.is_some()
        && let Some(error) = identity::damage(&options.open_data_dir())
    {
        let original = storage::rename_aside(&*options.disk, &dir.join(IDENTITY))?;
        tracing::error!(%error, original = %original.display(), "replacing a damaged file; check the disk");
    }
    let opened = Storage::open_on(options.disk.clone(), dir, options.storage.clone());
    let (storage, mut recovery) = opened.map_err(|error| with_affected_queues(dir, error))?;
    if options.cluster.is_some() {
        recovery.make_strict()?;
    }
    Ok((storage, recovery))
}

/// Decides what else must be discarded to keep the remaining files consistent.
///
/// Queue ids are assigned in the order of declaration. After a lost declaration, later records
/// would be applied to the wrong queues, so in that case the journal is cut off at the first lost
/// file. If the declaration may be in a damaged record before that, the repair is refused.
fn plan_repair(
    dir: &Path,
    known: &StoredState,
    checked: &DirectoryReport,
    mut repair: Repair,
) -> Result<Repair, AcceptLossError> {
    let lacks_declarations = known.lacks_declarations();
    let mut unknown_stores = known.unknown_stores(checked);
    let first_lost = checked.losses.iter().find_map(|loss| match loss.file {
        LostFile::Journal(file) => Some(file),
        _ => None,
    });
    if lacks_declarations {
        let (kept, kept_files) = StoredState::read(dir, first_lost)?;
        if kept.lacks_declarations()
            && let Some(path) = damaged_journal_file(&kept_files)
        {
            return Err(AcceptLossError::Declaration(path.clone()));
        }
        repair.last_journal_file = first_lost;
        unknown_stores = kept.unknown_stores(checked);
    }
    repair.stores = unknown_stores;

    // A message may be in a segment although its journal record is lost. Its id must not be
    // assigned to a new message.
    // The same holds for the index of a record that the checkpoint of a stream includes.
    let streams = known.streams.values();
    let mut last_index = streams.map(|own| own.applied_index).max().unwrap_or(0);
    storage::check(dir, |found| {
        if let ScannedData::Item { id, .. } = found {
            last_index = index_of(EntryId(id)).max(last_index);
        }
    })?;
    let metadata = known.metadata.read();
    let of_copies = metadata.conversion_copies().map(|copy| copy.group);
    let groups = metadata.queues().map(|queue| queue.group);
    let last_group = groups.chain(of_copies).max();
    // The stream of the classic queues comes first, followed by those of the quorum queue groups.
    let streams = (0..=last_group.unwrap_or(0) + 1)
        .map(GroupId)
        .map(stream_of);
    repair.last_indexes = streams.map(|stream| (stream, last_index)).collect();
    Ok(repair)
}

fn has_lost_checkpoints(checked: &DirectoryReport) -> bool {
    let mut losses = checked.losses.iter();
    losses.any(|loss| loss.file == LostFile::Checkpoints)
}

/// Adds the affected queues to an error about lost files. Other errors are passed through.
fn with_affected_queues(dir: &Path, error: StorageError) -> OpenError {
    let StorageError::Lost(losses) = &error else {
        return OpenError::Storage(error);
    };
    let Ok((known, checked)) = StoredState::read(dir, None) else {
        return OpenError::Storage(error);
    };
    if has_lost_checkpoints(&checked)
        && let Some(store) = known.unknown_stores(&checked).first()
    {
        return OpenError::OldMetadata { queue: store.0 };
    }
    let (named, others) = losses.split_at(losses.len().min(LISTED_MAX));
    let mut files = describe_losses(&known, named);
    if !others.is_empty() {
        let noun = if others.len() == 1 { "file" } else { "files" };
        files.push(format!("and {} more {noun}", others.len()));
    }
    OpenError::Lost { files }
}

/// Returns one sentence for each loss, naming the queues that it affects.
pub(crate) fn describe_losses(known: &StoredState, losses: &[Loss]) -> Vec<String> {
    let metadata = known.metadata.read();
    let sentences = losses.iter().map(|loss| {
        let affected = match loss.file {
            LostFile::Segment(store, _) => describe_store(&metadata, store),
            LostFile::Journal(_) | LostFile::Checkpoints => describe_durable_queues(&metadata),
            LostFile::Manifest => "the detection of other lost files".to_owned(),
        };
        format!("{loss} (affected: {affected})")
    });
    sentences.collect()
}

/// Returns one sentence for each damaged range, naming the queues that it affects.
pub(crate) fn describe_damage(known: &StoredState, damage: &[Damage]) -> Vec<String> {
    let metadata = known.metadata.read();
    let sentences = damage.iter().map(|damage| {
        let affected = match storage::file_at(&damage.path) {
            Some(LostFile::Segment(store, _)) => describe_store(&metadata, store),
            _ => describe_durable_queues(&metadata),
        };
        let (path, what) = (damage.path.display(), damage.what);
        let (from, to) = (damage.offset, damage.until);
        format!("{path}: {what}, bytes {from} to {to} (affected: {affected})")
    });
    sentences.collect()
}
