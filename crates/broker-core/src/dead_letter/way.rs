//! The one table that decides the way of every dead letter.
//!
//! An accepted message leaves the broker only by an ack or by a removal that was asked for. What has no
//! place waits, and blocks the publishers that cause it. The one exception is a dead letter that the
//! application's own routes do not take, which AMQP drops: it is kept only while there is room.

use super::DeathReason;
use crate::settings::{DeadLetterStrategy, QueueSettings};

/// What becomes of a message that cannot stay where it is. A later way keeps more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeadLetterWay {
    /// It is removed.
    Drop,
    /// It leaves its queue and is published once. If no target takes it, it is dropped.
    PublishOnce,
    /// Like `PublishOnce`, but if no target takes it, a copy in memory goes to the default dead-letter queue.
    PublishWithSpare,
    /// If no target takes it, it goes to the default dead-letter queue, where it gives way to others.
    /// If a target could not be reached, it is treated like `Keep`.
    KeepWhileRoom,
    /// If no target takes it, it goes to the default dead-letter queue, and waits while that is full.
    Keep,
    /// It stays in its queue until every target has it.
    KeepUntilConfirmed,
}

impl DeadLetterWay {
    /// Returns whether the message stays in its source until another queue has stored it.
    pub fn is_kept(self) -> bool {
        self >= Self::KeepWhileRoom
    }

    /// Returns whether the message gives way in the default dead-letter queue. One whose target could
    /// not be reached does so only if that queue is full and it has left its source, where it would wait.
    pub fn gives_way(self, is_unreached: bool, is_queue_full: bool) -> bool {
        match self {
            Self::Drop | Self::PublishOnce | Self::PublishWithSpare => {
                !is_unreached || is_queue_full
            }
            Self::KeepWhileRoom => !is_unreached,
            Self::Keep | Self::KeepUntilConfirmed => false,
        }
    }
}

/// Why a message cannot stay where it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadLetterCause {
    /// It has died in its queue.
    Died(DeathReason),
    /// A length limit has removed it, and its queue has too many pending dead letters already.
    Flood,
    /// It has left its queue already, or `reject-publish-dlx` has refused it.
    Departed(DeathReason),
    /// It is a pending dead letter, which the queue may have kept under other settings.
    Pending(DeathReason),
    /// It is a pending dead letter of a queue that is deleted.
    SourceDeleted(DeathReason),
    /// It is due in a delayed exchange, which routes it to no queue.
    DueWithoutRoute,
    /// It was published without a confirm, or through a cut-off node, and cannot enter its queue.
    GivenUp,
    /// Only a member with a diverged history has it.
    Diverged,
}

/// The settings of a queue that decide the way of its dead letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadLetterRules {
    has_exchange: bool,
    is_at_least_once: bool,
    uses_default_queue: bool,
    is_ephemeral: bool,
}

impl DeadLetterRules {
    /// Returns the rules of a queue with these settings.
    pub fn of(settings: &QueueSettings) -> Self {
        let has_exchange = settings.dead_letter_exchange.is_some();
        Self {
            has_exchange,
            is_at_least_once: has_exchange
                && settings.dead_letter_strategy == DeadLetterStrategy::AtLeastOnce,
            uses_default_queue: settings.default_dead_letter_queue,
            is_ephemeral: settings.is_ephemeral,
        }
    }

    /// Returns the rules for a stream, a delayed exchange or a deleted queue, which follow the
    /// broker's setting for the default dead-letter queue.
    pub fn without_settings(uses_default_queue: bool, is_ephemeral: bool) -> Self {
        Self {
            has_exchange: false,
            is_at_least_once: false,
            uses_default_queue,
            is_ephemeral,
        }
    }

    /// Returns whether the queue has a dead-letter exchange.
    pub fn has_exchange(self) -> bool {
        self.has_exchange
    }

