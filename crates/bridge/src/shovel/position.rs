//! Keeps the position of a shovel in a stream, where an ack removes nothing.
//!
//! SluiceMQ stores the position as a named offset. For any other broker, the shovel follows the
//! offsets of its deliveries and stores the position in a global parameter. AMQP does not reveal the
//! type of another broker's queue, so every remote queue is treated as a possible stream.
//!
//! While a node is paused, another runs its shovels and moves their positions. A consumer of a stream
//! does not notice that, so the first node starts such a shovel again.

use std::future::pending;
use std::time::Duration;

use amqp::Table;
use broker_core::metadata::QueueId;
use broker_core::policy_value::PolicyValue;
use broker_core::settings::QueueKind;
use broker_core::{Metadata, MetadataChange, VhostName};
use tokio::time::{Instant, sleep, timeout};

use super::definition::{Definition, DeleteAfter};
use crate::context::LinkContext;
use crate::endpoint::{Endpoint, STREAM_OFFSET, StreamTracker};
use crate::error::LinkError;
use crate::forward::AckMode;
use crate::naming::{fix_cluster_name, shovel_name};
use crate::uri::PRODUCT;

const OFFSET_NAME: &str = "x-stream-offset-name";
/// The interval until a position has been stored. Without one, a successor would skip messages.
const FIRST_SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval after that. With an old position, a successor only repeats messages.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);
const SAVE_WAIT_MAX: Duration = Duration::from_secs(2);
const PAUSE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A check that is this late shows a pause. A shorter one cannot break the links to the other nodes.
const PAUSE_MIN: Duration = Duration::from_millis(1_500);

/// The position of one shovel.
pub(super) struct Position<'a> {
    context: &'a LinkContext,
    shovel: &'a str,
    definition: &'a Definition,
    /// `None` unless the source may be a remote stream.
    remote: Option<RemoteStream>,
    /// Whether the source is known to keep the position, without a look at its deliveries.
    is_kept_by_source: bool,
}

struct RemoteStream {
    tracker: StreamTracker,
    uri: String,
    has_named_offsets: bool,
    /// What the global parameter held when the consumer started.
    stored_at_start: Option<i64>,
}

impl<'a> Position<'a> {
    pub(super) fn new(
        context: &'a LinkContext,
        shovel: &'a str,
        definition: &'a Definition,
    ) -> Self {
        Self {
            context,
            shovel,
            definition,
            remote: None,
            is_kept_by_source: false,
        }
    }

    /// Returns the arguments with which a consumer of `source` continues at the position, and
    /// starts to follow that consumer.
    pub(super) fn resume(&mut self, source: &Endpoint) -> Table {
        let definition = self.definition;
        let mut arguments = definition.consumer_arguments.clone();
        let is_local = source.uri().is_local();
        let has_named_offsets = is_local || source.product() == Some(PRODUCT);
        // A stream refuses `no-ack`, and its length counts from its first message.
        if definition.source.queue.is_none()
            || definition.ack_mode == AckMode::NoAck
            || definition.delete_after == DeleteAfter::QueueLength
        {
            return arguments;
        }
        if has_named_offsets && arguments.contains_key(OFFSET_NAME) {
            self.is_kept_by_source = true;
            return arguments;
        }
        if is_local {
            if self.local_stream(source.vhost()).is_some() {
                arguments.push(OFFSET_NAME, self.offset_name(""));
                self.is_kept_by_source = true;
            }
            return arguments;
        }
        let stored_at_start = self.stored_offset();
        if has_named_offsets {
            // Other brokers may have a shovel of the same name.
            arguments.push(OFFSET_NAME, self.offset_name(&self.context.cluster_name()));
        } else if let Some(offset) = stored_at_start {
            arguments.insert(STREAM_OFFSET, offset);
        }
        self.remote = Some(RemoteStream {
            tracker: source.track_stream(),
            uri: source.uri().to_string(),
            has_named_offsets,
            stored_at_start,
        });
        arguments
    }

    /// Forgets a stored position that the source has refused. Its queue is then no stream, and only
    /// had messages that came from one.
    pub(super) async fn on_refused_consumer(&self, error: &LinkError) -> Result<(), LinkError> {
        if error.is_refused_argument(STREAM_OFFSET) {
            self.clear_parameter().await?;
        }
        Ok(())
    }

    /// Saves the position while `forwarding` runs, and when it has ended.
    pub(super) async fn save_during<T>(&self, forwarding: impl Future<Output = T>) -> T {
        let result = tokio::select! {
            result = forwarding => result,
            result = self.keep_saving::<T>() => result,
            result = self.restart_after_pause::<T>() => result,
        };
        self.save().await;
        result
    }

    /// Never returns.
    async fn keep_saving<T>(&self) -> T {
        let mut interval = FIRST_SAVE_INTERVAL;
        while self.remote.is_some() {
            sleep(interval).await;
            if self.save().await {
                interval = SAVE_INTERVAL;
            }
        }
        pending().await
    }

    /// Never returns. The link's runner ends the attempt in the usual way.
    async fn restart_after_pause<T>(&self) -> T {
        let may_be_taken_over = self.context.broker().cluster_node().is_some();
        if may_be_taken_over && (self.is_kept_by_source || self.remote.is_some()) {
            wait_for_pause().await;
            // Only a delivery shows that a remote queue is a stream.
            let is_unknown = |remote: &RemoteStream| remote.tracker.resume_offset().is_none();
            while self.remote.as_ref().is_some_and(is_unknown) {
                sleep(PAUSE_CHECK_INTERVAL).await;
            }
            tracing::info!(
                vhost = %self.context.vhost(), shovel = self.shovel,
                "restarting a shovel at its stored position, because this node was paused"
            );
            self.context.cell.restart.notify_one();
        }
        pending().await
    }

