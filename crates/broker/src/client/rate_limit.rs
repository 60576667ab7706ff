//! Limits on how fast a user or vhost may open connections and publish.

use std::collections::HashMap;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use broker_core::Refusal;
use broker_core::rate_limit::RateLimiter;
use broker_core::refusal::{Tenant, TenantLimitKind};
use parking_lot::Mutex;

use super::connection_state::ConnectionState;
use crate::base::clock;
use crate::base::limits::{CONNECTION_RATES_MAX, PUBLISH_RATES_MAX};

/// The longest delay for a connection that exceeds the rate. If it would wait longer, it is
/// refused.
const CONNECTION_WAIT_MS_MAX: u64 = 5_000;

/// The connection rate limiters of the users and vhosts that have a limit.
#[derive(Debug, Default)]
pub(crate) struct ConnectionRates(Mutex<HashMap<Tenant, RateLimiter>>);

impl ConnectionRates {
    pub(crate) fn remove(&self, tenant: &Tenant) {
        self.0.lock().remove(tenant);
    }

    /// Reserves a slot in a tenant's connection rate. Returns how long the connection must wait.
    pub(crate) fn reserve(&self, tenant: &Tenant, per_second: u64) -> Result<Duration, Refusal> {
        let refused = || Refusal::TenantLimit {
            what: TenantLimitKind::ConnectionRate,
            holder: tenant.clone(),
            limit: per_second,
        };
        let per_second = NonZeroU64::new(per_second).ok_or_else(refused)?;
        let now_us = clock::now_us();
        let mut limiters = self.0.lock();
        if limiters.len() >= CONNECTION_RATES_MAX {
            limiters.retain(|_, limiter| !limiter.is_idle(now_us));
        }
        let limiter = limiters.entry(tenant.clone()).or_default();
        let wait_us = limiter.reserve(now_us, per_second, CONNECTION_WAIT_MS_MAX * 1_000);
        wait_us.map(Duration::from_micros).ok_or_else(refused)
    }
}

/// The longest delay that one message can cause, in microseconds. A message that is much larger
/// than the limit per second must not stop its publishers for hours.
const PUBLISH_WAIT_US_MAX: u64 = 60_000_000;

/// A publish rate limit that applies to a channel. All channels of the tenant share its limiter.
pub(crate) struct PublishLimit {
    pub(crate) what: TenantLimitKind,
    pub(crate) tenant: Tenant,
    pub(crate) per_second: NonZeroU64,
    pub(crate) limiter: Arc<Mutex<RateLimiter>>,
}

impl PublishLimit {
    /// Charges a publish. Returns a throttle if its connection must wait.
    fn charge(&self, now_us: u64, body_bytes: usize) -> Option<Throttle> {
        let amount = match self.what {
            TenantLimitKind::PublishBytesRate => body_bytes as u64,
            _ => 1,
        };
        let mut limiter = self.limiter.lock();
        let wait_us = limiter.charge(now_us, self.per_second, amount, PUBLISH_WAIT_US_MAX);
        (wait_us > 0).then(|| Throttle {
            until_us: now_us + wait_us,
            reason: Refusal::TenantLimit {
                what: self.what,
                holder: self.tenant.clone(),
                limit: self.per_second.get(),
            },
        })
    }
}

/// A pause of a connection whose tenant has reached a publish rate limit.
#[derive(Clone, Debug)]
pub(crate) struct Throttle {
    /// The end of the pause, in microseconds since the Unix epoch.
    until_us: u64,
    /// The limit, in the form of a refusal.
    reason: Refusal,
}

impl Throttle {
    /// Returns the remaining time and the reason, or `None` if the pause is over.
    pub(crate) fn remaining(&self) -> Option<(Duration, Refusal)> {
        let left_us = self.until_us.checked_sub(clock::now_us())?;
        Some((Duration::from_micros(left_us.max(1)), self.reason.clone()))
    }
}

/// Charges a publish to all of its limits, and throttles the connection for the longest delay.
pub(crate) fn charge(limits: &[PublishLimit], session: &ConnectionState, body_bytes: usize) {
    let now_us = clock::now_us();
    let waits = limits
        .iter()
        .filter_map(|limit| limit.charge(now_us, body_bytes));
    if let Some(longest) = waits.max_by_key(|throttle| throttle.until_us) {
        session.set_throttle(longest);
    }
}

/// The publish rate limiters of the users and vhosts that have a limit.
#[derive(Debug, Default)]
pub(crate) struct PublishRates(Mutex<HashMap<(TenantLimitKind, Tenant), SharedLimiter>>);

/// A limiter that all channels of a tenant share.
type SharedLimiter = Arc<Mutex<RateLimiter>>;

impl PublishRates {
    pub(crate) fn remove(&self, tenant: &Tenant) {
        self.0.lock().retain(|(_, owner), _| owner != tenant);
    }

    pub(crate) fn limiter(&self, what: TenantLimitKind, tenant: &Tenant) -> SharedLimiter {
        let mut limiters = self.0.lock();
        if limiters.len() >= PUBLISH_RATES_MAX {
            let now_us = clock::now_us();
            limiters.retain(|_, limiter| {
                Arc::strong_count(limiter) > 1 || !limiter.lock().is_idle(now_us)
            });
        }
        limiters.entry((what, tenant.clone())).or_default().clone()
    }
}

#[cfg(test)]
mod tests {
    use broker_core::VhostName;

    use super::*;

    #[test]
    fn the_rates_of_a_deleted_tenant_are_forgotten_and_those_of_others_stay() {
        let tenants = ["gone", "stays"].map(|name| Tenant::Vhost(VhostName::new(name)));
        let (connections, publishes) = (ConnectionRates::default(), PublishRates::default());
        for tenant in &tenants {
            assert!(connections.reserve(tenant, 1).is_ok());
            publishes.limiter(TenantLimitKind::PublishBytesRate, tenant);
        }
        let [gone, stays] = tenants;
        connections.remove(&gone);
        publishes.remove(&gone);
        let connecting: Vec<Tenant> = connections.0.lock().keys().cloned().collect();
        let publishing: Vec<Tenant> = publishes.0.lock().keys().map(|key| key.1.clone()).collect();
        assert_eq!(connecting, publishing);
        assert_eq!(connecting, [stays]);
    }
}
