//! Reads certificate revocation lists (CRLs) from files and directories.

use std::cmp::Reverse;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use webpki::{CertRevocationList, OwnedCertRevocationList};
use x509_cert::der::{Decode, Encode};
use x509_cert::time::Time;

use crate::error::{TlsError, TlsFileError, file_error, refused};
use crate::openssl_commands::{NEW_CRL, quoted};
use crate::{asn1, pem};

/// The most entries allowed in one CRL directory.
const DIRECTORY_ENTRIES_MAX: usize = 10_000;

/// Returns the CRLs at `paths`, newest first: the verifier uses the first one of an issuer.
pub(crate) fn load(paths: &[PathBuf]) -> Result<Vec<CertRevocationList<'static>>, TlsError> {
    let mut lists = Vec::new();
    for path in paths {
        let before = lists.len();
        let is_directory = path.is_dir();
        let files = if is_directory {
            files_in(path)
                .map_err(|error| file_error(path, TlsFileError::Unreadable(error.to_string())))?
        } else {
            vec![path.clone()]
        };
        for file in files {
            let found = read(&file)?;
            // A directory may also hold certificates and other files.
            if found.is_empty() && has_crl_name(&file) {
                return Err(without_list(&file));
            }
            for der in found {
                // Of two lists from the same second, the longer one has the later revocations.
                lists.push(((issued_at(&der), der.len()), parse(&file, &der)?));
            }
        }
        if lists.len() == before {
            return Err(without_list(path));
        }
    }
    lists.sort_by_key(|(age, _)| Reverse(*age));
    Ok(lists.into_iter().map(|(_, list)| list).collect())
}

/// Returns the files of a directory in name order, without hidden files and subdirectories.
pub(crate) fn files_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for (index, entry) in std::fs::read_dir(directory)?.enumerate() {
        if index == DIRECTORY_ENTRIES_MAX {
            return Err(io::Error::other(format!(
                "the directory has more than the limit of {DIRECTORY_ENTRIES_MAX} entries"
            )));
        }
        let entry = entry?;
        let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
        if !is_hidden && entry.path().is_file() {
            files.push(entry.path());
        }
    }
    files.sort();
    Ok(files)
}

/// Returns whether the name ends in `.crl`, or in `.r0` and so on as `openssl rehash` writes it.
fn has_crl_name(file: &Path) -> bool {
    let extension = file.extension().and_then(|extension| extension.to_str());
    extension.is_some_and(|extension| {
        let number = extension.strip_prefix('r');
        extension == "crl" || number.is_some_and(|number| number.parse::<u32>().is_ok())
    })
}

/// Returns the DER form of each CRL in a file.
fn read(file: &Path) -> Result<Vec<Vec<u8>>, TlsError> {
    let bytes = pem::read(file)?;
    if issued_at(&bytes).is_some() {
        return Ok(vec![bytes]);
    }
    let sections = pem::sections(&bytes);
    sections
        .iter()
        .filter(|section| section.label == "X509 CRL")
        .map(|section| section.der().ok_or_else(|| refused(file, damaged(file))))
        .collect()
}

/// Returns `thisUpdate` as time since the epoch, or `None` if the bytes are not a CRL.
fn issued_at(der: &[u8]) -> Option<Duration> {
    let body = asn1::fields(*asn1::sequence(der)?.first()?)?;
    let mut fields = body.iter().take(4);
    let time = fields.find_map(|field| Time::from_der(&field.to_der().ok()?).ok())?;
    Some(time.to_unix_duration())
}

fn parse(file: &Path, der: &[u8]) -> Result<CertRevocationList<'static>, TlsError> {
    let why = match OwnedCertRevocationList::from_der(der) {
        Ok(list) => return Ok(list.into()),
        Err(_) if issued_at(der).is_none() => damaged(file),
        Err(
            webpki::Error::UnsupportedDeltaCrl
            | webpki::Error::UnsupportedIndirectCrl
            | webpki::Error::UnsupportedRevocationReasonsPartitioning
            | webpki::Error::UnsupportedCrlIssuingDistributionPoint
            | webpki::Error::UnsupportedCriticalExtension,
        ) => format!(
            "is a delta, indirect or partial CRL, or has an unsupported critical extension; \
             create a complete CRL with {NEW_CRL}"
        ),
        Err(_) => format!(
            "is not a valid version 2 CRL with a CRL number; add `crlnumber = crlnumber` to the \
             CA's section of ca.cnf, run `echo 01 > crlnumber`, then {NEW_CRL}"
        ),
    };
    Err(refused(file, why))
}

fn damaged(file: &Path) -> String {
    format!(
        "contains a damaged CRL; restore the file and check it with `openssl crl -in {} -noout`",
        quoted(file)
    )
}

fn without_list(path: &Path) -> TlsError {
    let why = format!("contains no CRL in PEM or DER format; create one with {NEW_CRL}");
    refused(path, why)
}
