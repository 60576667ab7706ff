//! Measures seeks in a stream: the time from a `basic.consume` at a random position until the
//! content header of its first delivery.

use std::future::poll_fn;
use std::time::Duration;

use amqp::protocol::{AMQPClass, basic, channel};
use amqp::{ContentHeader, FrameKind, Table, Value, encode_method_with_table};
use amqp_client::{ClientError, ClientOptions, Connection, close_error};
use serde::Serialize;

use crate::clock::now_ns;
use crate::options::{STREAM_OFFSET, SeekOptions};
use crate::random::Random;
use crate::stats::{Latencies, Percentiles};
use crate::workers::set_prefetch;

const CHANNEL: u16 = 1;
/// How long a seek may take.
const SEEK_SECONDS_MAX: u64 = 10;

/// The result of a series of seeks.
#[derive(Debug, Serialize)]
pub(crate) struct SeekReport {
    seeks: u32,
    first_offset: u64,
    /// The offset of the first delivery for `last`, which on some brokers is not quite the newest.
    last_offset: u64,
    latency_us: Option<Percentiles>,
}

impl SeekReport {
    pub(crate) fn text(&self) -> String {
        let mut text = format!(
            "{} seeks in the offsets {} to {}\n",
            self.seeks, self.first_offset, self.last_offset
        );
        if let Some(Percentiles { p50, p99, max, .. }) = self.latency_us {
            text += &format!("first delivery: p50 {p50:.0} µs, p99 {p99:.0} µs, max {max:.0} µs\n");
        }
        text
    }
}

/// Finds the ends of the stream, and then seeks to random positions one after the other.
///
/// # Errors
/// The broker refused a consumer, or a seek delivered nothing or an earlier offset than requested.
pub(crate) async fn measure(options: &SeekOptions) -> anyhow::Result<SeekReport> {
    let times = options.from_time.zip(options.to_time);
    anyhow::ensure!(
        times.is_none_or(|(from, to)| from <= to),
        "--from-time must not be after --to-time"
    );
    anyhow::ensure!(
        options.queue.len() <= amqp::SHORT_STRING_BYTES_MAX,
        "the name in --queue is longer than {} bytes",
        amqp::SHORT_STRING_BYTES_MAX
    );
    // Nothing would send heartbeats between calls.
    let client = ClientOptions {
        heartbeat_seconds: 0,
        ..options.broker.client()
    };
    let mut connection = Connection::open(&options.uri, &client).await?;
    let stream = options.queue.as_str();
    let (first_offset, _) = seek(&mut connection, stream, "first".into()).await?;
    let (last_offset, _) = seek(&mut connection, stream, "last".into()).await?;
    let mut random = Random::from_time();
    let mut latencies = Latencies::for_connections(1);
    for _ in 0..options.seeks {
        let (start, least) = match times {
            Some((from, to)) => (Value::Timestamp(random.between(from.into(), to.into())), 0),
            None => {
                let offset = random.between(first_offset, last_offset.max(first_offset));
                (Value::I64(offset.cast_signed()), offset)
            }
        };
        let (offset, took_ns) = seek(&mut connection, stream, start).await?;
        anyhow::ensure!(
            offset >= least,
            "a seek to {least} delivered offset {offset}"
        );
        latencies.record(took_ns);
    }
    connection.close().await?;
    Ok(SeekReport {
        seeks: options.seeks,
        first_offset,
        last_offset,
        latency_us: latencies.percentiles(),
    })
}

/// Consumes one message on a new channel. Returns its offset, and the wait for it in nanoseconds.
async fn seek(
    connection: &mut Connection,
    stream: &str,
    start: Value,
) -> Result<(u64, u64), ClientError> {
    connection.open_channel(CHANNEL).await?;
    set_prefetch(connection, CHANNEL, 1).await?;
    let question = format!("a consumer of stream '{stream}' that starts at {start:?}");
    let arguments: Table = [(STREAM_OFFSET, start)].into_iter().collect();
    let consume = AMQPClass::Basic(basic::AMQPMethod::Consume(basic::Consume {
        queue: stream.into(),
        ..basic::Consume::default()
    }));
    encode_method_with_table(&mut connection.out, CHANNEL, &consume, &arguments);
    let began_ns = now_ns();
    let limit = Duration::from_secs(SEEK_SECONDS_MAX);
    let delivered = tokio::time::timeout(limit, next_offset(connection)).await;
    let took_ns = now_ns().saturating_sub(began_ns);
    let offset = delivered.map_err(|_elapsed| ClientError::ReplyTimeout {
        question,
        seconds: SEEK_SECONDS_MAX,
    })??;
    let close = AMQPClass::Channel(channel::AMQPMethod::Close(channel::Close {
        reply_code: 200,
        reply_text: "finished".into(),
        class_id: 0,
        method_id: 0,
    }));
    connection.call(CHANNEL, &close).await?;
    Ok((offset, took_ns))
}

/// Waits for the next delivery, and returns its offset.
async fn next_offset(connection: &mut Connection) -> Result<u64, ClientError> {
    loop {
        while let Some(frame) = connection.input.next_frame()? {
            if let Some(closed) = close_error(&frame) {
                return Err(closed);
            }
            if frame.kind == FrameKind::Header {
                let properties = ContentHeader::decode(frame.payload)?.properties;
                let header = properties.header(STREAM_OFFSET);
                let offset = header.and_then(|value| u64::try_from(value.as_i64()?).ok());
                return offset.ok_or_else(|| {
                    ClientError::unexpected("a delivery without an offset", "one from a stream")
                });
            }
        }
        poll_fn(|cx| connection.poll_io(cx, true)).await?;
    }
}
