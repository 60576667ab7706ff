//! Reads environment variables, files that options name, and secrets.

use std::io::Read;
use std::path::Path;

use crate::failure::{EX_USAGE, Failure, Result};

/// Returns an environment variable, unless it is empty.
pub(crate) fn environment(key: &str) -> Option<String> {
    std::env::var(key).ok().filter(|value| !value.is_empty())
}

/// Reads a file that an option names.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).map_err(|error| {
        Failure::new(EX_USAGE, format!("cannot read {}", path.display())).why(error.to_string())
    })
}

/// Returns the secret in a file, or on standard input if the file is `-`.
pub(crate) fn read_secret_file(file: &str) -> Result<String> {
    if file == "-" {
        return read_secret(file);
    }
    let bytes = read(Path::new(file))?;
    let text = String::from_utf8_lossy(&bytes);
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

/// Returns the password, reading it from standard input if it is `-`.
pub(crate) fn read_secret(secret: &str) -> Result<String> {
    if secret != "-" {
        return Ok(secret.to_owned());
    }
    let mut text = String::new();
    std::io::stdin().read_to_string(&mut text)?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}
