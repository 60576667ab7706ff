//! The limits of the settings. Every error starts with the path of its key.

use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::{Config, GrowOptions, ListenerOptions, PoolOptions, ShrinkOptions};
use crate::broker_url::BrokerUrl;
use crate::timing::LONGEST;

/// The largest pool. Its derived prefetch still fits AMQP's 16 bits.
const POOL_SIZE_MAX: usize = 50_000;
/// A name and two numbers must fit the 255 bytes of a consumer tag.
const NAME_BYTES_MAX: usize = 200;
const ANY_TIME: RangeInclusive<Duration> = Duration::ZERO..=LONGEST;
const SOME_TIME: RangeInclusive<Duration> = Duration::from_millis(1)..=LONGEST;

type Checked = Result<(), String>;

fn within<T: PartialOrd + Debug>(key: &str, value: T, range: RangeInclusive<T>) -> Checked {
    if range.contains(&value) {
        return Ok(());
    }
    let (low, high) = range.into_inner();
    Err(format!(
        "{key}: must be from {low:?} to {high:?}, but is {value:?}"
    ))
}

fn name(key: &str, value: &str) -> Checked {
    if value.is_empty() || value.len() > NAME_BYTES_MAX || value.contains(char::is_control) {
        return Err(format!(
            "{key}: must be a name of 1 to {NAME_BYTES_MAX} bytes without control characters"
        ));
    }
    Ok(())
}

fn url(url: &BrokerUrl) -> Checked {
    url.parse()
        .map(drop)
        .map_err(|error| format!("url: {error}"))
}

fn below(key: &str, checked: Checked) -> Checked {
    checked.map_err(|error| format!("{key}.{error}"))
}

impl Config {
    /// Checks everything but the presence of `url`.
    pub(crate) fn validate(&self) -> Checked {
        if !self.url.is_empty() {
            url(&self.url)?;
        }
        name("app", &self.app)?;
        if let Some(instance) = &self.instance {
            name("instance", instance)?;
        }
        within("connect_timeout", self.connect_timeout, SOME_TIME)?;
        within("shutdown_timeout", self.shutdown_timeout, ANY_TIME)?;
        within("reconnect.min", self.reconnect.min, SOME_TIME)?;
        within(
            "reconnect.max",
            self.reconnect.max,
            self.reconnect.min..=LONGEST,
        )?;
        for (pool, options) in &self.pools {
            name("pools", pool)?;
            below(&format!("pools.{pool}"), options.validate())?;
        }
        let mut listeners = self.listeners.iter();
        listeners.try_for_each(|(listener, options)| self.validate_listener(listener, options))
    }

    pub(crate) fn validate_listener(&self, listener: &str, options: &ListenerOptions) -> Checked {
        name("listeners", listener)?;
        let pool = self
            .pool(&options.pool)
            .map_err(|error| format!("pool: {error}"));
        below(
            &format!("listeners.{listener}"),
            pool.and_then(|_| options.validate()),
        )
    }
}

impl ListenerOptions {
    fn validate(&self) -> Checked {
        if let Some(queue) = &self.queue {
            within("queue (length in bytes)", queue.len(), 1..=255)?;
        }
        self.url.iter().try_for_each(url)?;
        within("lanes", self.lanes, 1..=256)?;
        let handlers = &self.handlers;
        Self::validate_handlers(handlers.max)?;
        within(
            "handlers.warm",
            handlers.warm.unwrap_or(0),
            0..=handlers.max,
        )?;
        within(
            "handlers.create_timeout",
            handlers.create_timeout,
            SOME_TIME,
        )?;
        below(
            "handlers",
            validate_sizing(&handlers.grow, &handlers.shrink),
        )?;
        let batch = self.ack.messages_per_ack;
        within("ack.messages_per_ack", batch, 1..=10_000)?;
        if let Some(prefetch) = self.prefetch {
            within("prefetch", usize::from(prefetch), batch..=u16::MAX.into())?;
        }
        within("consumer_timeout", self.consumer_timeout, SOME_TIME)?;
        // A batch must leave within the part of the timeout that handlers may not use.
        let longest_interval = match batch {
            1 => LONGEST,
            _ => self.consumer_timeout / 10,
        };
        within(
            "ack.interval",
            self.ack.interval,
            *SOME_TIME.start()..=longest_interval,
        )?;
        within("retry_delay", self.retry_delay, ANY_TIME)?;
        within(
            "handler_timeout",
            self.handler_timeout.unwrap_or(LONGEST),
            SOME_TIME,
        )
    }

    pub(crate) fn validate_handlers(max: usize) -> Checked {
        within("handlers.max", max, 1..=POOL_SIZE_MAX)
    }
}

impl PoolOptions {
    fn validate(&self) -> Checked {
        let channels = &self.channels;
        let max = channels.max.unwrap_or(POOL_SIZE_MAX);
        within("channels.max", max, 1..=POOL_SIZE_MAX)?;
        within("channels.min", channels.min, 0..=max)?;
        within(
            "channels.per_connection",
            channels.per_connection,
            1..=u16::MAX.into(),
        )?;
        within(
            "channels.reserved_percent",
            channels.reserved_percent,
            0..=90,
        )?;
        within("acquire_timeout", self.acquire_timeout, SOME_TIME)?;
        within("max_waiters", self.max_waiters.unwrap_or(0), 0..=1_000_000)?;
        within("publish_timeout", self.publish_timeout, SOME_TIME)?;
        within("confirm_window", self.confirm_window, 1..=100_000)?;
        within("max_lifetime", self.max_lifetime, ANY_TIME)?;
        within("reply_cache.size", self.reply_cache.size, 1..=100_000)?;
        within("reply_cache.ttl", self.reply_cache.ttl, SOME_TIME)?;
        validate_sizing(&self.grow, &self.shrink)
    }
}

fn validate_sizing(grow: &GrowOptions, shrink: &ShrinkOptions) -> Checked {
    within("grow.after", grow.after.unwrap_or_default(), ANY_TIME)?;
    within("grow.step_percent", grow.step_percent, 0..=1000)?;
    within("shrink.after", shrink.after, ANY_TIME)?;
    within("shrink.interval", shrink.interval, SOME_TIME)?;
    within("shrink.step_percent", shrink.step_percent, 0..=100)?;
    within("shrink.average_window", shrink.average_window, SOME_TIME)?;
    within("shrink.peak_window", shrink.peak_window, ANY_TIME)
}
