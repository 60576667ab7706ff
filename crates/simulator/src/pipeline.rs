//! A pipeline: a chain of queues with random features, through which messages travel from
//! publishers to consumers. It makes features meet that the workloads in `queues` try alone.
//!
//! Each *stage* is a queue. A [`Hop`] takes its messages to the next stage.

mod declarations;

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;

pub(crate) use self::declarations::{EXPIRES, HOLD_TIMEOUT, LINK_PASSWORD, link_name, map_of};
use crate::queues::Queue;
pub(crate) use crate::queues::{DELAY, Site};

/// The number of the standalone node that stands for another broker.
pub(crate) const REMOTE_NODE: u64 = 100;
pub(crate) const STAGES_MAX: usize = 4;
/// How long publishers need to fill a small queue.
pub(crate) const FILL_TIME: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum StageKind {
    Quorum,
    Classic,
    Stream,
    /// Only an exchange, which a link reads. Its messages wait in a queue of that link.
    Exchange,
}

/// How messages reach a stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Entrance {
    DefaultExchange,
    Fanout,
    /// The exchange also feeds [`Queue::Sibling`], which is often full and rejects publishes.
    RejectingSibling,
    /// The same with a sibling that blocks its publishers.
    BlockingSibling,
    DelayedExchange,
    /// A direct exchange, bound by the key with which messages were published to the first stage.
    OriginalKey,
}

impl Entrance {
    pub(crate) fn has_sibling(self) -> bool {
        matches!(self, Self::RejectingSibling | Self::BlockingSibling)
    }
}

/// What takes a stage's messages to the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Hop {
    Shovel,
    FederatedQueue,
    FederatedExchange,
    /// They expire and are dead-lettered.
    Expiry,
    /// A consumer rejects them, and they are dead-lettered.
    Rejection,
    /// A worker publishes and acks in one transaction.
    Transaction,
    /// A worker publishes, and acks after the confirm.
    ConfirmThenAck,
    /// An operator moves them, as `move` and `redrive` do.
    Move,
}

impl Hop {
    pub(crate) fn is_link(self) -> bool {
        use Hop::{FederatedExchange, FederatedQueue, Shovel};
        matches!(self, Shovel | FederatedQueue | FederatedExchange)
    }

    pub(crate) fn dead_letters(self) -> bool {
        matches!(self, Self::Expiry | Self::Rejection)
    }
}

/// A setting of a stage's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Setting {
    Capacity,
    FlowControl,
    FlowToDisk,
    RejectPublish,
    RejectPublishDlx,
    DropHead,
    ShortHoldTimeout,
    MessageTtl,
    Priorities,
    DelayedRetry,
    LowDeliveryLimit,
    TimeoutClose,
    TimeoutCancel,
    TimeoutReturn,
    SingleActive,
    /// It has a replica on every node, whatever the size of the other groups.
    MoreReplicas,
    /// The shovel of a stream names no offset, so it starts at the end and depends on its position.
    StartAtNext,
    /// Its dead letters are not retried.
    AtMostOnce,
    /// Its publishers give delivery times.
    Scheduled,
    /// It drops the second copy of a message that it still has.
    Deduplication,
    /// Its groups take turns.
    Groups,
    DeliveryRate,
    /// It is deleted when it has not been used for [`EXPIRES`].
    Expires,
    /// Its shovel keeps each message's exchange and routing key.
    KeepRoute,
    /// Its broker announces itself as RabbitMQ, so a shovel cannot use named offsets there.
    OtherProduct,
}

/// How the first stage's publishers learn that a message is accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Publishing {
    Confirms,
    Transactions,
    /// They use no confirms, and wait for `close-ok`.
    Close,
}

/// Something that an administrator does again and again, and undoes after a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, ValueEnum)]
pub(crate) enum Action {
    Pause,
    Purge,
    /// Deletes the last stage, and declares its name again.
    Redeclare,
    /// Deletes the exchange that a link reads, and declares its name again.
    RedeclareExchange,
    /// Gives all stages a small capacity.
    Policy,
    /// Imports the exported definitions of a virtual host.
    Import,
    /// Gives a virtual host a small `max-disk`.
    DiskQuota,
    PauseLink,
    EditLink,
    /// Blocks the pipeline, and edits its links more often than a message may be returned.
    EditLinkOften,
}

#[derive(Clone, Debug)]
pub(crate) struct Stage {
    pub(crate) site: Site,
    pub(crate) kind: StageKind,
    pub(crate) entrance: Entrance,
    pub(crate) settings: Vec<Setting>,
    /// `None` in the last stage, which has the consumers.
    pub(crate) hop: Option<Hop>,
}

impl Stage {
    pub(crate) fn has(&self, setting: Setting) -> bool {
        self.settings.contains(&setting)
    }

    pub(crate) fn has_consumer_timeout(&self) -> bool {
        use Setting::{TimeoutCancel, TimeoutClose, TimeoutReturn};
        self.has(TimeoutClose) || self.has(TimeoutCancel) || self.has(TimeoutReturn)
    }

    pub(crate) fn has_low_remote_limit(&self) -> bool {
        self.site == Site::Remote && self.has(Setting::LowDeliveryLimit)
    }

    /// Returns whether it, or its sibling, nacks publishes at a length limit.
    pub(crate) fn rejects(&self) -> bool {
        self.has(Setting::RejectPublish)
            || self.has(Setting::RejectPublishDlx)
            || self.entrance == Entrance::RejectingSibling
    }

