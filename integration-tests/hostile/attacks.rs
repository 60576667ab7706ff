//! Each attack opens one connection, misbehaves in one way and disconnects. The attacks do not
//! check the error replies; the caller checks the broker's health.

use std::net::SocketAddr;
use std::time::Duration;

use integration_tests::connection::{
    Incoming, PROTOCOL_HEADER, encode_publish, header_payload, open,
};
use integration_tests::request::{
    basic_consume, basic_publish, basic_qos, channel_close, channel_open, queue_declare,
};
use integration_tests::wire::frame::{BODY, HEADER, METHOD, frame, frame_with};
use integration_tests::wire::value::{put_long_string, put_short_string};
use integration_tests::{Connection, ConsumerSpec, Login, Properties, Publication, QueueSpec};
use rand::rngs::SmallRng;
use rand::{Rng, RngExt};

/// How long an attacker waits for a reply before it disconnects.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);
/// The default maximum frame size.
const FRAME_MAX: usize = 131_072;

/// A connection with channel 1 open.
fn session(address: SocketAddr) -> Connection {
    let connection = Connection::open(address);
    connection.channel(1);
    connection
}

/// Sends bytes and reads the broker's replies.
fn send_and_read(connection: &Connection, bytes: &[u8]) {
    // The broker may close the socket during the write.
    let _ = connection.try_send_bytes(bytes);
    read_until_closed(connection);
}

/// Reads until `connection.close`, a disconnect or a timeout.
fn read_until_closed(connection: &Connection) {
    loop {
        match connection.receive(REPLY_TIMEOUT) {
            None | Some(Incoming::Gone) => return,
            Some(Incoming::Method { method, .. }) if method.name == "connection.close" => return,
            Some(_) => {}
        }
    }
}

fn garbage(random: &mut SmallRng, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    random.fill_bytes(&mut bytes);
    bytes
}

/// Random bytes instead of the protocol header.
pub(super) fn garbage_header(address: SocketAddr, random: &mut SmallRng) {
    let connection = Connection::dial(address);
    let mut bytes = garbage(random, 64);
    // Make sure that they are not a valid header by chance.
    bytes[0] = b'!';
    let _ = connection.try_send_bytes(&bytes);
    // The reply is not a frame, so it is not read.
    connection.drop_socket();
}

/// A part of the header, and nothing more.
pub(super) fn half_header(address: SocketAddr, random: &mut SmallRng) {
    let connection = Connection::dial(address);
    let length = random.random_range(0..PROTOCOL_HEADER.len());
    let _ = connection.try_send_bytes(&PROTOCOL_HEADER[..length]);
    connection.drop_socket();
}

/// A valid header followed by random bytes.
pub(super) fn garbage_after_header(address: SocketAddr, random: &mut SmallRng) {
    let connection = Connection::dial(address);
    connection.start();
    let bytes = garbage(random, 200);
    send_and_read(&connection, &bytes);
}

/// A log-in that must fail.
pub(super) fn wrong_password(address: SocketAddr, random: &mut SmallRng) {
    let connection = Connection::dial(address);
    connection.start();
    let password = format!("{:x}", random.next_u64());
    connection.send(0, &Login::of("guest", &password).start_ok());
    read_until_closed(&connection);
}

/// A frame that ends in the middle.
pub(super) fn half_frame(address: SocketAddr, random: &mut SmallRng) {
    let connection = session(address);
    let whole = encode_publish(1, &Publication::new("", "nowhere", [7; 5000]), FRAME_MAX);
    let length = random.random_range(1..whole.len());
    let _ = connection.try_send_bytes(&whole[..length]);
    connection.drop_socket();
}

/// A frame whose last octet is not the end octet.
pub(super) fn wrong_end_octet(address: SocketAddr, random: &mut SmallRng) {
    let payload = basic_qos(1).encode();
    let size = u32::try_from(payload.len()).expect("A short method.");
    let end = random.random_range(0..0xCE);
    send_and_read(
        &session(address),
        &frame_with(METHOD, 1, size, &payload, end),
    );
}

