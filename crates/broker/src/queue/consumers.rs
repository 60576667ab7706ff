//! What a queue knows of those who use it, beside what its machine does: channels, consumers' tags and arguments, and what
//! they did. It takes one word until somebody comes.
//!
//! Knows no rules.

use std::ops::{Deref, DerefMut};
use std::sync::{Arc, LazyLock};

use amqp::Table;
use broker_core::ConsumerTag;
use broker_core::queue::{ConsumerId, HolderId};
use rustc_hash::FxHashMap;

use crate::client::channel_state::Holder;
use crate::stats::traffic::QueueTraffic;

/// Those who use a queue.
#[derive(Default)]
pub(crate) struct Clients {
    pub(crate) holders: FxHashMap<HolderId, Arc<Holder>>,
    /// What outboxes know consumers by; that of a guest goes by numbers.
    pub(crate) tags: FxHashMap<ConsumerId, ConsumerTag>,
    /// Arguments of those consumers that have any, for listings.
    pub(crate) arguments: FxHashMap<ConsumerId, Table>,
    /// Counted where it happens, under the queue's lock.
    pub(crate) traffic: QueueTraffic,
}

impl Clients {
    pub(super) fn add_consumer(&mut self, holder: &Arc<Holder>, id: ConsumerId, tag: ConsumerTag) {
        self.tags.insert(id, tag);
        self.add_holder(holder);
    }

    pub(super) fn add_holder(&mut self, holder: &Arc<Holder>) {
        self.holders.insert(holder.id, holder.clone());
    }

    /// Answers its tag.
    pub(super) fn forget_consumer(&mut self, consumer: ConsumerId) -> Option<ConsumerTag> {
        self.arguments.remove(&consumer);
        self.tags.remove(&consumer)
    }
}

/// [`Clients`] that are made when they are first changed.
#[derive(Default)]
pub(crate) struct LazyClients(Option<Box<Clients>>);

impl LazyClients {
    /// Nobody is there any more; what they did still counts. Answers who was.
    pub(super) fn send_away(&mut self) -> Clients {
        let Some(clients) = &mut self.0 else {
            return Clients::default();
        };
        let were = std::mem::take(&mut **clients);
        clients.traffic = were.traffic;
        were
    }
}

impl Deref for LazyClients {
    type Target = Clients;

    #[inline]
    fn deref(&self) -> &Clients {
        static NOBODY: LazyLock<Clients> = LazyLock::new(Clients::default);
        self.0.as_deref().unwrap_or_else(|| &NOBODY)
    }
}

impl DerefMut for LazyClients {
    #[inline]
    fn deref_mut(&mut self) -> &mut Clients {
        self.0.get_or_insert_default()
    }
}