    /// Returns whether there is a position and it has been saved.
    async fn save(&self) -> bool {
        let Some(remote) = &self.remote else {
            return false;
        };
        let Some(offset) = remote.tracker.resume_offset() else {
            return false;
        };
        let error = match timeout(SAVE_WAIT_MAX, self.store(remote, offset)).await {
            Ok(Ok(())) => return true,
            Ok(Err(error)) => error,
            Err(_elapsed) => LinkError::new("it was not stored in time"),
        };
        tracing::warn!(
            vhost = %self.context.vhost(), shovel = self.shovel, %error,
            "failed to store the position of a shovel in its stream"
        );
        false
    }

    async fn store(&self, remote: &RemoteStream, offset: i64) -> Result<(), LinkError> {
        if remote.has_named_offsets {
            return fix_cluster_name(self.context).await;
        }
        self.context.broker().caught_up().await;
        if replaces_stored(offset, self.stored_offset(), remote.stored_at_start) {
            let change = MetadataChange::SetGlobalParameter {
                name: self.parameter_name().into(),
                value: PolicyValue::Map(vec![
                    ("name".into(), PolicyValue::text(self.offset_name(""))),
                    ("offset".into(), PolicyValue::Integer(offset)),
                    ("uri".into(), PolicyValue::text(&remote.uri)),
                ]),
            };
            self.context.broker().apply(&change).await?;
        }
        Ok(())
    }

    /// Deletes what this broker stores for a shovel that has been deleted.
    pub(super) async fn delete(&self) -> Result<(), LinkError> {
        let vhosts = self.definition.source.local_vhosts();
        let streams: Vec<QueueId> = vhosts
            .filter_map(|vhost| self.local_stream(&vhost))
            .collect();
        let (broker, name) = (self.context.broker(), self.offset_name(""));
        for stream in streams {
            broker.delete_stream_offset(stream, &name).await?;
        }
        self.clear_parameter().await
    }

    async fn clear_parameter(&self) -> Result<(), LinkError> {
        if self.parameter().is_some() {
            let name = self.parameter_name().into();
            let change = MetadataChange::ClearGlobalParameter { name };
            self.context.broker().apply(&change).await?;
        }
        Ok(())
    }

    fn local_stream(&self, vhost: &VhostName) -> Option<QueueId> {
        let name = self.definition.source.queue.as_deref()?;
        let metadata = self.context.broker().metadata();
        let queue = metadata.vhost(vhost).ok()?.queue(name)?;
        (queue.kind == QueueKind::Stream).then_some(queue.id)
    }

    fn parameter(&self) -> Option<PolicyValue> {
        let wanted = self.parameter_name();
        let metadata = self.context.broker().metadata();
        let found = metadata
            .global_parameters()
            .find(|(name, _)| *name == wanted);
        found.map(|(_, value)| value.clone())
    }

    /// Returns the offset in the global parameter, unless it belongs to an earlier source.
    fn stored_offset(&self) -> Option<i64> {
        let stored = self.parameter()?;
        let (name, uri) = (stored.get("name")?, stored.get("uri")?.as_text()?);
        let uris = &self.definition.source.uris;
        let is_same_broker = uris.is_empty() || uris.iter().any(|own| own.to_string() == uri);
        let is_current = is_same_broker && name.as_text()? == self.offset_name("");
        stored.get("offset")?.as_integer().filter(|_| is_current)
    }

    fn parameter_name(&self) -> String {
        self.name(Metadata::SHOVEL_POSITION_PREFIX, "")
    }

    /// The name depends on `x-stream-offset`, so that a changed start takes effect.
    fn offset_name(&self, cluster: &str) -> String {
        let queue = self.definition.source.queue.as_deref().unwrap_or_default();
        let start = self.definition.consumer_arguments.get(STREAM_OFFSET);
        let start = Table::from_iter(start.map(|start| (STREAM_OFFSET, start.clone())));
        let mut encoded: Vec<u8> = Vec::new();
        start.encode(&mut encoded);
        self.name("shovel.", &format!("{cluster}\0{queue}\0{encoded:?}"))
    }

    fn name(&self, prefix: &str, scope: &str) -> String {
        shovel_name(prefix, &self.context.vhost(), self.shovel, scope)
    }
}

/// Returns when this process has been paused.
async fn wait_for_pause() {
    loop {
        let due_at = Instant::now() + PAUSE_CHECK_INTERVAL;
        sleep(PAUSE_CHECK_INTERVAL).await;
        if due_at.elapsed() >= PAUSE_MIN {
            return;
        }
    }
}

/// Returns whether to store `offset`. A higher value stays if another node has stored it meanwhile.
/// One from before the consumer's start is replaced, because the stream was then created again.
fn replaces_stored(offset: i64, stored: Option<i64>, stored_at_start: Option<i64>) -> bool {
    stored.is_none_or(|own| own < offset || (own > offset && stored == stored_at_start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_goes_back_only_for_a_stream_that_was_created_again() {
        assert!(replaces_stored(5, None, None));
        assert!(replaces_stored(5, Some(4), Some(1)));
        assert!(!replaces_stored(5, Some(5), Some(5)));
        assert!(!replaces_stored(5, Some(90), Some(1)));
        assert!(replaces_stored(5, Some(90), Some(90)));
    }
}
