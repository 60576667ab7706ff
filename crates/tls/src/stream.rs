//! A stream type that lets a listener handle plain and TLS connections alike.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Sleep;
use tokio_rustls::server::TlsStream;

type Handshake = Pin<Box<dyn Future<Output = io::Result<TlsStream<TcpStream>>> + Send>>;

/// An accepted socket, either plain or TLS. Reads and writes carry the application's bytes.
pub struct ListenerStream(State);

enum State {
    Plain(TcpStream),
    Handshaking {
        accept: Handshake,
        end: Pin<Box<Sleep>>,
    },
    Tls(Box<TlsStream<TcpStream>>),
    Failed,
}

impl ListenerStream {
    /// Wraps a socket that does not use TLS.
    pub fn plain(stream: TcpStream) -> Self {
        Self(State::Plain(stream))
    }

    pub(crate) fn handshaking(accept: Handshake, timeout: Duration) -> Self {
        Self(State::Handshaking {
            accept,
            end: Box::pin(tokio::time::sleep(timeout)),
        })
    }

    /// Drives the handshake if it is still in progress.
    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let State::Handshaking { accept, end } = &mut self.0 else {
            return Poll::Ready(Ok(()));
        };
        let done = match accept.as_mut().poll(context) {
            Poll::Ready(done) => done,
            Poll::Pending => {
                ready!(end.as_mut().poll(context));
                Err(io::ErrorKind::TimedOut.into())
            }
        };
        match done {
            Ok(stream) => {
                self.0 = State::Tls(Box::new(stream));
                Poll::Ready(Ok(()))
            }
            Err(error) => {
                self.0 = State::Failed;
                Poll::Ready(Err(error))
            }
        }
    }
}

impl AsyncRead for ListenerStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_ready(context))?;
        match &mut self.0 {
            State::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            State::Tls(stream) => Pin::new(stream.as_mut()).poll_read(context, buffer),
            State::Handshaking { .. } | State::Failed => not_connected(),
        }
    }
}

impl AsyncWrite for ListenerStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_ready(context))?;
        match &mut self.0 {
            State::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            State::Tls(stream) => Pin::new(stream.as_mut()).poll_write(context, bytes),
            State::Handshaking { .. } | State::Failed => not_connected(),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_ready(context))?;
        match &mut self.0 {
            State::Plain(stream) => Pin::new(stream).poll_flush(context),
            State::Tls(stream) => Pin::new(stream.as_mut()).poll_flush(context),
            State::Handshaking { .. } | State::Failed => not_connected(),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.0 {
            State::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            State::Tls(stream) => Pin::new(stream.as_mut()).poll_shutdown(context),
            // There is no established TLS session to shut down.
            State::Handshaking { .. } | State::Failed => Poll::Ready(Ok(())),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_ready(context))?;
        match &mut self.0 {
            State::Plain(stream) => Pin::new(stream).poll_write_vectored(context, slices),
            State::Tls(stream) => Pin::new(stream.as_mut()).poll_write_vectored(context, slices),
            State::Handshaking { .. } | State::Failed => not_connected(),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }
}

fn not_connected<T>() -> Poll<io::Result<T>> {
    Poll::Ready(Err(io::ErrorKind::NotConnected.into()))
}
