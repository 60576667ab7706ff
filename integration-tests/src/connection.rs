//! A raw AMQP connection over a blocking socket. It sends exactly what the test specifies, valid or
//! not, and exposes exactly what it receives. Every wait has a timeout, and every failure message
//! shows what was expected and what arrived.

use std::cell::{Ref, RefCell, RefMut};
use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::rc::Rc;
use std::time::{Duration, Instant};

pub use test_kit::wait::TIMEOUT;

use crate::channel::Channel;
pub use crate::login::{Login, Tune};
use crate::request::{self, Publication};
use crate::socket::Wire;
pub use crate::socket::{Content, Incoming};
use crate::wire::frame;
use crate::wire::method::id_of;
use crate::wire::{Method, Properties, Table};

/// How long a test waits to check that nothing arrives.
pub const QUIET: Duration = Duration::from_millis(300);
/// The header that opens AMQP 0-9-1.
pub const PROTOCOL_HEADER: [u8; 8] = *b"AMQP\x00\x00\x09\x01";

/// Whether a channel or the whole connection was closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// `channel.close`
    Channel,
    /// `connection.close`
    Connection,
}

/// A close that the broker sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Close {
    /// Channel or connection.
    pub scope: Scope,
    /// Reply code.
    pub code: u16,
    /// Reply text.
    pub text: String,
    /// The class and method ids of the failing method, or `(0, 0)` if there is none.
    pub fault: (u16, u16),
}

impl Close {
    /// A channel closed because of the method `fault` (empty: no method).
    pub fn channel(code: u16, text: impl Into<String>, fault: &str) -> Close {
        Close {
            scope: Scope::Channel,
            code,
            text: text.into(),
            fault: fault_of(fault),
        }
    }

    /// A connection closed because of the method `fault` (empty: no method).
    pub fn connection(code: u16, text: impl Into<String>, fault: &str) -> Close {
        Close {
            scope: Scope::Connection,
            code,
            text: text.into(),
            fault: fault_of(fault),
        }
    }

    fn read(scope: Scope, method: &Method) -> Close {
        let narrow = |index| u16::try_from(method.number(index)).expect("These fields are shorts.");
        Close {
            scope,
            code: narrow(0),
            text: method.text(1),
            fault: (narrow(2), narrow(3)),
        }
    }
}

fn fault_of(name: &str) -> (u16, u16) {
    if name.is_empty() { (0, 0) } else { id_of(name) }
}

/// A handle to one connection; copies share the socket, the last one closes it.
#[derive(Clone, Debug)]
pub struct Connection {
    wire: Rc<RefCell<Wire>>,
}

impl Connection {
    /// Opens a TCP connection without starting the handshake.
    #[track_caller]
    pub fn dial(address: SocketAddr) -> Connection {
        Connection::try_dial(address).expect("The broker must accept connections.")
    }

    /// Like [`Self::dial`], but returns an error instead of panicking.
    pub fn try_dial(address: SocketAddr) -> io::Result<Connection> {
        let wire = Wire::connect(address)?;
        Ok(Connection {
            wire: Rc::new(RefCell::new(wire)),
        })
    }

    /// Connects and goes through the whole handshake as guest.
    #[track_caller]
    pub fn open(address: SocketAddr) -> Connection {
        Connection::open_as(address, &Login::default())
    }

    /// Connects and goes through the whole handshake.
    #[track_caller]
    pub fn open_as(address: SocketAddr, login: &Login) -> Connection {
        let connection = Connection::dial(address);
        let tune = connection.log_in(login);
        let tune = Tune {
            channel_max: login.channel_max.unwrap_or(tune.channel_max),
            frame_max: login.frame_max.unwrap_or(tune.frame_max),
            heartbeat_s: login.heartbeat_s,
        };
        connection.send(0, &tune.accept());
        connection.wire_mut().frame_max = tune.frame_max as usize;
        connection.send(0, &open(&login.vhost));
        connection.wait_for(0, &["connection.open-ok"]);
        connection
    }