    /// Like [`Queue::has_spare_dead_letters`].
    pub(crate) fn has_spare_dead_letters(&self) -> bool {
        self.has(Setting::AtMostOnce)
    }

    /// Returns whether this setting drops messages here, and does not dead-letter them.
    pub(crate) fn drops_by(&self, setting: Setting) -> bool {
        self.has(setting) && !self.hop.is_some_and(Hop::dead_letters)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Pipeline {
    pub(crate) publishing: Publishing,
    pub(crate) stages: Vec<Stage>,
    pub(crate) actions: Vec<Action>,
    /// The average time for which an action lasts, and between two actions.
    pub(crate) action_time: Duration,
    pub(crate) link_prefetch: i64,
    /// The type of a federated exchange's buffer.
    pub(crate) buffer_type: &'static str,
    /// The number of replicas of a stage with [`Setting::MoreReplicas`].
    pub(crate) replicas_max: usize,
}

impl Pipeline {
    /// Returns the stages with their queues.
    pub(crate) fn stages(&self) -> impl Iterator<Item = (Queue, &Stage)> + Clone {
        (0..).map(Queue::Stage).zip(&self.stages)
    }

    pub(crate) fn last(&self) -> (Queue, &Stage) {
        self.stages().last().expect("a pipeline has a stage")
    }

    /// Returns the stage of a queue, or `None` for another queue.
    pub(crate) fn stage(&self, queue: Queue) -> Option<&Stage> {
        self.stages()
            .find_map(|(own, stage)| (own == queue).then_some(stage))
    }

    /// Returns the stage after this queue.
    pub(crate) fn after(&self, queue: Queue) -> Option<(Queue, &Stage)> {
        self.stages().skip_while(|(own, _)| *own != queue).nth(1)
    }

    pub(crate) fn site_of(&self, queue: Queue) -> Option<Site> {
        match queue {
            Queue::Sibling => Some(self.last().1.site),
            Queue::SiteDeadLetters(site) => Some(site),
            Queue::DelayStore(stage) => self.site_of(Queue::Stage(stage)),
            _ => self.stage(queue).map(|stage| stage.site),
        }
    }

    pub(crate) fn sites(&self) -> impl Iterator<Item = Site> {
        let all = Site::value_variants().iter().copied();
        all.filter(|site| self.stages.iter().any(|stage| stage.site == *site))
    }

    pub(crate) fn has_remote(&self) -> bool {
        self.sites().any(|site| site == Site::Remote)
    }

    pub(crate) fn has_hop(&self, hop: Hop) -> bool {
        self.stages.iter().any(|stage| stage.hop == Some(hop))
    }

    pub(crate) fn has_setting(&self, setting: Setting) -> bool {
        self.stages.iter().any(|stage| stage.has(setting))
    }

    /// Returns whether something else than flow control can refuse what is published to this stage.
    pub(crate) fn may_refuse(&self, stage: &Stage) -> bool {
        stage.rejects() || self.actions.contains(&Action::Redeclare)
    }

    /// Returns whether a stage drops messages by this setting.
    pub(crate) fn drops_by(&self, setting: Setting) -> bool {
        self.stages.iter().any(|stage| stage.drops_by(setting))
    }

    /// Returns whether a message can be dropped although its copy arrives. A purge can remove a pending
    /// dead letter. It and a length limit can remove a message that a link or a move has returned
    /// because the other target refuses it.
    pub(crate) fn may_drop_original(&self) -> bool {
        let mut pairs = self.stages.iter().zip(self.stages.iter().skip(1));
        let purges = self.actions.contains(&Action::Purge);
        pairs.any(|(stage, next)| {
            purges && stage.hop.is_some_and(Hop::dead_letters)
                || (purges || stage.drops_by(Setting::DropHead)) && next.entrance.has_sibling()
        })
    }

    /// Returns whether the manual allows a second copy of a message although nothing fails.
    pub(crate) fn may_duplicate(&self) -> bool {
        let mut pairs = self.stages.iter().zip(self.stages.iter().skip(1));
        let repeats_all_targets = pairs.any(|(stage, next)| {
            // A nack names no queue.
            let gets_nacks = stage.hop == Some(Hop::ConfirmThenAck) || next.site == Site::Remote;
            gets_nacks && next.entrance.has_sibling()
        });
        // A local link and a move have no timeout, and nobody consumes what expires.
        let times_out = self.stages.iter().any(|stage| {
            let is_local_link = stage.hop.is_some_and(Hop::is_link) && stage.site != Site::Remote;
            let is_unread = matches!(stage.hop, Some(Hop::Expiry | Hop::Move));
            stage.has_consumer_timeout() && !is_local_link && !is_unread
        });
        repeats_all_targets || times_out
    }
}

impl fmt::Display for Pipeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "pipeline: {:?}", self.publishing)?;
        for (queue, stage) in self.stages() {
            let (name, site, kind) = (queue.name(), stage.site, stage.kind);
            let (entrance, settings) = (stage.entrance, &stage.settings);
            write!(
                f,
                " > {entrance:?} > {name} ({site:?} {kind:?} {settings:?})"
            )?;
            if let Some(hop) = stage.hop {
                write!(f, " > {hop:?}")?;
            }
        }
        let (actions, prefetch) = (&self.actions, self.link_prefetch);
        write!(f, "; actions {actions:?}; link prefetch {prefetch}")
    }
}
