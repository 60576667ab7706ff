//! Bounds the memory for the TLS files that links load with each connection.

use std::path::PathBuf;

use amqp_client::TlsClientOptions;
use broker::admin::Charge;
use broker_core::flow::{IN_FLIGHT_EXEMPT_BYTES, InFlightKind};

use crate::context::LinkContext;
use crate::error::LinkError;

/// The size limit of one file. A bundle of all public authorities has about 250 KiB.
const FILE_BYTES_MAX: u64 = 2 << 20;
/// An estimate of the system's CA certificates.
const SYSTEM_AUTHORITIES_BYTES: u64 = 256 << 10;
/// Parsing a file takes up to this many times its size.
const PARSING_FACTOR: u64 = 8;

/// Waits for the memory to load the files. Hold the result until the connection is open.
///
/// # Errors
/// A file is empty or too large.
pub(super) async fn reserve(
    context: &LinkContext,
    options: &TlsClientOptions,
) -> Result<Option<Charge>, LinkError> {
    let mut paths = Vec::from_iter(options.authorities.clone());
    if let Some((chain, key)) = &options.identity {
        paths.extend([chain.clone(), key.clone()]);
    }
    let measured = tokio::task::spawn_blocking(move || total_size(&paths)).await;
    let mut bytes = measured.map_err(|error| LinkError::new(error.to_string()))??;
    if options.authorities.is_none() && !options.insecure {
        bytes += SYSTEM_AUTHORITIES_BYTES;
    }
    bytes *= PARSING_FACTOR;
    if bytes <= IN_FLIGHT_EXEMPT_BYTES {
        return Ok(None);
    }
    let budget = context.broker().in_flight_budget();
    let request = budget.request(InFlightKind::TlsFiles, &context.vhost(), bytes);
    Ok(request.await.ok())
}

/// Adds up the sizes of the regular files. Loading reports the other paths.
fn total_size(paths: &[PathBuf]) -> Result<u64, LinkError> {
    let mut total = 0;
    for path in paths {
        let Some(found) = path.metadata().ok().filter(|found| found.is_file()) else {
            continue;
        };
        // Files of /proc have the size 0, whatever they hold.
        if !(1..=FILE_BYTES_MAX).contains(&found.len()) {
            return Err(LinkError::new(format!(
                "{} is empty or larger than the limit of {} MiB for a link's TLS file; check the path",
                path.display(),
                FILE_BYTES_MAX >> 20
            )));
        }
        total += found.len();
    }
    Ok(total)
}
