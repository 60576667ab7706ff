//! Bounds the memory that planning a policymaker's files takes.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use broker_core::desired_state::DesiredState;
use broker_core::metadata::MetadataChange;
use broker_core::object_memory::sizes::PLANNED_OBJECT_BYTES;
use broker_core::value_checks::check_policy_texts;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::access::Caller;
use crate::error::{ApiError, Result};
use crate::state::Api;

/// The copies of a text of the files: in the request, the plan, the metadata and the logged change.
const TEXT_COPIES: u64 = 8;

/// Each user has one of these, so that the long plan of one team seldom keeps another waiting.
static TURNS: [Semaphore; 8] = [const { Semaphore::const_new(1) }; 8];

/// Waits until no other files of this policymaker are planned or applied.
pub(super) async fn turn(caller: &Caller) -> Option<SemaphorePermit<'static>> {
    if caller.is_administrator() {
        return None;
    }
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&caller.user);
    TURNS[hash as usize % TURNS.len()].acquire().await.ok()
}

/// Refuses files whose plan would take more than one request may. They have arrived as `body_bytes`.
pub(super) fn check_plan_size(api: &Api, state: &DesiredState, body_bytes: usize) -> Result<()> {
    let objects = state.named_objects().len() as u64;
    let needed = objects * PLANNED_OBJECT_BYTES + body_bytes as u64 * TEXT_COPIES;
    let limit = api.memory().request_bytes_max() as u64;
    if needed > limit {
        return Err(ApiError::bad_request(format!(
            "planning these files would take about {needed} bytes of memory, and the limit is {limit}; \
             split them into sets with different names, or raise `memory.high_watermark`"
        )));
    }
    // The plan would copy a long text for each queue before it finds that out.
    for file in &state.policies {
        let change = MetadataChange::SetPolicy {
            vhost: file.vhost.clone(),
            scope: file.scope,
            policy: file.policy.clone(),
        };
        check_policy_texts(&api.broker().metadata(), &change)?;
    }
    Ok(())
}
