//! Takes the change of a request along [`Broker::change`](broker::Broker::change), so that every route
//! has the same preview and the same refusal.

use std::mem::take;

use broker::admin::Decision;
use broker_core::consequences::{Consent, Consequence, Losses, Transition, Warning};
use broker_core::metadata::Metadata;
use management_api::ChangePreview;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::base::blocking::run_blocking;
use crate::error::{ApiError, Result};
use crate::render;
use crate::state::Api;

/// The number of consequences that a response lists, unless the request sets another.
pub(super) const LISTED_DEFAULT: usize = 100;

/// Each draft has two copies of the metadata, so only a few exist at a time.
pub(super) static DRAFTS: Semaphore = Semaphore::const_new(DRAFTS_MAX as usize);
const DRAFTS_MAX: u64 = 8;

/// Waits for the turn of work that copies the metadata. The larger that is, the fewer run at once, but
/// two always can, so that a long import does not keep every other change waiting.
pub(super) async fn turn_to_copy(api: &Api) -> Option<SemaphorePermit<'static>> {
    let bytes = api.broker().metadata().topology_size().bytes;
    let turns = bytes * DRAFTS_MAX / api.memory().request_bytes_max() as u64;
    let turns = (turns + 1).min(DRAFTS_MAX / 2);
    DRAFTS.acquire_many(turns as u32).await.ok()
}

/// A change of the metadata that has been made on a copy.
pub(super) struct Draft {
    pub(super) before: Metadata,
    pub(super) after: Metadata,
    permit: Option<SemaphorePermit<'static>>,
}

impl Draft {
    /// Runs `make` on the blocking pool. It returns the changed metadata, and what else it has found.
    pub(super) async fn new<T: Send + 'static>(
        api: &Api,
        make: impl FnOnce(&Metadata) -> Result<(Metadata, T)> + Send + 'static,
    ) -> Result<(Self, T)> {
        api.broker().caught_up().await;
        let (api, permit) = (api.clone(), turn_to_copy(api).await);
        run_blocking(move || {
            let before = api.broker().metadata().clone();
            let (after, found) = make(&before)?;
            let draft = Self {
                before,
                after,
                permit,
            };
            Ok((draft, found))
        })
        .await
    }

    /// Returns the consequences, and changes nothing.
    pub(super) async fn preview(self, api: &Api) -> Vec<Consequence> {
        api.broker().preview(&self.transition()).await.consequences
    }

    /// Runs `commit`, and returns its result with the consequences.
    ///
    /// # Errors
    /// The consent does not cover the losses, or the commit has failed.
    pub(super) async fn commit<T>(
        self,
        api: &Api,
        consent: &Consent,
        commit: impl Future<Output = Result<T>>,
    ) -> Result<(T, Vec<Consequence>)> {
        let transition = self.transition();
        let decision = api.broker().change(&transition, Some(consent), commit);
        let Decision { preview, committed } = decision.await;
        match committed {
            Some(result) => Ok((result?, preview.consequences)),
            None => Err(refusal(&preview.consequences, consent)),
        }
    }

    fn transition(&self) -> Transition<'_> {
        Transition {
            before: &self.before,
            after: &self.after,
        }
    }
}

/// Freeing the copies passes over all objects, so it must not happen on a thread that serves sockets.
impl Drop for Draft {
    fn drop(&mut self) {
        let parts = (
            take(&mut self.before),
            take(&mut self.after),
            self.permit.take(),
        );
        if let Ok(runtime) = Handle::try_current() {
            drop(runtime.spawn_blocking(move || drop(parts)));
        }
    }
}

/// Describes a change, with at most `limit` of its consequences and warnings.
pub(super) fn preview_of(
    found: &[Consequence],
    warnings: &[Warning],
    limit: usize,
) -> ChangePreview {
    let listed = render::consequences(found, warnings, &[]);
    preview_of_listed(listed, &Losses::of(found), limit)
}

/// Like [`preview_of`], for consequences that are described already. `losses` need consent.
pub(super) fn preview_of_listed(
    mut consequences: Vec<management_api::Consequence>,
    losses: &Losses,
    limit: usize,
) -> ChangePreview {
    let consequence_count = consequences.len();
    consequences.truncate(limit);
    ChangePreview {
        consequences,
        consequence_count,
        consent: (!losses.is_empty()).then(|| losses.to_string()),
    }
}

/// Returns the refusal of a change whose losses `consent` does not cover.
pub(super) fn refusal(found: &[Consequence], consent: &Consent) -> ApiError {
    refusal_of(preview_of(found, &[], LISTED_DEFAULT), consent)
}

/// Like [`refusal`], for a change that is described already.
pub(super) fn refusal_of(preview: ChangePreview, consent: &Consent) -> ApiError {
    /// The number of losses that the reason names.
    const NAMED_MAX: usize = 10;
    let why = match consent {
        Consent::Shown(_) => "more would be lost than the consent covers",
        Consent::Withheld | Consent::Any => "messages would be lost",
    };
    let losses = preview.consequences.iter();
    let losses = losses.filter(|found| found.is_loss && !found.is_accepted);
    let named = Vec::from_iter(losses.take(NAMED_MAX).map(|found| found.text.as_str()));
    ApiError::NeedsConsent {
        reason: format!(
            "nothing was changed, because {why}: {}; to go on, repeat the request with the `consent` \
             of this response, or with `accept_loss=true`",
            named.join("; ")
        ),
        preview: Box::new(preview),
    }
}