/// A frame that declares a size above `frame_max`, up to 4 GiB, and has no payload.
pub(super) fn huge_frame(address: SocketAddr, random: &mut SmallRng) {
    let size = random.random_range(200_000..=u32::MAX);
    let kind = [METHOD, HEADER, BODY][random.random_range(0..3)];
    let whole = frame_with(kind, 1, size, &[], 0xCE);
    send_and_read(&session(address), &whole[..7]);
}

/// Declares bodies of up to 512 MiB on many channels, and sends only a few bytes of each.
pub(super) fn huge_bodies(address: SocketAddr, random: &mut SmallRng) {
    let connection = Connection::open(address);
    let publish = basic_publish(&Publication::new("", "nowhere", "")).encode();
    let mut bytes = Vec::new();
    for channel in 1..=20 {
        bytes.extend(frame(METHOD, channel, &channel_open().encode()));
        bytes.extend(frame(METHOD, channel, &publish));
        let announced = random.random_range(16_000_000..536_870_912);
        let header = header_payload(announced, &Properties::default());
        bytes.extend(frame(HEADER, channel, &header));
        bytes.extend(frame(BODY, channel, &[0; 100]));
    }
    let _ = connection.try_send_bytes(&bytes);
    connection.wait_for(20, &["channel.open-ok"]);
    connection.drop_socket();
}

/// An unknown class or method id.
pub(super) fn unknown_method(address: SocketAddr, random: &mut SmallRng) {
    let class = [60, random.random_range(200..u16::MAX)][random.random_range(0..2)];
    let mut payload = class.to_be_bytes().to_vec();
    payload.extend(random.random_range(200..u16::MAX).to_be_bytes());
    payload.extend(garbage(random, 20));
    send_and_read(&session(address), &frame(METHOD, 1, &payload));
}

/// Frames of every type on a channel that was closed.
pub(super) fn closed_channel(address: SocketAddr, random: &mut SmallRng) {
    let connection = session(address);
    // Wait for `close-ok`: frames sent before it are ignored and would not close the connection.
    connection.send(1, &channel_close());
    connection.wait_for(1, &["channel.close-ok"]);
    let header = header_payload(10, &Properties::default());
    let method = basic_qos(1).encode();
    let (kind, payload) = [(METHOD, method), (HEADER, header), (BODY, vec![1; 10])]
        [random.random_range(0..3)]
    .clone();
    send_and_read(&connection, &frame(kind, 1, &payload));
}

/// A content header without a preceding `basic.publish`.
pub(super) fn header_without_publish(address: SocketAddr, random: &mut SmallRng) {
    let header = header_payload(random.random(), &Properties::default());
    send_and_read(&session(address), &frame(HEADER, 1, &header));
}

/// More body than the header said.
pub(super) fn body_too_long(address: SocketAddr, random: &mut SmallRng) {
    let mut bytes = frame(
        METHOD,
        1,
        &basic_publish(&Publication::new("", "nowhere", "")).encode(),
    );
    bytes.extend(frame(
        HEADER,
        1,
        &header_payload(10, &Properties::default()),
    ));
    let length = random.random_range(11..FRAME_MAX - 8);
    bytes.extend(frame(BODY, 1, &vec![3; length]));
    send_and_read(&session(address), &bytes);
}

/// Encodes `queue.declare` with these raw bytes as its argument table.
fn declare_with_arguments(arguments: &[u8]) -> Vec<u8> {
    let mut payload = queue_declare(&QueueSpec::transient("hostile").auto_delete()).encode();
    // Replace the empty table at the end.
    payload.truncate(payload.len() - 4);
    payload.extend(arguments);
    frame(METHOD, 1, &payload)
}