    /// Connects as guest and opens channel 1, if the broker serves within `limit`.
    pub fn try_open(address: SocketAddr, limit: Duration) -> Option<Connection> {
        Connection::try_open_as(address, &Login::default(), limit)
    }

    /// Like [`Self::try_open`], with another login.
    pub fn try_open_as(address: SocketAddr, login: &Login, limit: Duration) -> Option<Connection> {
        let connection = Connection::try_dial(address).ok()?;
        let answer = |to: &str| connection.wait_within(0, &[to], limit).ok();
        connection.try_send_bytes(&PROTOCOL_HEADER).ok()?;
        answer("connection.start")?;
        connection.try_send(0, &login.start_ok()).then_some(())?;
        let (tune, _) = answer("connection.tune")?;
        let tune = Tune::read(&tune);
        let accepted = Tune {
            heartbeat_s: login.heartbeat_s,
            ..tune
        };
        connection.try_send(0, &accepted.accept()).then_some(())?;
        connection.wire_mut().frame_max = accepted.frame_max as usize;
        connection.try_send(0, &open(&login.vhost)).then_some(())?;
        answer("connection.open-ok")?;
        connection.try_call(1, &request::channel_open(), limit)?;
        Some(connection)
    }

    /// Sends a method and waits for the one that answers it, if it comes.
    pub fn try_call(&self, channel: u16, method: &Method, limit: Duration) -> Option<Method> {
        self.try_send(channel, method).then_some(())?;
        let answer = format!("{}-ok", method.name);
        let received = self.wait_within(channel, &[&answer], limit);
        received.ok().map(|(method, _)| method)
    }

    /// Header, start and start-ok, up to the broker's tune.
    #[track_caller]
    pub fn log_in(&self, login: &Login) -> Tune {
        self.start();
        self.send(0, &login.start_ok());
        self.expect_tune()
    }

    /// Sends the protocol header and waits for `connection.start`.
    #[track_caller]
    pub fn start(&self) -> Method {
        self.send_bytes(&PROTOCOL_HEADER);
        let (start, _) = self.wait_for(0, &["connection.start"]);
        self.wire_mut().server_properties = start.table(2).clone();
        start
    }

    /// Waits for `connection.tune`.
    #[track_caller]
    pub fn expect_tune(&self) -> Tune {
        let (tune, _) = self.wait_for(0, &["connection.tune"]);
        Tune::read(&tune)
    }

    /// Returns the server properties from `connection.start`.
    pub fn server_properties(&self) -> Table {
        self.wire().server_properties.clone()
    }

    /// Returns the negotiated maximum frame size.
    pub fn frame_max(&self) -> usize {
        self.wire().frame_max
    }

    /// Opens channel `number`.
    #[track_caller]
    pub fn channel(&self, number: u16) -> Channel {
        self.send(number, &request::channel_open());
        self.wait_for(number, &["channel.open-ok"]);
        self.unopened_channel(number)
    }

    /// Returns a handle to a channel without sending `channel.open`.
    pub fn unopened_channel(&self, number: u16) -> Channel {
        Channel::new(self.clone(), number)
    }

    /// Sends a method.
    #[track_caller]
    pub fn send(&self, channel: u16, method: &Method) {
        self.send_bytes(&frame::frame(frame::METHOD, channel, &method.encode()));
    }

    /// Sends bytes as they are.
    #[track_caller]
    pub fn send_bytes(&self, bytes: &[u8]) {
        self.try_send_bytes(bytes)
            .expect("The broker must keep the socket open for this.");
    }

    /// Sends raw bytes. Returns an error instead of panicking if the socket is closed.
    pub fn try_send_bytes(&self, bytes: &[u8]) -> io::Result<()> {
        self.wire_mut().stream.write_all(bytes)
    }

    /// Sends a method and returns whether the write succeeded.
    pub fn try_send(&self, channel: u16, method: &Method) -> bool {
        let bytes = frame::frame(frame::METHOD, channel, &method.encode());
        self.try_send_bytes(&bytes).is_ok()
    }

