//! The format of a backup: a tar archive of `backup.json`, followed by one directory for each node.

use cluster::UniqueId;
use serde::{Deserialize, Serialize};

use crate::base::clock;

/// The format that this release writes, and the newest that it reads. Formats 2 and 3 have the layout
/// of 1, and contain checkpoint files of versions 4 and 5. Format 4 adds `clock.json`. Formats 5 and 6
/// have the layout of 4, and contain checkpoint files of versions 7 and 8.
pub(crate) const FORMAT: u32 = 6;
pub(crate) const DESCRIPTION_NAME: &str = "backup.json";
const BLOCK_BYTES: u64 = 512;
/// The end marker of a tar archive.
pub(crate) const END: [u8; 2 * BLOCK_BYTES as usize] = [0; 2 * BLOCK_BYTES as usize];

/// The contents of `backup.json`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BackupDescription {
    pub(crate) format: u32,
    pub(crate) id: UniqueId,
    /// The version of the node that made the archive. Release 0.2.0 wrote `0.1.0`.
    pub(crate) release: String,
    /// The commit of that node, if it was known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) commit: Option<String>,
    pub(crate) created_at_ms: u64,
    /// The numbers of the nodes in the archive; a standalone node is 0.
    pub(crate) nodes: Vec<u64>,
    /// The nodes of the cluster that were down.
    pub(crate) skipped_nodes: Vec<u64>,
}

impl BackupDescription {
    /// Returns the first entry of the archive.
    pub(crate) fn to_entry(&self) -> Vec<u8> {
        let json = serde_json::to_vec_pretty(self).expect("numbers and strings can be encoded");
        let mut entry = header(DESCRIPTION_NAME, json.len() as u64);
        entry.extend_from_slice(&json);
        entry.resize(entry_bytes(json.len() as u64) as usize, 0);
        entry
    }
}

/// Returns the last bytes of a failed backup, from which `sluicectl` reads the cause. They are fewer
/// than those of [`END`], so the transfer never reaches its announced length.
pub(crate) fn failure_notice(why: &str) -> Vec<u8> {
    let mut notice = format!("\0BACKUP FAILED\0{why}").into_bytes();
    notice.truncate(END.len() - 1);
    notice
}

/// Returns the name of a node's directory within the archive.
pub(crate) fn directory_of(node: u64) -> String {
    match node {
        0 => "standalone".to_owned(),
        number => format!("node-{number}"),
    }
}

/// Returns the length of a file in the archive, including its header and padding.
pub(crate) fn entry_bytes(file_bytes: u64) -> u64 {
    BLOCK_BYTES + file_bytes.next_multiple_of(BLOCK_BYTES)
}

/// Returns the header of a regular file.
pub(crate) fn header(path: &str, file_bytes: u64) -> Vec<u8> {
    let mut header = tar::Header::new_ustar();
    let named = header.set_path(path);
    named.expect("the paths of data files are relative and short");
    header.set_size(file_bytes);
    header.set_mode(0o640);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(clock::wall().0 / 1_000);
    header.set_cksum();
    header.as_bytes().to_vec()
}