/// Tables within tables as deep as a frame can hold, in arguments or in headers.
pub(super) fn deep_table(address: SocketAddr, random: &mut SmallRng) {
    let depth = random.random_range(1000..12_000);
    // Each level is a length, and inside it a key, a type and the next level.
    let level_bytes = 4 + 3;
    let mut table = Vec::new();
    for inside in (0..depth).rev() {
        let length = u32::try_from(inside * level_bytes).expect("A frame holds it.");
        table.extend(length.to_be_bytes());
        if inside > 0 {
            table.extend([1, b'k', b'F']);
        }
    }
    let bytes = if random.random() {
        declare_with_arguments(&table)
    } else {
        let publish = basic_publish(&Publication::new("amq.headers", "", "")).encode();
        let mut bytes = frame(METHOD, 1, &publish);
        let mut header = header_payload(0, &Properties::default());
        let flags = header.len() - 2;
        header[flags] = 0x20;
        header.extend(&table);
        bytes.extend(frame(HEADER, 1, &header));
        bytes
    };
    send_and_read(&session(address), &bytes);
}

/// A table whose fields announce other lengths than they have.
pub(super) fn wrong_table_lengths(address: SocketAddr, random: &mut SmallRng) {
    let mut fields = Vec::new();
    put_short_string(&mut fields, b"key");
    fields.push(b"SxAF"[random.random_range(0..4)]);
    fields.extend(random.random_range(50..u32::MAX).to_be_bytes());
    fields.extend(garbage(random, 40));
    let mut table = Vec::new();
    put_long_string(&mut table, &fields);
    if random.random() {
        // The table's own length is wrong too.
        table[0] = 0x7F;
    }
    send_and_read(&session(address), &declare_with_arguments(&table));
}

/// A valid session that uses many methods, with a few bytes changed at random.
pub(super) fn corrupted_session(address: SocketAddr, random: &mut SmallRng) {
    let connection = Connection::dial(address);
    let tune = connection.log_in(&Login::default());
    let mut bytes = Vec::new();
    for (channel, method) in [
        (0, tune.accept()),
        (0, open("/")),
        (1, channel_open()),
        (
            1,
            queue_declare(
                &QueueSpec::transient("")
                    .exclusive()
                    .argument("x-max-length", 5),
            ),
        ),
        (1, basic_qos(3)),
        (
            1,
            basic_consume(&ConsumerSpec::of("").argument("x-priority", 1)),
        ),
    ] {
        bytes.extend(frame(METHOD, channel, &method.encode()));
    }
    let properties = Properties::persistent()
        .header("key", "value")
        .expires("1000");
    let publication = Publication::new("amq.topic", "a.b", "some body").with(properties);
    bytes.extend(encode_publish(1, &publication.mandatory(), FRAME_MAX));
    for _ in 0..random.random_range(1..4) {
        let index = random.random_range(0..bytes.len());
        bytes[index] = random.random();
    }
    send_until_quiet(&connection, &bytes);
}

/// Sends bytes and returns as soon as the broker is quiet. A corrupted length may rightly make the
/// broker wait for more input.
fn send_until_quiet(connection: &Connection, bytes: &[u8]) {
    let _ = connection.try_send_bytes(bytes);
    loop {
        match connection.receive(Duration::from_millis(5)) {
            None | Some(Incoming::Gone) => return,
            Some(_) => {}
        }
    }
}

/// Many channels, none of them closed.
pub(super) fn open_channels(address: SocketAddr, _random: &mut SmallRng) {
    let connection = Connection::open(address);
    let bytes: Vec<u8> = (1..=50)
        .flat_map(|number| frame(METHOD, number, &channel_open().encode()))
        .collect();
    let _ = connection.try_send_bytes(&bytes);
    connection.wait_for(50, &["channel.open-ok"]);
    connection.drop_socket();
}

/// A consumer on a queue of its own, with messages on their way to it.
pub(super) fn vanishing_consumer(address: SocketAddr, _random: &mut SmallRng) {
    let connection = session(address);
    let channel = connection.unopened_channel(1);
    let queue = channel.declare(&QueueSpec::transient("").exclusive()).name;
    channel.consume(&ConsumerSpec::of(&queue));
    for _ in 0..10 {
        channel.publish(&Publication::to_queue(&queue, [0; 1000]));
    }
    channel.expect_delivery();
    connection.drop_socket();
}
