//! The AMQP handshake: logs in, records the broker's identity and negotiates the limits.

use amqp::protocol::{AMQPClass, connection};
use amqp::{ByteString, Table, Value, encode_method, encode_method_with_table};
use serde::Serialize;

use crate::connection::Connection;
use crate::endpoint::Endpoint;
use crate::error::ClientError;
use crate::options::{ClientOptions, FRAME_BYTES_MAX, Mechanism};
use crate::socket::{Dialer, Socket};

/// The smallest frame size that the protocol allows.
const FRAME_BYTES_MIN: u32 = 4_096;

/// The limits negotiated with `connection.tune`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tuning {
    pub(crate) frame_bytes_max: u32,
    pub(crate) heartbeat_seconds: u16,
    /// The highest channel number; 0 means no limit.
    pub(crate) channel_max: u16,
}

/// The broker's product, version and platform, from `connection.start`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ServerIdentity {
    /// The product name.
    pub product: String,
    /// The product version.
    pub version: String,
    /// The language or runtime.
    pub platform: String,
}

impl Connection {
    /// Connects, logs in and opens the vhost.
    pub async fn open(endpoint: &Endpoint, options: &ClientOptions) -> Result<Self, ClientError> {
        Self::open_with(None, endpoint, options).await
    }

    /// Like [`Connection::open`], but a dialer opens the socket if there is one.
    pub async fn open_with(
        dialer: Option<&dyn Dialer>,
        endpoint: &Endpoint,
        options: &ClientOptions,
    ) -> Result<Self, ClientError> {
        let opening = Self::open_without_timeout(dialer, endpoint, options);
        let opened = tokio::time::timeout(options.connect_timeout, opening).await;
        opened.map_err(|_elapsed| ClientError::Unreachable {
            endpoint: endpoint.to_string(),
            source: std::io::ErrorKind::TimedOut.into(),
        })?
    }

    async fn open_without_timeout(
        dialer: Option<&dyn Dialer>,
        endpoint: &Endpoint,
        options: &ClientOptions,
    ) -> Result<Self, ClientError> {
        let link = Socket::open(endpoint, options, dialer).await?;
        let mut connection = Self::unopened(link);
        connection.out.extend_from_slice(&amqp::PROTOCOL_HEADER);
        start_and_log_in(&mut connection, endpoint, options).await?;
        let tuned = tune(&mut connection, options).await?;
        connection.apply_tuning(tuned);
        let open = connection::Open {
            virtual_host: endpoint.vhost.as_str().into(),
        };
        let open = AMQPClass::Connection(connection::AMQPMethod::Open(open));
        match connection.call(0, &open).await?.call {
            AMQPClass::Connection(connection::AMQPMethod::OpenOk(_)) => Ok(connection),
            other => Err(unexpected(&other, "connection.open-ok")),
        }
    }
}

async fn start_and_log_in(
    connection: &mut Connection,
    endpoint: &Endpoint,
    options: &ClientOptions,
) -> Result<(), ClientError> {
    let start = connection.wait_for_reply(0, "the protocol header").await?;
    let AMQPClass::Connection(connection::AMQPMethod::Start(offer)) = &start.call else {
        return Err(unexpected(&start.call, "connection.start"));
    };
    let offered = offer.mechanisms.to_string();
    let mut wanted = options.mechanisms.iter();
    let is_offered = |wanted: &&Mechanism| offered.split(' ').any(|name| name == wanted.name());
    let Some(mechanism) = wanted.find(is_offered) else {
        return Err(ClientError::NoMechanism { offered });
    };
    let start_ok = connection::StartOk {
        mechanism: mechanism.name().into(),
        response: sasl_response(*mechanism, endpoint).into(),
        locale: "en_US".into(),
        ..connection::StartOk::default()
    };
    let start_ok = AMQPClass::Connection(connection::AMQPMethod::StartOk(start_ok));
    encode_method_with_table(
        &mut connection.out,
        0,
        &start_ok,
        &client_properties(options),
    );
    connection.server = identity(&start.table);
    connection.server_properties = start.table;
    Ok(())
}

