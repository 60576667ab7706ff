//! Finds out where the messages of a move would go, in the same way for a dry run and a real one.

use std::collections::HashMap;

use broker_core::metadata::QueueRecord;
use broker_core::moves::Arrival;

use crate::access::Caller;
use crate::error::{ApiError, Result};
use crate::routes::internal_client::{Address, MessageCopy, why_not_moved};
use crate::state::Api;

/// The error is the reason why a message stays in its queue.
pub(super) type OrStays<T> = std::result::Result<T, String>;

/// Routes the copy of a message of `source`, without publishing it.
pub(super) fn route(api: &Api, source: &QueueRecord, copy: &MessageCopy) -> OrStays<Arrival> {
    let to = (copy.to.0.as_str(), copy.to.1.as_slice());
    let metadata = api.broker().metadata();
    Arrival::route(&metadata, source, to, &copy.properties, copy.body.len())
        .map_err(|refusal| refusal.to_string())?
        .ok_or_else(|| why_not_moved(&copy.to, None))
}

/// The addresses for which a caller's permission has been checked.
#[derive(Default)]
pub(super) struct Permissions(HashMap<Address, OrStays<()>>);

impl Permissions {
    /// Returns whether the caller may publish to an address. In a real move, the channel that publishes
    /// decides this again.
    pub(super) async fn check(
        &mut self,
        api: &Api,
        caller: &Caller,
        source: &QueueRecord,
        to: &Address,
    ) -> Result<OrStays<()>> {
        if let Some(decided) = self.0.get(to) {
            return Ok(decided.clone());
        }
        let key = String::from_utf8_lossy(&to.1);
        let check = caller.authorize_route(api, &source.vhost, &to.0, Some(&*key));
        let decided = match check.await {
            Ok(()) => Ok(()),
            Err(ApiError::Forbidden(reason)) => Err(reason),
            Err(error) => return Err(error),
        };
        self.0.insert(to.clone(), decided.clone());
        Ok(decided)
    }
}
