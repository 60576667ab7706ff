//! The names of the control exchanges. They exist in every vhost without a record, and a message
//! published to one is a command about a delivery.

use super::Metadata;
use crate::names::VhostName;
use crate::refusal::Result;

/// One of the built-in control exchanges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControlExchange {
    /// `sluicemq.deadline`.
    Deadline,
    /// `sluicemq.reason`.
    Reason,
    /// `sluicemq.retry-after`.
    RetryAfter,
}

impl ControlExchange {
    /// Returns the control exchange with this name, if there is one. A vhost may lack it; see
    /// [`Metadata::has_control_exchange`].
    #[inline]
    pub fn named(exchange: &str) -> Option<Self> {
        match exchange.strip_prefix("sluicemq.")? {
            "deadline" => Some(Self::Deadline),
            "reason" => Some(Self::Reason),
            "retry-after" => Some(Self::RetryAfter),
            _ => None,
        }
    }
}

impl Metadata {
    /// Returns whether this name is that of a control exchange in the vhost. It is not if a user
    /// declared such an exchange before the name was reserved, because that one must keep routing.
    ///
    /// # Errors
    /// `VhostNotFound`.
    pub fn has_control_exchange(&self, vhost: &VhostName, name: &str) -> Result<bool> {
        Ok(ControlExchange::named(name).is_some() && self.vhost(vhost)?.exchange(name).is_none())
    }
}
