//! The connection handshake, from the protocol header to `connection.open-ok`. The entry point is
//! [`open`].
//!
//! Each state is a type that owns the results so far and has one transition, for the input that it
//! expects: [`AwaitHeader`], [`AwaitStartOk`], [`AwaitTuneOk`], [`AwaitOpen`] and finally
//! [`Ready`].
//!
//! Any other input ends the connection. Until tuning is complete, the server sends no
//! `connection.close` for such input, and it drops the socket after a delay that slows down
//! password guessing. The `auth` crate evaluates SASL responses.

mod login;
mod server_properties;
mod transport;
mod tune;

use std::sync::Arc;
use std::time::Duration;

use amqp::protocol::{AMQPClass, connection};
use amqp::{FrameDecoder, FrameError, ProtocolHeader, Table, encode_method};
use broker::{Session, SessionOptions};
use broker_core::{Refusal, UserName, VhostName};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;

use crate::client_capabilities::ClientCapabilities;
use crate::context::{ConnectionContext, SocketAddresses};
use crate::external_login::ExternalLogin;
use crate::linger;
use crate::outbox::FrameOutbox;
use crate::protocol_error::{MethodId, ProtocolError};
use crate::read_buffer::ReadBuffer;
use crate::reply::{self, Close};

use transport::HandshakeTransport;
pub(crate) use tune::TuneParameters;

/// The result of a successful handshake: the initial state of an open connection.
pub(crate) struct HandshakeResult<R, W> {
    pub(crate) reader: R,
    pub(crate) writer: W,
    pub(crate) input: ReadBuffer,
    pub(crate) ready: Ready,
}

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    /// The protocol header requests an unsupported protocol.
    #[error("unsupported protocol header (expected AMQP 0-9-1): {0:?}")]
    UnsupportedProtocol(ProtocolHeader),
    /// The client violated the protocol. It gets no reply.
    #[error("{0}")]
    Protocol(String),
    /// A frame is not a method on channel 0. The client gets a close only if tuning is complete.
    #[error("{}", .0.explanation())]
    UnexpectedFrame(FrameError),
    /// A method arrived out of order. The client gets a close only if tuning is complete.
    #[error("unexpected method {}/{} in connection state {state}", at.class, at.method)]
    UnexpectedMethod { at: MethodId, state: &'static str },
    /// The login was refused. The client gets a close only if it has the capability for that.
    #[error("login refused: {reason}")]
    Login {
        reason: String,
        close: Option<Close>,
    },
    /// A value in `tune-ok` is outside the offered range.
    #[error("{}", .0.text)]
    Tune(Close),
    /// The client has logged in, but `connection.open` was refused or something else was sent
    /// instead.
    #[error("{}", .close.text)]
    Open { close: Close, heartbeat_s: u16 },
    /// The client sent `connection.close`.
    #[error("client closed the connection during the handshake")]
    ClosedByClient,
    /// The socket ended before its first byte, as with a load balancer's TCP check.
    #[error("socket error: {0}")]
    NoData(std::io::Error),
    /// The socket failed or was closed.
    #[error("socket error: {0}")]
    Socket(#[from] std::io::Error),
    /// The handshake timeout expired.
    #[error("handshake timed out")]
    TimedOut,
    /// The node is shutting down.
    #[error("the node is shutting down")]
    Shutdown,
}

/// Performs the handshake on a new socket and opens a session. If it fails, any reply to the client
/// has been sent and the socket is closed by the time this returns.
pub(crate) async fn open<R, W>(
    reader: R,
    writer: W,
    endpoint: SocketAddresses,
    context: &ConnectionContext,
    shutdown: &CancellationToken,
) -> Result<HandshakeResult<R, W>, HandshakeError>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    let mut wire = HandshakeTransport::new(reader, writer, context.options.accepts_tokens);
    let exchange = async {
        wire.wait_for_data().await?;
        tracing::info!(peer = %endpoint.peer, local = %endpoint.local, "connection accepted");
        let greeted = AwaitHeader.header(&mut wire, context).await?;
        let known = greeted.start_ok(&mut wire, endpoint, context).await?;
        let tuned = known.tune_ok(&mut wire).await?;
        tuned.open(&mut wire, endpoint, context).await
    };
    let exchange = tokio::time::timeout(context.options.handshake_timeout, exchange);
    let outcome = tokio::select! {
        () = shutdown.cancelled() => Err(HandshakeError::Shutdown),
        outcome = exchange => outcome.unwrap_or(Err(HandshakeError::TimedOut)),
    };
    match outcome {
        Ok(ready) => Ok(HandshakeResult {
            reader: wire.reader,
            writer: wire.writer,
            input: wire.input,
            ready,
        }),
        Err(error) => {
            let delay = context.options.refusal_delay;
            tokio::select! {
                () = shutdown.cancelled() => {}
                () = close_after_failure(&mut wire, &error, delay) => {}
            }
            Err(error)
        }
    }
}

