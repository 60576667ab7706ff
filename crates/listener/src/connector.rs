//! Opens connections under names that tell the broker's operator whose they are.

use std::time::Duration;

use lapin::uri::AMQPUri;
use lapin::{Connection, ConnectionProperties};

use crate::broker_url;
use crate::config::Config;
use crate::timing::Backoff;

/// How long the broker gets to confirm that a channel or a connection is closed.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const REPLY_SUCCESS: u16 = 200;

/// Everything that is needed to connect again and again for one purpose.
pub(crate) struct Connector {
    pub(crate) uri: AMQPUri,
    pub(crate) timeout: Duration,
    pub(crate) backoff: Backoff,
    properties: ConnectionProperties,
}

impl Connector {
    /// Returns the connector of a listener or, without one, of a publisher pool.
    pub(crate) fn new(config: &Config, uri: AMQPUri, pool: &str, listener: Option<&str>) -> Self {
        let instance = config.instance.clone().unwrap_or_else(default_instance);
        let name = match listener {
            Some(listener) => format!("{}/{instance}/listener/{listener}", config.app),
            None => format!("{}/{instance}/pool/{pool}", config.app),
        };
        // `product` stays `lapin`: SluiceMQ selects flow control signals by it.
        let mut properties = ConnectionProperties::default().with_connection_name(name.into());
        let names = [
            ("app", config.app.as_str()),
            ("instance", &instance),
            ("pool", pool),
        ];
        for (key, value) in names
            .into_iter()
            .chain(listener.map(|name| ("listener", name)))
        {
            properties = properties.with_client_property(key.into(), value.into());
        }
        Self {
            uri,
            timeout: config.connect_timeout,
            backoff: Backoff::new(config.reconnect.min, config.reconnect.max),
            properties,
        }
    }

    pub(crate) async fn connect(&self) -> Result<Connection, String> {
        let connection = Connection::connect_uri(self.uri.clone(), self.properties.clone()).await;
        connection.map_err(|error| format!("failed to connect as {}: {error}", self.login()))
    }

    /// Returns the error for an exceeded `connect_timeout`.
    pub(crate) fn timed_out(&self) -> String {
        format!("no answer from {} within {:?}", self.login(), self.timeout)
    }

    pub(crate) fn login(&self) -> String {
        broker_url::describe(&self.uri)
    }
}

/// Closes a connection. A failure means that it is gone already.
pub(crate) async fn close(connection: &Connection) {
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, connection.close(REPLY_SUCCESS, "OK".into())).await;
}

fn default_instance() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname")
        .or_else(|_| std::env::var("HOSTNAME"))
        .unwrap_or_else(|_| "unknown".into());
    format!("{}-{}", host.trim(), std::process::id())
}
