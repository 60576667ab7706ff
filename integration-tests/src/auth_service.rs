//! A web service on loopback for the broker's HTTP authentication back end.
//!
//! Its users have the password `p&ss word`. `ann` has the tag `management`, may use the vhost `/`,
//! queues whose names start with `ann.`, the exchanges `amq.default` and `amq.topic`, and topic keys that
//! start with `ann.`. `tenant` may do everything, and `clerk` everything but use the queue `payments`. Every
//! other user is refused.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

/// The password of the service's user.
pub const PASSWORD: &str = "p&ss word";

/// How the service treats requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ServiceMode {
    /// It answers them.
    #[default]
    Up,
    /// It holds them until the mode changes.
    Hanging,
    /// It closes their connections.
    Down,
}

#[derive(Default)]
struct State {
    mode: ServiceMode,
    /// The path of each request so far.
    paths: Vec<String>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The running service. It keeps its port until the test program ends.
pub struct AuthService {
    address: SocketAddr,
    shared: Arc<Shared>,
}

impl AuthService {
    /// Starts the service.
    pub fn start() -> AuthService {
        let listener = TcpListener::bind("127.0.0.1:0").expect("Loopback has a free port.");
        let address = listener.local_addr().expect("A listener has an address.");
        let shared = Arc::new(Shared::default());
        let served = shared.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let shared = served.clone();
                std::thread::spawn(move || serve(stream, &shared));
            }
        });
        AuthService { address, shared }
    }

    /// Returns the `KEY=VALUE` settings that point a broker at the service.
    pub fn settings(&self) -> Vec<String> {
        let url = |path: &str| format!("auth_http.{path}_url=http://{}/{path}", self.address);
        ["user", "vhost", "resource", "topic"].map(url).into()
    }

    /// Changes how requests are treated, including those that are being held.
    pub fn set_mode(&self, mode: ServiceMode) {
        self.shared.state().mode = mode;
        self.shared.changed.notify_all();
    }

    /// Returns how many requests for this path have arrived.
    pub fn requests(&self, path: &str) -> usize {
        let state = self.shared.state();
        state.paths.iter().filter(|seen| *seen == path).count()
    }
}

fn serve(stream: TcpStream, shared: &Shared) -> Option<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let (path, parameters) = read_request(&mut reader)?;
        let mut state = shared.state();
        state.paths.push(path.clone());
        let is_held = |state: &mut State| state.mode == ServiceMode::Hanging;
        let mode = shared.changed.wait_while(state, is_held).ok()?.mode;
        if mode == ServiceMode::Down {
            return None;
        }
        let body = answer(&path, &parameters);
        let length = body.len();
        let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n{body}");
        reader.get_mut().write_all(response.as_bytes()).ok()?;
    }
}

type Parameters = HashMap<String, String>;

/// Returns the path of a request, and the parameters of its query or its form.
fn read_request(reader: &mut BufReader<TcpStream>) -> Option<(String, Parameters)> {
    let mut lines = reader.by_ref().lines().map_while(Result::ok);
    let target = lines.next()?.split(' ').nth(1)?.to_owned();
    let mut length = 0;
    for header in lines.take_while(|line| !line.is_empty()) {
        if let Some(value) = header.to_ascii_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().ok()?;
        }
    }
    let mut form = vec![0; length];
    reader.read_exact(&mut form).ok()?;
    let form = String::from_utf8(form).ok()?;
    let (path, encoded) = target
        .split_once('?')
        .unwrap_or((target.as_str(), form.as_str()));
    let pairs = encoded.split('&').filter_map(|pair| pair.split_once('='));
    let parameters = pairs.map(|(name, value)| (decoded(name), decoded(value)));
    Some((path.to_owned(), parameters.collect()))
}

/// Decodes a form's name or value, which must stand for ASCII.
fn decoded(encoded: &str) -> String {
    let spaced = encoded.replace('+', " ");
    let mut parts = spaced.split('%');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (digits, rest) = part.split_at(2);
        let byte = u8::from_str_radix(digits, 16).expect("Two hex digits follow a percent sign.");
        text.push(char::from(byte));
        text.push_str(rest);
    }
    text
}

fn answer(path: &str, parameters: &Parameters) -> &'static str {
    let get = |name: &str| parameters.get(name).map_or("", String::as_str);
    let is_allowed = match path {
        "/user" => get("password") == PASSWORD,
        "/vhost" => get("vhost") == "/" && get("ip") == "127.0.0.1" && get("tags") == "management",
        "/resource" => match get("resource") {
            "exchange" => ["amq.default", "amq.topic"].contains(&get("name")),
            _ => get("name").starts_with("ann."),
        },
        _ => get("resource") == "topic" && get("routing_key").starts_with("ann."),
    };
    let is_allowed = match get("username") {
        "ann" => is_allowed,
        "tenant" | "clerk" if path == "/user" => is_allowed,
        "tenant" => true,
        "clerk" => get("name") != "payments",
        _ => false,
    };
    match is_allowed {
        true if path == "/user" => "allow management",
        true => "allow",
        false => "deny",
    }
}
