//! Remembers in a global parameter that a link must not take the messages of its source again,
//! because they are close to its delivery limit.
//!
//! A link stops by itself only after it has been held back for a while, and its node may crash before
//! that, any number of times. So the stop is stored as soon as the link is *at risk*, and cleared when
//! the link recovers. An attempt that finds it takes nothing.

use std::pin::Pin;
use std::time::Duration;

use broker_core::MetadataChange;
use broker_core::policy_value::PolicyValue;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::context::LinkContext;
use crate::error::LinkError;

/// How long a stop stays stored, so that a link that is often at risk makes few metadata changes.
const STORED_MIN: Duration = Duration::from_secs(2);

/// The stop of one link, which may or may not be stored.
pub(crate) struct Stop<'a> {
    context: &'a LinkContext,
    name: String,
}

impl<'a> Stop<'a> {
    /// `name` is that of the global parameter.
    pub(crate) fn new(context: &'a LinkContext, name: String) -> Self {
        Self { context, name }
    }

    /// Runs an attempt unless the stop is stored. An attempt that ends at risk leaves it stored.
    ///
    /// The attempt is borrowed, because this future would have space for three copies of an owned one.
    pub(crate) async fn guard<T>(
        &self,
        attempt: Pin<&mut impl Future<Output = Result<T, LinkError>>>,
    ) -> Result<T, LinkError> {
        if self.is_stored() {
            return Err(LinkError::near_delivery_limit());
        }
        let ended = CancellationToken::new();
        let attempt = async {
            let _ending = ended.drop_guard_ref();
            attempt.await
        };
        let (end, ()) = tokio::join!(attempt, self.follow_risk(&ended));
        end
    }

    /// It completes each change that it has begun, because one that is abandoned may still be applied.
    async fn follow_risk(&self, ended: &CancellationToken) {
        let mut risk = self.context.is_at_risk.subscribe();
        loop {
            let endangered = async { risk.wait_for(|is_at_risk| *is_at_risk).await.is_ok() };
            if ended.run_until_cancelled(endangered).await != Some(true) {
                return;
            }
            self.report(self.store().await);
            let recovered = async {
                sleep(STORED_MIN).await;
                risk.wait_for(|is_at_risk| !*is_at_risk).await.is_ok()
            };
            ended.run_until_cancelled(recovered).await;
            if !*risk.borrow() {
                self.report(self.clear().await);
            }
        }
    }

    /// A link that works is not ended for a failed change.
    fn report(&self, changed: Result<(), LinkError>) {
        if let Err(error) = changed {
            tracing::warn!(parameter = self.name, %error, "failed to update the stop of a link");
        }
    }

    pub(crate) async fn store(&self) -> Result<(), LinkError> {
        if self.is_stored() {
            return Ok(());
        }
        let title = self.context.cell.status.lock().title.clone();
        let change = MetadataChange::SetGlobalParameter {
            name: self.name.as_str().into(),
            value: PolicyValue::text(title),
        };
        let applied = self.context.broker().apply(&change).await;
        applied.map(drop).map_err(|refusal| {
            let step = "failed to store that the link has stopped near the source's delivery limit";
            LinkError::from(refusal).context(step).into_final()
        })
    }

    pub(crate) async fn clear(&self) -> Result<(), LinkError> {
        if self.is_stored() {
            let name = self.name.as_str().into();
            let change = MetadataChange::ClearGlobalParameter { name };
            self.context.broker().apply(&change).await?;
        }
        Ok(())
    }

    fn is_stored(&self) -> bool {
        let metadata = self.context.broker().metadata();
        let mut names = metadata.global_parameters().map(|(name, _)| name);
        names.any(|name| name == self.name)
    }
}
