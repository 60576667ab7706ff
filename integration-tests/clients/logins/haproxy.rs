//! The PROXY protocol as HAProxy sends it: both versions, before TLS, and for HTTP.

use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::{Child, Command};

use integration_tests::http::Http;
use integration_tests::{BrokerProcess, Connection, expect_soon, print_note};
use serde_json::{Value, json};

const HAPROXY: &str = "/usr/sbin/haproxy";
/// The address that HAProxy connects from. The test's own clients use 127.0.0.1.
const PROXY_SOURCE: &str = "127.0.0.2";

/// One HAProxy in front of one listener. Dropping it kills the process.
struct Proxy {
    child: Child,
    address: SocketAddr,
}

impl Proxy {
    /// The test binds the socket and passes it on as standard input. It therefore needs no free
    /// port, and clients can connect before HAProxy is ready.
    fn start(directory: &Path, broker: SocketAddr, options: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("A port is free.");
        let address = listener.local_addr().expect("It is bound.");
        let file = directory.join(format!("{}.cfg", address.port()));
        let config = format!(
            "global\n  maxconn 16\n  nbthread 1\n\
             listen broker\n  mode tcp\n  bind fd@0\n  timeout connect 20s\n  timeout client 60s\n  \
             timeout server 60s\n  server node {broker} source {PROXY_SOURCE} {options}\n"
        );
        std::fs::write(&file, config).expect("The directory takes files.");
        let child = Command::new(HAPROXY)
            .args(["-db", "-f"])
            .arg(file)
            .stdin(OwnedFd::from(listener))
            .spawn()
            .expect("HAProxy starts.");
        Self { child, address }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // Both fail only if the process has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn start_broker(directory: &Path) -> BrokerProcess {
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]);
    let made = made.expect("A certificate can be made.");
    let write = |key: &str, pem: String| {
        let path = directory.join(key);
        std::fs::write(&path, pem).expect("The directory takes files.");
        format!("{key}={}", path.display())
    };
    BrokerProcess::start_with(&[
        "listeners.amqps=127.0.0.1:0",
        &write("tls.certificate", made.cert.pem()),
        &write("tls.private_key", made.signing_key.serialize_pem()),
        "proxy_protocol.listeners=amqp,amqps,management",
        &format!("proxy_protocol.trusted_sources={PROXY_SOURCE}"),
    ])
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[test]
#[ignore = "needs haproxy; run by the step logins"]
fn clients_behind_haproxy_have_their_own_addresses() {
    if !Path::new(HAPROXY).exists() {
        return print_note("SKIPPED: the PROXY protocol with HAProxy: haproxy is not installed");
    }
    let temporary = tempfile::tempdir().expect("A directory can be made.");
    let directory = temporary.path();
    let broker = start_broker(directory);
    let management = broker.management().expect("The HTTP API is on.");
    let direct = Http::new(management);
    let overview = direct.get("/api/overview");
    let amqps = items(&overview["listeners"]).find(|listener| listener["protocol"] == "amqp/ssl");
    let amqps = format!("127.0.0.1:{}", amqps.expect("AMQPS is on.")["port"]);
    let amqps = amqps.parse().expect("It is an address.");

    for (listener, options, is_encrypted) in [
        (broker.address(), "send-proxy", false),
        (broker.address(), "send-proxy-v2", false),
        (amqps, "send-proxy-v2 ssl verify none", true),
    ] {
        let proxy = Proxy::start(directory, listener, options);
        let client = Connection::open(proxy.address).into_stream();
        let own = client.local_addr().expect("It is connected.");
        let name = format!("{own} -> {}", proxy.address);
        expect_soon(&format!("{options}: {name}"), &Some(is_encrypted), || {
            let listed = direct.get("/api/connections");
            let found = items(&listed).find(|connection| connection["name"] == name);
            found.and_then(|connection| connection["ssl"].as_bool())
        });
    }

    let proxy = Proxy::start(directory, management, "send-proxy-v2");
    Http::new(proxy.address).put("/api/queues/%2F/q", &json!({"durable": true}));
    let newest = &direct.get("/api/audit")[0];
    assert_eq!(newest["event"], "queue.created");
    let address = newest["address"].as_str().unwrap_or_default();
    assert!(address.starts_with("127.0.0.1:"), "{newest}");
}