    /// Returns the way of a message.
    pub fn way(self, cause: DeadLetterCause) -> DeadLetterWay {
        use DeadLetterCause::{
            Departed, Died, Diverged, DueWithoutRoute, Flood, GivenUp, Pending, SourceDeleted,
        };
        use DeadLetterWay::{
            Drop, Keep, KeepUntilConfirmed, KeepWhileRoom, PublishOnce, PublishWithSpare,
        };
        use DeathReason::{DeliveryLimit, MaxLength};

        let keeps_unrouted = self.uses_default_queue && !self.is_ephemeral;
        match cause {
            Died(_) | Flood | Pending(_) if self.is_at_least_once => KeepUntilConfirmed,
            Departed(MaxLength) if self.is_at_least_once => PublishWithSpare,

            Died(DeliveryLimit) | GivenUp | Diverged if self.uses_default_queue => Keep,
            Died(_) if self.has_exchange && keeps_unrouted => KeepWhileRoom,
            Flood | Departed(MaxLength) if self.has_exchange && keeps_unrouted => PublishWithSpare,
            Died(_) | Flood if self.has_exchange => PublishOnce,
            Departed(_) => PublishOnce,

            Pending(DeliveryLimit) => Keep,
            Pending(_) => KeepWhileRoom,

            SourceDeleted(_) if self.uses_default_queue && self.is_at_least_once => Keep,
            SourceDeleted(DeliveryLimit) if self.uses_default_queue => Keep,
            SourceDeleted(_) | DueWithoutRoute if keeps_unrouted => KeepWhileRoom,

            Died(_) | Flood | SourceDeleted(_) | DueWithoutRoute | GivenUp | Diverged => Drop,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::DeadLetterCause::{
        Departed, Died, Diverged, DueWithoutRoute, Flood, GivenUp, Pending, SourceDeleted,
    };
    use super::DeadLetterWay::{
        Drop, Keep, KeepUntilConfirmed, KeepWhileRoom, PublishOnce, PublishWithSpare,
    };
    use super::DeathReason::{DeliveryLimit, Expired, MaxLength, Rejected};
    use super::*;
    use crate::ExchangeName;
    use crate::settings::{QueueKind, QuorumDefaults};

    const EXCHANGE: u8 = 1;
    const AT_LEAST_ONCE: u8 = 2;
    const DEFAULT_QUEUE: u8 = 4;
    const DURABLE: u8 = 8;

    /// Each flag makes the settings stronger.
    fn rules(kind: QueueKind, flags: u8) -> DeadLetterRules {
        let mut settings = QueueSettings::of_kind(kind, &QuorumDefaults::default());
        settings.dead_letter_exchange = (flags & EXCHANGE > 0).then(|| ExchangeName::new("x"));
        if flags & AT_LEAST_ONCE > 0 {
            settings.dead_letter_strategy = DeadLetterStrategy::AtLeastOnce;
        }
        settings.default_dead_letter_queue &= flags & DEFAULT_QUEUE > 0;
        settings.is_ephemeral = flags & DURABLE == 0;
        DeadLetterRules::of(&settings)
    }

    #[test]
    fn each_cause_has_its_way_in_both_queue_types() {
        let usual = DEFAULT_QUEUE | DURABLE;
        let columns = [
            usual,
            usual | EXCHANGE,
            usual | EXCHANGE | AT_LEAST_ONCE,
            DEFAULT_QUEUE | EXCHANGE,
            DURABLE | EXCHANGE,
        ];
        let (room, all, once) = (KeepWhileRoom, KeepUntilConfirmed, PublishOnce);
        let spare = PublishWithSpare;
        let table = [
            (Died(Rejected), [Drop, room, all, once, once]),
            (Died(Expired), [Drop, room, all, once, once]),
            (Died(MaxLength), [Drop, room, all, once, once]),
            (Died(DeliveryLimit), [Keep, Keep, all, Keep, once]),
            (Flood, [Drop, spare, all, once, once]),
            (Departed(MaxLength), [once, spare, spare, once, once]),
            (Departed(Rejected), [once, once, once, once, once]),
            (Pending(Expired), [room, room, all, room, room]),
            (Pending(DeliveryLimit), [Keep, Keep, all, Keep, Keep]),
            (SourceDeleted(Expired), [room, room, Keep, Drop, Drop]),
            (SourceDeleted(DeliveryLimit), [Keep, Keep, Keep, Keep, Drop]),
            (DueWithoutRoute, [room, room, room, Drop, Drop]),
            (GivenUp, [Keep, Keep, Keep, Keep, Drop]),
            (Diverged, [Keep, Keep, Keep, Keep, Drop]),
        ];
        for kind in [QueueKind::Classic, QueueKind::Quorum] {
            for (cause, wanted) in table {
                let ways = columns.map(|flags| rules(kind, flags).way(cause));
                assert_eq!(ways, wanted, "{kind:?}, {cause:?}");
            }
        }
    }

    #[test]
    fn a_stronger_setting_never_keeps_less() {
        let mut causes = vec![Flood, DueWithoutRoute, GivenUp, Diverged];
        for reason in [Rejected, Expired, MaxLength, DeliveryLimit] {
            causes.extend([Died(reason), Departed(reason)]);
            causes.extend([Pending(reason), SourceDeleted(reason)]);
        }
        for kind in [QueueKind::Classic, QueueKind::Quorum] {
            for (weak, more) in (0..16_u8).flat_map(|weak| (0..16).map(move |more| (weak, more))) {
                for &cause in &causes {
                    let way = |flags| rules(kind, flags).way(cause);
                    assert!(way(weak | more) >= way(weak), "{cause:?}, {weak}, {more}");
                }
            }
        }
    }

    #[test]
    fn a_dead_letter_whose_target_is_unreachable_gives_way_only_if_it_cannot_wait() {
        for is_full in [false, true] {
            assert!(KeepWhileRoom.gives_way(false, is_full));
            assert!(!KeepWhileRoom.gives_way(true, is_full));
            assert!(PublishWithSpare.gives_way(false, is_full));
            assert_eq!(PublishWithSpare.gives_way(true, is_full), is_full);
            assert!(!Keep.gives_way(false, is_full));
        }
    }
}
