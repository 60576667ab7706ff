//! The delivery limit of a queue in another broker. AMQP does not report it, so a definition may.

use std::collections::BTreeMap;

use amqp::{Table, Value};
use broker_core::federation::ASSUMED_DELIVERY_LIMIT;

/// How often a message may be returned to a queue, according to a link's definition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum DeliveryLimit {
    /// The definition does not say, so the usual limit is assumed.
    #[default]
    Unknown,
    Stated(u64),
    Unlimited,
}

/// How many returns a message has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Margin {
    Wide,
    /// Three quarters of the limit are used.
    Narrow,
    /// The next return that counts removes the message.
    Exhausted,
}

impl DeliveryLimit {
    /// Reads a limit like `x-delivery-limit`, where a negative number is no limit.
    pub(crate) fn of(number: i64) -> Self {
        u64::try_from(number).map_or(Self::Unlimited, Self::Stated)
    }

    /// Takes an unknown limit from the arguments with which the link would declare the queue. An
    /// existing queue may have others, so they can only lower the assumed limit.
    pub(crate) fn or_declared(self, arguments: &Table) -> Self {
        let declared = arguments.get("x-delivery-limit").and_then(Value::as_i64);
        let declared = declared.map(Self::of).filter(|limit| limit.is_low());
        declared.filter(|_| self == Self::Unknown).unwrap_or(self)
    }

    /// Returns whether it is below the usual limit.
    pub(crate) fn is_low(self) -> bool {
        matches!(self, Self::Stated(limit) if limit < ASSUMED_DELIVERY_LIMIT)
    }

    /// Returns the margin of a message with this `x-delivery-count`.
    pub(crate) fn margin(self, count: u64) -> Margin {
        let limit = match self {
            Self::Unknown => ASSUMED_DELIVERY_LIMIT,
            Self::Stated(limit) => limit,
            Self::Unlimited => return Margin::Wide,
        };
        // A count above the limit shows that the real limit is higher, but not by how much.
        if count == limit {
            Margin::Exhausted
        } else if count >= limit - limit.div_ceil(4) {
            Margin::Narrow
        } else {
            Margin::Wide
        }
    }
}

/// The delivery counts of the messages that a link holds. Its size is bounded by the prefetch count.
#[derive(Default)]
pub(crate) struct HeldCounts {
    /// For each count above 0, the tag of the latest delivery with it.
    latest_tags: BTreeMap<u64, u64>,
}

impl HeldCounts {
    pub(crate) fn add(&mut self, tag: u64, count: u64) {
        if count > 0 {
            self.latest_tags.insert(count, tag);
        }
    }

    /// Forgets the deliveries up to this one.
    pub(crate) fn settle_through(&mut self, tag: u64) {
        self.latest_tags.retain(|_, latest| *latest > tag);
    }

    pub(crate) fn highest(&self) -> u64 {
        self.latest_tags.keys().next_back().copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_margin_narrows_while_a_return_is_left() {
        for limit in 1..=100 {
            let stated = DeliveryLimit::Stated(limit);
            assert_eq!(stated.margin(limit - 1), Margin::Narrow);
            assert_eq!(stated.margin(limit), Margin::Exhausted);
            assert_eq!(stated.margin(limit + 1), Margin::Narrow);
        }
        assert_eq!(DeliveryLimit::Unknown.margin(14), Margin::Wide);
        assert_eq!(DeliveryLimit::Unknown.margin(15), Margin::Narrow);
        assert_eq!(DeliveryLimit::of(-1).margin(20), Margin::Wide);
    }

    #[test]
    fn a_declared_limit_only_lowers_an_unknown_one() {
        let with = |own: DeliveryLimit, declared: i64| {
            own.or_declared(&Table::from_iter([("x-delivery-limit", declared)]))
        };
        assert_eq!(with(DeliveryLimit::Unknown, 3), DeliveryLimit::Stated(3));
        assert_eq!(with(DeliveryLimit::Unknown, 50), DeliveryLimit::Unknown);
        assert_eq!(with(DeliveryLimit::Unknown, -1), DeliveryLimit::Unknown);
        assert_eq!(with(DeliveryLimit::Stated(9), 3), DeliveryLimit::Stated(9));
    }

    #[test]
    fn an_ack_forgets_only_the_counts_of_its_own_deliveries() {
        let mut counts = HeldCounts::default();
        for (tag, count) in [(1, 5), (2, 3), (3, 3), (4, 0)] {
            counts.add(tag, count);
        }
        assert_eq!(counts.highest(), 5);
        counts.settle_through(2);
        assert_eq!(counts.highest(), 3);
        counts.settle_through(3);
        assert_eq!(counts.highest(), 0);
    }
}
