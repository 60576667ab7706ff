//! The encodings of batches, checkpoints and backups, the arithmetic of ids, and the indexes that
//! locate stored messages.

pub(crate) mod age_index;
pub(crate) mod attributes;
pub(crate) mod backup_archive;
pub(crate) mod batch;
pub(crate) mod blind_copies;
pub(crate) mod checkpoint;
pub(crate) mod dead_letter_file;
pub(crate) mod delivery_intent;
pub(crate) mod delivery_state;
pub(crate) mod divergence_file;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
pub(crate) mod ids;
pub(crate) mod in_place;
pub(crate) mod journal_index;
pub(crate) mod logged_rules;
pub(crate) mod message_ref;
pub(crate) mod message_view;
pub(crate) mod outcome;
pub(crate) mod placements;
pub(crate) mod routing_key;
pub(crate) mod stream_block;
pub(crate) mod stream_checkpoint;
mod work_notes;
pub(crate) mod work_records;