    /// Returns the socket, for load tests that cannot afford to decode every method. Buffered input
    /// is discarded.
    ///
    /// # Panics
    /// When other handles to the connection are still there.
    #[track_caller]
    pub fn into_stream(self) -> TcpStream {
        let wire = Rc::try_unwrap(self.wire).expect("No channel may be left.");
        wire.into_inner().stream
    }

    /// Publishes a message, splitting its body at the negotiated frame size.
    #[track_caller]
    pub fn publish(&self, channel: u16, publication: &Publication) {
        let bytes = encode_publish(channel, publication, self.frame_max());
        self.send_bytes(&bytes);
    }

    /// Returns the next event within `limit`, starting with those that earlier waits skipped.
    #[track_caller]
    pub fn receive(&self, limit: Duration) -> Option<Incoming> {
        if let Some(incoming) = self.wire_mut().inbox.pop_front() {
            return Some(incoming);
        }
        self.wire_mut().read(Instant::now() + limit)
    }

    /// Waits for one of `names` on `channel`. Other events are kept for later calls.
    ///
    /// # Panics
    /// On a close, a disconnect or a timeout.
    #[track_caller]
    pub fn wait_for(&self, channel: u16, names: &[&str]) -> (Method, Option<Content>) {
        match self.wait_within(channel, names, TIMEOUT) {
            Ok(received) => received,
            Err(error) => panic!("expected {names:?} on channel {channel}; got: {error}"),
        }
    }

    /// Like `wait_for`, but with its own timeout, and returns an error instead of panicking.
    #[track_caller]
    pub fn wait_within(
        &self,
        channel: u16,
        names: &[&str],
        limit: Duration,
    ) -> Result<(Method, Option<Content>), WaitError> {
        let deadline = Instant::now() + limit;
        let mut skipped = VecDeque::new();
        let outcome = loop {
            let next = self.wire_mut().inbox.pop_front();
            let Some(incoming) = next.or_else(|| self.wire_mut().read(deadline)) else {
                break Err(WaitError::TimedOut(names_of(&skipped)));
            };
            match &incoming {
                Incoming::Method {
                    channel: on,
                    method,
                    content,
                } => {
                    if *on == channel && names.contains(&method.name) {
                        break Ok((method.clone(), content.clone()));
                    }
                    if let Some(close) = self.answer_close(*on, channel, method) {
                        break Err(WaitError::Closed(close));
                    }
                }
                Incoming::Gone => break Err(WaitError::Gone(names_of(&skipped))),
                Incoming::Heartbeat => {}
            }
            skipped.push_back(incoming);
        };
        let mut wire = self.wire_mut();
        skipped.append(&mut wire.inbox);
        wire.inbox = skipped;
        outcome
    }

    /// If `method` closes the awaited channel or the connection, replies with `close-ok`.
    fn answer_close(&self, on: u16, awaited: u16, method: &Method) -> Option<Close> {
        let (scope, answer) = match method.name {
            "connection.close" => (Scope::Connection, "connection.close-ok"),
            "channel.close" if on == awaited => (Scope::Channel, "channel.close-ok"),
            _ => return None,
        };
        // The broker may have closed the socket right after sending its close.
        let answer = Method::new(answer, vec![]);
        let _ = self.try_send_bytes(&frame::frame(frame::METHOD, on, &answer.encode()));
        Some(Close::read(scope, method))
    }

    /// Waits until the broker closes `channel` or the connection.
    #[track_caller]
    pub fn expect_close(&self, channel: u16) -> Close {
        match self.wait_within(channel, &[], TIMEOUT) {
            Err(WaitError::Closed(close)) => close,
            Err(error) => panic!("expected a close on channel {channel}; got: {error}"),
            Ok(_) => unreachable!("No method was asked for."),
        }
    }

    /// Waits until the socket ends without a close method.
    #[track_caller]
    pub fn expect_gone(&self) {
        match self.wait_within(0, &[], TIMEOUT) {
            Err(WaitError::Gone(_)) => {}
            Err(error) => panic!("expected the end of the socket; got: {error}"),
            Ok(_) => unreachable!("No method was asked for."),
        }
    }

