//! Publishes that an in-process client repeats until every target has the message.
//!
//! A nack does not say which queue has refused a message. Such a publish is therefore split like a
//! dead letter, into parts that are confirmed separately. The client keeps the progress, and the
//! next attempt skips the targets that have the message.

use std::sync::Arc;

use broker_core::Refusal;
use broker_core::metadata::QueueId;
use smallvec::SmallVec;

use super::Channel;
use super::prepare::PreparedPublish;
use super::publish::Publish;
use crate::engine::route::Route;
use crate::log::republish_progress::{RepublishDestination, RepublishProgress};

/// What earlier attempts to publish one message have achieved. The default is nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PublishProgress(Option<Arc<RepublishProgress>>);

/// The parts of one attempt. They have consecutive sequence numbers, and there is at least one.
pub struct PublishParts {
    /// `None` for a first attempt with at most one target, which cannot succeed in part.
    progress: Option<RepublishProgress>,
    routes: SmallVec<Arc<Route>, 1>,
}

/// The result of an attempt of which some parts were nacked.
#[derive(Debug)]
pub struct RefusedTargets {
    /// The queues of those parts, sorted.
    pub targets: Vec<QueueId>,
    /// What the next attempt starts from.
    pub progress: PublishProgress,
}

impl PublishParts {
    /// Returns the number of confirms to expect.
    pub fn count(&self) -> usize {
        self.routes.len()
    }

    /// Ends an attempt whose parts have all been answered. `nacked` has the positions of those that
    /// were not acked.
    pub fn into_refused(self, nacked: &[usize]) -> RefusedTargets {
        let (mut targets, mut accepted) = (Vec::new(), Vec::new());
        for (part, route) in self.routes.iter().enumerate() {
            if nacked.contains(&part) {
                targets.extend(route.targets());
            } else {
                accepted.extend(route.targets());
            }
        }
        targets.sort_unstable();
        let progress = self.progress.map(|mut progress| {
            progress.add(&accepted, |_| true);
            Arc::new(progress)
        });
        RefusedTargets {
            targets,
            progress: PublishProgress(progress),
        }
    }
}

impl Channel {
    /// Publishes a message to those of its targets that did not accept it in an earlier attempt.
    /// The channel must be in confirm mode.
    ///
    /// Returns `None` if the message addresses one queue by name. It then gets one confirm.
    ///
    /// # Errors
    /// The same as for [`Channel::publish`].
    pub fn publish_in_parts(
        &mut self,
        publish: Publish<'_>,
        earlier: &PublishProgress,
    ) -> Result<Option<PublishParts>, Refusal> {
        if publish.immediate {
            return Err(Refusal::ImmediateNotSupported);
        }
        let mut cache = self.publish_cache.take().unwrap_or_default();
        self.validate(&publish, &mut cache)?;
        if let Some(source) = self.move_source {
            let is_neutral = self.is_disk_neutral_move(source, &publish, &cache.prepared);
            cache.prepared.is_disk_neutral = is_neutral;
        }
        let whole = &cache.prepared;
        let parts = if earlier.0.is_some() || can_succeed_in_part(whole) {
            Some(self.accept_parts(&publish, whole, earlier)?)
        } else {
            self.accept(&publish, whole)?;
            (!publish.exchange.is_empty()).then(|| PublishParts {
                progress: None,
                routes: SmallVec::from([whole.route.clone()]),
            })
        };
        self.publish_cache = Some(cache);
        Ok(parts)
    }

    /// Splits a validated publish and sends the parts. They are counted and traced as one publish.
    fn accept_parts(
        &mut self,
        publish: &Publish<'_>,
        whole: &PreparedPublish,
        earlier: &PublishProgress,
    ) -> Result<PublishParts, Refusal> {
        let mut progress = earlier.0.as_deref().cloned().unwrap_or_else(|| {
            let destination = RepublishDestination::chosen(publish.exchange, publish.routing_key);
            RepublishProgress::new(destination)
        });
        let mut whole = whole.clone();
        if progress.is_accepted() {
            // A message that a queue has is not returned, even if its bindings are gone.
            whole.counts_as_routed = true;
            progress.add(&[], |target| self.node.context().has_queue(target));
        }
        let mut parts = whole.clone().split(&self.node, &mut progress);
        if parts.is_empty() {
            // The queues that refused it are no longer targets, so only the confirm remains.
            whole.route = Arc::default();
            whole.histories.clear();
            parts.push(whole.clone());
        }
        if let [only] = &parts[..] {
            self.accept(publish, only)?;
        } else {
            self.charge_and_trace(publish, &whole);
            if !whole.route_may_be_stale {
                self.count_publish(publish, &whole.route, whole.counts_as_routed);
            }
            for part in &mut parts {
                part.is_counted = true;
                self.send(publish, part, None);
            }
        }
        Ok(PublishParts {
            progress: Some(progress),
            routes: parts.into_iter().map(|part| part.route).collect(),
        })
    }
}

/// Returns whether a publish that is nacked may have had an effect that must not be repeated.
fn can_succeed_in_part(prepared: &PreparedPublish) -> bool {
    prepared.route.queues_and_stores().nth(1).is_some()
        || prepared.route.has_replies()
        || !prepared.histories.is_empty()
}
