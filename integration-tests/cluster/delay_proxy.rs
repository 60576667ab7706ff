//! A TCP proxy that delays what it receives, for kernels that have no `netem`, and that can end its
//! connections and record their bytes.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak, mpsc};
use std::thread;
use std::time::{Duration, Instant};

pub(crate) struct DelayProxy {
    pub(crate) address: SocketAddr,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    delay_ms: AtomicU64,
    bytes: AtomicU64,
    recorded: Mutex<Option<Vec<u8>>>,
    /// Both sockets of each connection. Only the forwarding threads keep them open.
    sockets: Mutex<Vec<Weak<TcpStream>>>,
}

impl DelayProxy {
    /// Starts without a delay. The listener lasts as long as the test program.
    pub(crate) fn start(target: SocketAddr) -> DelayProxy {
        let listener = TcpListener::bind("127.0.0.1:0").expect("Loopback has a free port.");
        let proxy = DelayProxy {
            address: listener.local_addr().expect("It is bound."),
            shared: Arc::default(),
        };
        let shared = Arc::clone(&proxy.shared);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                // If the target does not listen yet, the client connects again.
                let _ = connect(client, target, &shared);
            }
        });
        proxy
    }

    /// Returns the bytes that have passed in both directions.
    pub(crate) fn bytes(&self) -> u64 {
        self.shared.bytes.load(Ordering::Relaxed)
    }

    /// Returns the bytes that have passed since the previous call. The first call starts the recording.
    pub(crate) fn take_recorded(&self) -> Vec<u8> {
        let mut recorded = self.shared.recorded.lock().expect("No holder panics.");
        recorded.replace(Vec::new()).unwrap_or_default()
    }

    /// Delays the bytes in each direction from now on.
    pub(crate) fn set_delay_ms(&self, delay_ms: u64) {
        self.shared.delay_ms.store(delay_ms, Ordering::Relaxed);
    }

    /// Ends the current connections and drops their bytes in transit. New ones are accepted.
    pub(crate) fn reset(&self) {
        let mut sockets = self.shared.sockets.lock().expect("No holder panics.");
        for socket in sockets.drain(..).filter_map(|socket| socket.upgrade()) {
            // The peer may have closed it already.
            let _ = socket.shutdown(Shutdown::Both);
        }
    }
}

fn connect(client: TcpStream, target: SocketAddr, shared: &Arc<Shared>) -> io::Result<()> {
    let (client, server) = (Arc::new(client), Arc::new(TcpStream::connect(target)?));
    let sockets = [&client, &server].map(Arc::downgrade);
    shared
        .sockets
        .lock()
        .expect("No holder panics.")
        .extend(sockets);
    forward(client.clone(), server.clone(), shared.clone())?;
    forward(server, client, shared.clone())
}

fn forward(from: Arc<TcpStream>, to: Arc<TcpStream>, shared: Arc<Shared>) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, in_transit) = mpsc::channel::<(Instant, Vec<u8>)>();
    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(len @ 1..) = from.as_ref().read(&mut buffer) {
            shared.bytes.fetch_add(len as u64, Ordering::Relaxed);
            if let Some(recorded) = &mut *shared.recorded.lock().expect("No holder panics.") {
                recorded.extend_from_slice(&buffer[..len]);
            }
            let due =
                Instant::now() + Duration::from_millis(shared.delay_ms.load(Ordering::Relaxed));
            if sender.send((due, buffer[..len].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (due, bytes) in in_transit {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.as_ref().write_all(&bytes).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
    Ok(())
}
