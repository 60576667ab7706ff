//! Small JSON files in the data directory that must be readable before any log is applied.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    format: u32,
    contents: T,
}

/// Reads a file; returns `None` if it does not exist.
pub(in crate::replication) fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    let Versioned { format, contents } = serde_json::from_slice(&bytes)?;
    match format {
        FORMAT => Ok(Some(contents)),
        _ => Err(io::Error::other(format!(
            "the file has format {format}, but this release supports only format {FORMAT}"
        ))),
    }
}

/// Replaces a file atomically and durably. Callers must not write the same path concurrently.
pub(in crate::replication) fn write<T: Serialize>(path: &Path, contents: &T) -> io::Result<()> {
    let versioned = Versioned {
        format: FORMAT,
        contents,
    };
    let temporary = path.with_extension("tmp");
    let mut file = File::create(&temporary)?;
    file.write_all(&serde_json::to_vec_pretty(&versioned)?)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    path.parent()
        .map_or(Ok(()), |dir| File::open(dir)?.sync_all())
}
