//! One publisher pool of one login, sized for the listeners that use it.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;
use lapin::uri::AMQPUri;
use parking_lot::Mutex;

use super::connections::{Connections, PooledChannel};
use super::reply_cache::ReplyCache;
use crate::config::{Config, PoolOptions, Priority};
use crate::connector::Connector;
use crate::error::Error;
use crate::export::Exporter;
use crate::pool::{Limits, Pool, Settings};
use crate::snapshot::PublisherSnapshot;

/// Channels beyond one for each handler, for publishers outside of handlers.
const SPARE_CHANNELS: usize = 2;
const DERIVED_MAX_AT_LEAST: usize = 8;

/// What the limits are derived from.
struct Sizing {
    options: PoolOptions,
    /// The number of handlers and the priority of each listener.
    listeners: BTreeMap<String, (usize, Priority)>,
}

impl Sizing {
    fn handlers(&self, priority: Priority) -> usize {
        let of_priority = self.listeners.values().filter(|(_, of)| *of == priority);
        of_priority.map(|(handlers, _)| handlers).sum()
    }

    fn limits(&self) -> Limits {
        let channels = &self.options.channels;
        let (normal, high) = (
            self.handlers(Priority::Normal),
            self.handlers(Priority::High),
        );
        let percent = if high > 0 {
            channels.reserved_percent
        } else {
            0
        };
        let max = channels.max.unwrap_or_else(|| {
            let with_reserve = (normal * 100).div_ceil(100 - percent);
            let for_all = normal + high + SPARE_CHANNELS;
            for_all
                .max(with_reserve)
                .max(channels.min)
                .max(DERIVED_MAX_AT_LEAST)
        });
        Limits {
            min: channels.min,
            max,
            reserved: (max * percent).div_ceil(100).min(max - 1),
            max_waiters: self.options.max_waiters.unwrap_or(10 * max),
        }
    }
}

pub(crate) struct ChannelPool {
    pub(crate) name: String,
    pub(crate) uri: AMQPUri,
    login: String,
    pub(super) options: PoolOptions,
    pub(super) channels: Pool<PooledChannel>,
    pub(super) replies: Mutex<ReplyCache>,
    sizing: Mutex<Sizing>,
    exporter: Mutex<Exporter>,
}

impl ChannelPool {
    /// Opens the pool's minimum of channels.
    pub(crate) async fn open(config: &Config, uri: AMQPUri, name: &str) -> Result<Self, Error> {
        let options = config.pool(name).map_err(Error::Config)?;
        let connector = Connector::new(config, uri.clone(), name, None);
        let login = connector.login();
        let settings = Settings {
            name: name.into(),
            acquire_timeout: Some(options.acquire_timeout),
            grow_after: options.grow.after.unwrap_or_default(),
            grow_percent: options.grow.step_percent,
            shrink: options.shrink.clone(),
            max_lifetime: Some(options.max_lifetime).filter(|lifetime| !lifetime.is_zero()),
            backoff: connector.backoff,
        };
        let sizing = Sizing {
            options: options.clone(),
            listeners: BTreeMap::new(),
        };
        let exporter = Exporter::for_publisher(name, &login);
        let connections = Arc::new(Connections::new(connector, options.channels.per_connection));
        let factory = Box::new(move || connections.clone().open_channel().boxed());
        let channels = Pool::start(settings, sizing.limits(), &exporter, factory);
        channels.warmed().await.map_err(|cause| Error::Start {
            what: format!("publisher pool '{name}'"),
            cause,
        })?;
        Ok(Self {
            name: name.into(),
            uri,
            login,
            replies: Mutex::new(ReplyCache::new(options.reply_cache.clone())),
            options,
            channels,
            sizing: Mutex::new(sizing),
            exporter: Mutex::new(exporter),
        })
    }

    /// Records how many handlers of a listener may publish at the same time.
    pub(crate) fn set_listener(&self, listener: &str, handlers: usize, priority: Priority) {
        self.resize(|sizing| {
            sizing
                .listeners
                .insert(listener.into(), (handlers, priority));
        });
    }

    pub(crate) fn remove_listener(&self, listener: &str) {
        let mut sizing = self.sizing.lock();
        sizing.listeners.remove(listener);
        self.channels.set_limits(sizing.limits());
    }

    pub(crate) fn set_max(&self, max: Option<usize>) {
        self.resize(|sizing| sizing.options.channels.max = max);
    }

    fn resize(&self, change: impl FnOnce(&mut Sizing)) {
        let mut sizing = self.sizing.lock();
        change(&mut sizing);
        let limits = sizing.limits();
        self.channels.set_limits(limits);
        let Limits { max, reserved, .. } = limits;
        let normal = sizing.handlers(Priority::Normal);
        let handlers = normal + sizing.handlers(Priority::High);
        let (pool, login) = (&self.name, &self.login);
        if handlers > max || normal > max - reserved {
            tracing::warn!(
                pool,
                login,
                max,
                reserved,
                handlers,
                "the pool cannot serve all of its handlers at once; raise channels.max"
            );
        } else {
            tracing::info!(
                pool,
                login,
                max,
                reserved,
                handlers,
                "sized the publisher pool"
            );
        }
    }

    pub(crate) fn snapshot(&self) -> PublisherSnapshot {
        PublisherSnapshot {
            name: self.name.clone(),
            login: self.login.clone(),
            channels: self.channels.snapshot(),
            reply_cache: self.replies.lock().counts,
        }
    }

    pub(crate) fn export(&self) {
        self.exporter.lock().publisher(&self.snapshot());
    }

    pub(crate) async fn close(&self) {
        self.channels.close().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn max_and_reserved(max: Option<usize>, listeners: &[(usize, Priority)]) -> (usize, usize) {
        let mut options = PoolOptions::default();
        options.channels.max = max;
        let named = listeners
            .iter()
            .enumerate()
            .map(|(at, of)| (at.to_string(), *of));
        let limits = Sizing {
            options,
            listeners: named.collect(),
        }
        .limits();
        (limits.max, limits.reserved)
    }

    #[test]
    fn the_pool_has_a_channel_for_every_handler_beside_the_reserve() {
        use Priority::{High, Normal};
        assert_eq!(max_and_reserved(None, &[]), (8, 0));
        assert_eq!(
            max_and_reserved(None, &[(37, Normal), (10, Normal)]),
            (49, 0)
        );
        assert_eq!(max_and_reserved(None, &[(50, Normal), (2, High)]), (63, 13));
        assert_eq!(
            max_and_reserved(Some(4), &[(50, Normal), (2, High)]),
            (4, 1)
        );
        assert_eq!(max_and_reserved(Some(1), &[(2, High)]), (1, 0));
    }
}
