//! Reads a file and splits it into PEM sections.
//!
//! The parser of rustls fails on a whole file if one section has the headers of an encrypted key,
//! and the crate `pem` skips a last section that is cut off. The sections are therefore separated
//! here and decoded one by one.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::error::{TlsError, TlsFileError, file_error, refused};

/// The size limit for a certificate, key or CRL file.
const FILE_BYTES_MAX: u64 = 64 << 20;

const BEGIN: &str = "-----BEGIN ";

/// Reads a whole file.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| file_error(path, TlsFileError::Unreadable(error.to_string())))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        let limit = FILE_BYTES_MAX >> 20;
        let why = format!("is larger than the limit of {limit} MiB; check the path");
        return Err(refused(path, why));
    }
    Ok(bytes)
}

/// One section of a PEM file. It has no `Debug`, because it may hold a key.
pub(crate) struct Section {
    /// The words after `BEGIN`.
    pub(crate) label: String,
    /// The lines between `BEGIN` and `END`. A list of them could take many times the file's size.
    text: String,
    is_complete: bool,
}

impl Section {
    /// Returns the value of a header such as `DEK-Info`.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.text.lines().filter_map(|line| line.split_once(':'));
        let (_, value) = headers.find(|(key, _)| *key == name)?;
        Some(value.trim())
    }

    /// Decodes the content. Returns `None` if it is cut off or is not Base64.
    pub(crate) fn der(&self) -> Option<Vec<u8>> {
        let body = self.text.lines().filter(|line| !line.contains(':'));
        let text: String = body.flat_map(|line| line.split_whitespace()).collect();
        STANDARD.decode(text).ok().filter(|_| self.is_complete)
    }
}

/// Returns the sections in file order. Text outside of them is ignored.
pub(crate) fn sections(bytes: &[u8]) -> Vec<Section> {
    let (text, _, _) = encoding_rs::UTF_8.decode(bytes);
    let mut sections: Vec<Section> = Vec::new();
    for line in text.split(['\n', '\r']) {
        if let Some(label) = line.strip_prefix(BEGIN) {
            sections.push(Section {
                label: label.trim_end_matches(['-', ' ']).to_owned(),
                text: String::new(),
                is_complete: false,
            });
        } else if let Some(open) = sections.last_mut().filter(|last| !last.is_complete) {
            if line.starts_with("-----END ") {
                open.is_complete = true;
            } else {
                open.text.push_str(line);
                open.text.push('\n');
            }
        }
    }
    sections
}

/// Returns whether the bytes start like a DER structure.
pub(crate) fn is_der(bytes: &[u8]) -> bool {
    bytes.first() == Some(&0x30)
}

/// Returns whether the bytes start like a PKCS#12 archive: a SEQUENCE with version 3.
pub(crate) fn is_pkcs12(bytes: &[u8]) -> bool {
    let mut start = bytes.windows(4).take(5);
    is_der(bytes) && start.any(|window| window == [0x02, 0x01, 0x03, 0x30])
}