/// Sends the final frames, if any, to a client whose handshake failed, and waits for it to
/// disconnect.
async fn close_after_failure(
    wire: &mut HandshakeTransport<impl AsyncRead + Unpin, impl AsyncWrite + Unpin>,
    error: &HandshakeError,
    delay: Duration,
) {
    // Write errors are ignored, because the socket is dropped next.
    match error {
        HandshakeError::UnsupportedProtocol(_) => {
            let _ = wire.send(&amqp::PROTOCOL_HEADER).await;
            wire.shutdown().await;
            linger::until_eof(&mut wire.reader, linger::EOF_TIMEOUT).await;
        }
        HandshakeError::Protocol(_)
        | HandshakeError::UnexpectedFrame(_)
        | HandshakeError::UnexpectedMethod { .. }
        | HandshakeError::Login { close: None, .. } => {
            linger::until_eof(&mut wire.reader, delay).await;
        }
        HandshakeError::Login {
            close: Some(close), ..
        }
        | HandshakeError::Tune(close) => {
            let _ = wire.send_method(&close.to_connection_close()).await;
            linger::until_eof(&mut wire.reader, delay).await;
        }
        HandshakeError::Open { close, heartbeat_s } => {
            let _ = wire.send_method(&close.to_connection_close()).await;
            let limit = linger::close_ok_timeout(*heartbeat_s);
            let HandshakeTransport {
                reader,
                input,
                decoder,
                ..
            } = wire;
            if linger::until_close_ok(reader, input, decoder, limit).await
                == linger::CloseReply::Close
            {
                let _ = wire.send_method(&reply::connection_close_ok()).await;
            }
            wire.shutdown().await;
        }
        HandshakeError::ClosedByClient => {
            let _ = wire.send_method(&reply::connection_close_ok()).await;
            linger::until_eof(&mut wire.reader, linger::CLIENT_DISCONNECT_TIMEOUT).await;
            wire.shutdown().await;
        }
        HandshakeError::NoData(_)
        | HandshakeError::Socket(_)
        | HandshakeError::TimedOut
        | HandshakeError::Shutdown => {}
    }
}

/// The initial state, which expects the protocol header.
struct AwaitHeader;

impl AwaitHeader {
    async fn header(
        self,
        wire: &mut HandshakeTransport<impl AsyncRead + Unpin, impl AsyncWrite + Unpin>,
        context: &ConnectionContext,
    ) -> Result<AwaitStartOk, HandshakeError> {
        let header = wire.read_protocol_header().await?;
        if !header.is_supported() {
            return Err(HandshakeError::UnsupportedProtocol(header));
        }
        let has_certificate = context.tls.as_ref().is_some_and(|tls| tls.has_certificate);
        let stored_name = {
            let metadata = context.broker.metadata();
            let name = metadata.effective_cluster_name_within(broker_core::names::NAME_BYTES_MAX);
            name.map(str::to_owned)
        };
        wire.send(&server_properties::start(
            &context.options.identity,
            stored_name.as_deref(),
            &context.authenticator.offered_mechanisms(has_certificate),
        ))
        .await?;
        Ok(AwaitStartOk)
    }
}

/// `connection.start` was sent, and `start-ok` with the login is expected.
struct AwaitStartOk;

impl AwaitStartOk {
    async fn start_ok(
        self,
        wire: &mut HandshakeTransport<impl AsyncRead + Unpin, impl AsyncWrite + Unpin>,
        endpoint: SocketAddresses,
        context: &ConnectionContext,
    ) -> Result<AwaitTuneOk, HandshakeError> {
        let (method, client_properties) = wire.read_method().await?;
        let connection::AMQPMethod::StartOk(start_ok) = method else {
            return Err(unexpected(&method, "starting"));
        };
        let traits = ClientCapabilities::of(&client_properties);
        let mechanism = start_ok.mechanism.as_str();
        let response = start_ok.response.as_bytes();
        context.broker.caught_up().await;
        // A SASL challenge (`connection.secure`) would need another state here, but no supported
        // mechanism uses one.
        let user = login::login(context, mechanism, response, endpoint, &traits).await?;
        let offer = tune::TuneOffer::of(&context.options);
        wire.send_method(&offer.as_method()).await?;
        let mechanism = mechanism.to_owned();
        Ok(AwaitTuneOk {
            user: UserName::new(user.name.as_str()),
            external: ExternalLogin::of(user, context),
            mechanism,
            client_properties,
            capabilities: traits,
            offer,
        })
    }
}

/// The client is authenticated, and `tune-ok` is expected.
struct AwaitTuneOk {
    user: UserName,
    external: Option<Box<ExternalLogin>>,
    mechanism: String,
    client_properties: Table,
    capabilities: ClientCapabilities,
    offer: tune::TuneOffer,
}

