//! Identifies a loss by its object and its cause, so that consent to it covers no other.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::metadata::Metadata;
use crate::names::VhostName;
use crate::refusal::ResourceKind;
use crate::setting_table::{Setting, rows};
use crate::settings::Overflow;

/// A value of a setting, in the unit of its row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Limit {
    /// The policy key.
    pub key: Box<str>,
    /// The value.
    pub value: u64,
}

/// Identifies a consequence that destroys stored messages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Loss {
    /// The vhost.
    pub vhost: VhostName,
    /// Whether it concerns a queue or an exchange.
    pub kind: ResourceKind,
    /// Its name.
    pub name: Box<str>,
    /// What destroys them.
    pub cause: Cause,
}

/// The cause of a [`Loss`]. Its JSON is sent over HTTP, and is part of the revision of policy files.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Cause {
    /// The object is deleted.
    Deletion,
    /// It gets this limit.
    Limit(Limit),
    /// Its dead letters, or the messages that wait in it, lose their route.
    Route {
        /// Always true. It tells this variant from the others.
        drop_waiting: bool,
    },
    /// The replicas that it needs are on nodes that are removed. No file can cause this.
    #[serde(skip_deserializing)]
    Majority {
        /// Always true, as above.
        lost_majority: bool,
    },
}

impl Cause {
    /// The only value of [`Cause::Route`].
    pub const DROP_WAITING: Self = Self::Route { drop_waiting: true };
    /// The only value of [`Cause::Majority`].
    pub const LOST_MAJORITY: Self = Self::Majority {
        lost_majority: true,
    };
}

/// The settings whose limits can be the cause of a [`Loss`].
pub const LOSS_CAUSES: [&Setting; 4] = [
    rows::MAX_LENGTH,
    rows::MAX_LENGTH_BYTES,
    rows::MAX_AGE,
    rows::EXPIRES,
];

impl Loss {
    /// Returns whether the object is gone, or has the limit. A route does not show how it came about.
    pub(crate) fn has_taken_place(&self, metadata: &Metadata) -> bool {
        let vhost = metadata.vhost(&self.vhost).ok();
        let queue = vhost.and_then(|own| own.queue(&self.name));
        match (&self.cause, self.kind) {
            (Cause::Deletion, ResourceKind::Queue) => queue.is_none(),
            (Cause::Deletion, ResourceKind::Exchange) => {
                vhost.and_then(|own| own.exchange(&self.name)).is_none()
            }
            (Cause::Limit(limit), _) => queue.is_some_and(|queue| {
                let own = &queue.settings;
                let drops = own.overflow == Overflow::DropHead;
                let values = [
                    own.max_length.filter(|_| drops),
                    own.max_length_bytes.filter(|_| drops),
                    own.max_age_ms,
                    own.expires_ms,
                ];
                let mut limits = LOSS_CAUSES.into_iter().zip(values);
                limits.any(|(row, value)| *row.key == *limit.key && value == Some(limit.value))
            }),
            (Cause::Route { .. } | Cause::Majority { .. }, _) => false,
        }
    }
}

/// The metadata records spent consents in this form, so it must not change.
impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} '{}' in vhost '{}' ",
            self.kind, self.name, self.vhost
        )?;
        match &self.cause {
            Cause::Deletion => f.write_str("(delete)"),
            Cause::Limit(limit) => write!(f, "({} {})", limit.key, limit.value),
            Cause::Route { .. } => f.write_str("(drop_waiting)"),
            Cause::Majority { .. } => f.write_str("(lost_majority)"),
        }
    }
}
