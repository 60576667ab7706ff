//! Publishes a large message without copying its body to another buffer.
//!
//! The message takes the usual path. If that ends in staging it with one group, the last step is
//! handed back, and is made once nothing borrows the body any more.

use broker_core::Refusal;
use broker_core::channel::ChannelMode;
use broker_core::metadata::GroupId;

use super::Channel;
use super::publish::Publish;
use crate::engine::route::Route;
use crate::format::batch::{EntryMeta, NewMessage};
use crate::format::in_place;
use crate::log::completion::Completion;
use crate::log::{self, EncodedPublishes};

/// From this size on, a body's buffer becomes its batch.
const IN_PLACE_BYTES_MIN: usize = 1 << 20;

/// A message that is admitted and counted, and must be staged at once.
pub(super) struct Unstaged {
    group: GroupId,
    queues: Vec<u64>,
    meta: EntryMeta,
    completion: Completion,
}

impl Unstaged {
    /// Returns `None`, without making a completion, unless one group is the route's only target.
    pub(super) fn of(
        route: &Route,
        meta: EntryMeta,
        completion: impl FnOnce() -> Completion,
    ) -> Option<Self> {
        let (group, queues) = route.sole_group()?;
        Some(Self {
            group,
            queues: queues.to_vec(),
            meta,
            completion: completion(),
        })
    }
}

impl Channel {
    /// Like [`Channel::publish`], with `body` instead of the empty body of `head`. A large body usually
    /// stays in its buffer.
    ///
    /// # Errors
    /// The same as for [`Channel::publish`].
    pub fn publish_owned(&mut self, head: Publish<'_>, body: Vec<u8>) -> Result<(), Refusal> {
        let publish = Publish {
            body: &body,
            ..head
        };
        if body.len() < IN_PLACE_BYTES_MIN || head.immediate || self.mode == ChannelMode::Tx {
            return self.publish(publish);
        }
        let mut cache = self.publish_cache.take().unwrap_or_default();
        self.validate(&publish, &mut cache)?;
        let prepared = &cache.prepared;
        self.charge_and_trace(&publish, prepared);
        if let Some(unstaged) = self.send_or_hand_back(&publish, prepared, None, true) {
            self.stage_in_place(unstaged, &prepared.message(&head), body);
        }
        self.publish_cache = Some(cache);
        Ok(())
    }

    /// Stages a message as a batch of its own. The body of `head` is empty.
    fn stage_in_place(&self, unstaged: Unstaged, head: &NewMessage<'_>, body: Vec<u8>) {
        let Unstaged {
            group,
            queues,
            meta,
            completion,
        } = unstaged;
        let blob_bytes = head.blob_len() + body.len();
        let run = EncodedPublishes {
            group,
            batch: in_place::batch_around(&meta, &queues, head, body),
            count: 1,
            blob_bytes,
            logged: log::is_logged(group, &meta),
        };
        let engine = &self.node.engine;
        engine.stage_batch(&self.state, run, std::iter::once(completion));
    }
}