impl AwaitTuneOk {
    async fn tune_ok(
        self,
        wire: &mut HandshakeTransport<impl AsyncRead + Unpin, impl AsyncWrite + Unpin>,
    ) -> Result<AwaitOpen, HandshakeError> {
        let (method, _) = wire.read_method().await?;
        let connection::AMQPMethod::TuneOk(tune_ok) = method else {
            return Err(unexpected(&method, "tuning"));
        };
        let tuned = self
            .offer
            .negotiate(&tune_ok)
            .map_err(|error| HandshakeError::Tune(Close::tune(&error)))?;
        wire.decoder = FrameDecoder::new(tuned.frame_max);
        Ok(AwaitOpen {
            authenticated: self,
            tuned,
        })
    }
}

/// Tuning is complete, and `connection.open` with the vhost is expected.
struct AwaitOpen {
    authenticated: AwaitTuneOk,
    tuned: TuneParameters,
}

impl AwaitOpen {
    async fn open(
        self,
        wire: &mut HandshakeTransport<impl AsyncRead + Unpin, impl AsyncWrite + Unpin>,
        endpoint: SocketAddresses,
        context: &ConnectionContext,
    ) -> Result<Ready, HandshakeError> {
        let tuned = self.tuned;
        let open = wire
            .read_method()
            .await
            .and_then(|(method, _)| match method {
                connection::AMQPMethod::Open(open) => Ok(open),
                method => Err(unexpected(&method, "opening")),
            });
        let open = open.map_err(|error| error.into_close_error(tuned.heartbeat_s))?;
        let AwaitTuneOk {
            user,
            external,
            mechanism,
            client_properties,
            capabilities: traits,
            ..
        } = self.authenticated;
        let vhost = VhostName::new(open.virtual_host.as_str());
        let delay = context
            .broker
            .connection_delay(&user, &vhost)
            .map_err(|refusal| refused(&refusal, tuned.heartbeat_s))?;
        if !delay.is_zero() {
            tracing::info!(%user, %vhost, ?delay, "connection rate limit reached; delaying this connection");
            tokio::time::sleep(delay).await;
        }
        let outbox = Arc::new(FrameOutbox::new(tuned.frame_max));
        let options = SessionOptions {
            user: user.clone(),
            vhost: vhost.clone(),
            peer: endpoint.peer,
            local: endpoint.local,
            client_properties,
            outbox: outbox.clone(),
            channel_max: tuned.channel_max,
            frame_max: tuned.frame_max,
            heartbeat_s: tuned.heartbeat_s,
            mechanism,
            tls: context.tls.as_ref().map(|tls| tls.details.clone()),
        };
        let session = match &external {
            Some(login) => {
                let user = login.session_user();
                context.broker.open_external_session(options, user).await
            }
            None => context.broker.open_client_session(options).await,
        };
        let session = session.map_err(|refusal| refused(&refusal, tuned.heartbeat_s))?;
        // Sent through the outbox, so that it precedes everything else that the session sends.
        outbox.reply(0, &reply::connection_open_ok());
        Ok(Ready {
            session,
            outbox,
            tuned,
            capabilities: traits,
            external,
            user,
            vhost,
        })
    }
}

/// The final state: the session is open.
pub(crate) struct Ready {
    pub(crate) session: Session,
    pub(crate) outbox: Arc<FrameOutbox>,
    pub(crate) tuned: TuneParameters,
    pub(crate) capabilities: ClientCapabilities,
    pub(crate) external: Option<Box<ExternalLogin>>,
    pub(crate) user: UserName,
    pub(crate) vhost: VhostName,
}

fn refused(refusal: &Refusal, heartbeat_s: u16) -> HandshakeError {
    const OPEN: MethodId = MethodId {
        class: 10,
        method: 40,
    };
    HandshakeError::Open {
        close: Close::refusal(refusal, OPEN),
        heartbeat_s,
    }
}

fn unexpected(method: &connection::AMQPMethod, state: &'static str) -> HandshakeError {
    if matches!(method, connection::AMQPMethod::Close(_)) {
        return HandshakeError::ClosedByClient;
    }
    let method = AMQPClass::Connection(method.clone());
    let at = MethodId {
        class: method.get_amqp_class_id(),
        method: method.get_amqp_method_id(),
    };
    HandshakeError::UnexpectedMethod { at, state }
}

impl HandshakeError {
    /// Converts an unexpected frame or method into an error that is reported with
    /// `connection.close`. This applies once tuning is complete.
    fn into_close_error(self, heartbeat_s: u16) -> Self {
        let close = match self {
            Self::UnexpectedFrame(error) => {
                Close::protocol_error(&ProtocolError::Frame(error), MethodId::NONE)
            }
            Self::UnexpectedMethod { at, .. } => {
                Close::protocol_error(&ProtocolError::UnexpectedInOpening, at)
            }
            other => return other,
        };
        Self::Open { close, heartbeat_s }
    }
}

/// Encodes a method as a frame on channel 0.
fn frame(method: &AMQPClass) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_method(&mut bytes, 0, method);
    bytes
}