    /// Checks that no method comes for a while.
    #[track_caller]
    pub fn expect_quiet(&self) {
        match self.receive(QUIET) {
            None | Some(Incoming::Heartbeat) => {}
            Some(received) => panic!("expected nothing for {QUIET:?}; got: {received:?}"),
        }
    }

    /// Reads raw bytes from the socket without parsing them as frames.
    #[track_caller]
    pub fn receive_bytes(&self, count: usize) -> Vec<u8> {
        let mut bytes = vec![0; count];
        let mut wire = self.wire_mut();
        wire.stream
            .set_read_timeout(Some(TIMEOUT))
            .expect("The timeout is not zero.");
        let read = wire.stream.read_exact(&mut bytes);
        read.unwrap_or_else(|error| panic!("expected {count} bytes; got: {error}"));
        bytes
    }

    /// Closes the connection and waits for `close-ok`.
    #[track_caller]
    pub fn close(&self) {
        self.send(0, &request::connection_close());
        self.wait_for(0, &["connection.close-ok"]);
    }

    /// Shuts the socket down without an AMQP close. This affects all handles.
    pub fn drop_socket(&self) {
        // The broker may have closed the socket already.
        let _ = self.wire().stream.shutdown(std::net::Shutdown::Both);
    }

    fn wire(&self) -> Ref<'_, Wire> {
        self.wire.borrow()
    }

    fn wire_mut(&self) -> RefMut<'_, Wire> {
        self.wire.borrow_mut()
    }
}

/// Why an awaited method did not arrive.
#[derive(Clone, Debug, PartialEq)]
pub enum WaitError {
    /// The broker closed the channel or the connection.
    Closed(Close),
    /// The socket was closed. Lists what arrived before that.
    Gone(Vec<String>),
    /// The wait timed out. Lists what arrived before that.
    TimedOut(Vec<String>),
}

impl std::fmt::Display for WaitError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            WaitError::Closed(close) => write!(f, "{close:?}"),
            WaitError::Gone(before) => write!(f, "the end of the socket, after {before:?}"),
            WaitError::TimedOut(before) => write!(f, "a timeout, after {before:?}"),
        }
    }
}

fn names_of(skipped: &VecDeque<Incoming>) -> Vec<String> {
    let name = |incoming: &Incoming| match incoming {
        Incoming::Method {
            channel, method, ..
        } => format!("{} on {channel}", method.name),
        other => format!("{other:?}"),
    };
    skipped.iter().map(name).collect()
}

/// `connection.open`
pub fn open(vhost: &str) -> Method {
    Method::new(
        "connection.open",
        vec![vhost.into(), "".into(), false.into()],
    )
}

/// A content header for class basic.
pub fn header_payload(body_bytes: u64, properties: &Properties) -> Vec<u8> {
    let mut payload = vec![0, 60, 0, 0];
    payload.extend(body_bytes.to_be_bytes());
    properties.encode(&mut payload);
    payload
}

/// All frames of a publish.
pub fn encode_publish(channel: u16, publication: &Publication, frame_max: usize) -> Vec<u8> {
    let method = request::basic_publish(publication).encode();
    let mut bytes = frame::frame(frame::METHOD, channel, &method);
    let header = header_payload(publication.body.len() as u64, &publication.properties);
    bytes.extend(frame::frame(frame::HEADER, channel, &header));
    for part in publication.body.chunks(frame_max - frame::ENVELOPE_BYTES) {
        bytes.extend(frame::frame(frame::BODY, channel, part));
    }
    bytes
}

/// The response of mechanism AMQPLAIN: a table without its length.
pub fn amqplain_response(user: &str, password: &str) -> Vec<u8> {
    let mut response = Vec::new();
    let fields = Table::default()
        .with("LOGIN", user)
        .with("PASSWORD", password);
    fields.encode_fields(&mut response);
    response
}