fn sasl_response(mechanism: Mechanism, endpoint: &Endpoint) -> Vec<u8> {
    let (user, password) = (endpoint.user.as_str(), endpoint.password.0.as_str());
    match mechanism {
        Mechanism::Plain => format!("\0{user}\0{password}").into_bytes(),
        Mechanism::AmqPlain => {
            let login: Table = [("LOGIN", user), ("PASSWORD", password)]
                .into_iter()
                .collect();
            let mut response = Vec::new();
            login.encode(&mut response);
            response
        }
        Mechanism::External => Vec::new(),
    }
}

async fn tune(connection: &mut Connection, options: &ClientOptions) -> Result<Tuning, ClientError> {
    let tune = connection
        .wait_for_reply(0, "connection.start-ok")
        .await?
        .call;
    let AMQPClass::Connection(connection::AMQPMethod::Tune(tune)) = tune else {
        return Err(unexpected(&tune, "connection.tune"));
    };
    let wanted = smaller_limit(options.frame_bytes_max, FRAME_BYTES_MAX);
    let tuned = Tuning {
        frame_bytes_max: smaller_limit(tune.frame_max, wanted).max(FRAME_BYTES_MIN),
        heartbeat_seconds: smaller_limit(tune.heartbeat, options.heartbeat_seconds),
        channel_max: smaller_limit(tune.channel_max, options.channel_max),
    };
    let heartbeat = if options.heartbeat_seconds == 0 {
        0
    } else {
        tuned.heartbeat_seconds
    };
    let tuned = Tuning {
        heartbeat_seconds: heartbeat,
        ..tuned
    };
    let tune_ok = connection::TuneOk {
        channel_max: tuned.channel_max,
        frame_max: tuned.frame_bytes_max,
        heartbeat,
    };
    let tune_ok = AMQPClass::Connection(connection::AMQPMethod::TuneOk(tune_ok));
    encode_method(&mut connection.out, 0, &tune_ok);
    Ok(tuned)
}

/// Returns the smaller of two limits, where 0 means no limit.
fn smaller_limit<N: Ord + Default + Copy>(a: N, b: N) -> N {
    let none = N::default();
    if a == none || b == none {
        a.max(b)
    } else {
        a.min(b)
    }
}

// `channel_flow_aware` tells SluiceMQ that this client stops publishing on `channel.flow`. Other
// brokers ignore the capability.
fn client_properties(options: &ClientOptions) -> Table {
    let capabilities: Table = [
        "publisher_confirms",
        "exchange_exchange_bindings",
        "basic.nack",
        "consumer_cancel_notify",
        "connection.blocked",
        "authentication_failure_close",
        "per_consumer_qos",
        "channel_flow_aware",
    ]
    .into_iter()
    .chain(options.is_never_local.then_some("sluicemq_never_local"))
    .chain(
        options
            .has_uncounted_requeues
            .then_some("sluicemq_uncounted_requeues"),
    )
    .map(|name| (name, true))
    .collect();
    let mut properties: Table = [
        ("product", options.product),
        ("version", env!("CARGO_PKG_VERSION")),
        ("platform", "Rust"),
        ("connection_name", options.connection_name.as_str()),
    ]
    .into_iter()
    .collect();
    properties.insert("capabilities", capabilities);
    properties
}

fn identity(server_properties: &Table) -> ServerIdentity {
    let text = |key| {
        let value = server_properties.get(key).and_then(Value::as_bytes);
        value.map_or_else(String::new, |bytes| {
            String::from_utf8_lossy(ByteString::new(bytes).as_bytes()).into_owned()
        })
    };
    ServerIdentity {
        product: text("product"),
        version: text("version"),
        platform: text("platform"),
    }
}

fn unexpected(got: &AMQPClass, expected: &str) -> ClientError {
    ClientError::unexpected(format!("{got:?}"), expected)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smaller_limit_wins_and_zero_is_no_limit() {
        assert_eq!(smaller_limit(0_u16, 5), 5);
        assert_eq!(smaller_limit(5_u16, 0), 5);
        assert_eq!(smaller_limit(7_u16, 5), 5);
        assert_eq!(smaller_limit(0_u16, 0), 0);
    }

    #[test]
    fn a_broker_without_names_is_nobody_and_not_a_fault() {
        assert_eq!(identity(&Table::new()), ServerIdentity::default());
        let named: Table = [("product", "P"), ("version", "1")].into_iter().collect();
        assert_eq!(identity(&named).product, "P");
        assert_eq!(identity(&named).version, "1");
    }
}
