//! A backup of the node or cluster, as a tar archive.

use axum::body::Body;
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use broker::{Backup, BackupError};

use super::RouteTable;
use crate::access::Caller;
use crate::error::{ApiError, Result};
use crate::http::flags::{Flags, SKIP_UNREACHABLE};
use crate::http::methods::post;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new().route("/backup", post(backup))
}

/// A failure during the transfer ends the response before its announced length.
async fn backup(caller: Caller, flags: Flags, State(api): State<Api>) -> Result<Response> {
    let skip_unreachable = flags.has(SKIP_UNREACHABLE);
    let commit = api.options().commit.clone();
    let begun = api.broker().begin_backup(skip_unreachable, commit).await;
    let backup = begun.map_err(|error| ApiError::Unavailable(error.to_string()))?;
    let bytes = backup.total_bytes();
    tracing::info!(user = %caller.user, bytes, "sending a backup");
    let chunks = futures::stream::try_unfold(backup, |mut backup: Backup| async move {
        let chunk = backup.next_chunk().await;
        let chunk = chunk.inspect_err(|error| tracing::error!(%error, "a backup is incomplete"))?;
        Ok::<_, BackupError>(chunk.map(|chunk| (chunk, backup)))
    });
    let headers = [
        (header::CONTENT_TYPE, "application/x-tar".to_owned()),
        (header::CONTENT_LENGTH, bytes.to_string()),
    ];
    Ok((headers, Body::from_stream(chunks)).into_response())
}
