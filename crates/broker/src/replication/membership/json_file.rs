//! Small JSON files in the data directory that must be readable before any log is applied.

use std::io;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::base::data_dir::DataDir;

const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    format: u32,
    contents: T,
}

/// Reads a file; returns `None` if it does not exist.
pub(in crate::replication) fn read<T: DeserializeOwned>(
    dir: &DataDir,
    name: &str,
) -> io::Result<Option<T>> {
    let bytes = match dir.read(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    let Versioned { format, contents } = serde_json::from_slice(&bytes)?;
    match format {
        FORMAT => {
            dir.remember(name, bytes);
            Ok(Some(contents))
        }
        _ => Err(io::Error::other(format!(
            "the file has format {format}, but this release supports only format {FORMAT}"
        ))),
    }
}

/// Replaces a file atomically and durably. Callers must not write the same file concurrently.
pub(in crate::replication) fn write<T: Serialize>(
    dir: &DataDir,
    name: &str,
    contents: &T,
) -> io::Result<()> {
    let versioned = Versioned {
        format: FORMAT,
        contents,
    };
    dir.replace(name, &serde_json::to_vec_pretty(&versioned)?)
}
