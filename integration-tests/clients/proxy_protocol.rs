//! The PROXY protocol, with headers that the test writes itself.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use integration_tests::connection::{PROTOCOL_HEADER, TIMEOUT, open};
use integration_tests::{BrokerProcess, Connection, Login, expect_soon, own_broker};
use serde_json::json;

const TEXT_HEADER: &[u8] = b"PROXY TCP4 192.0.2.7 192.0.2.1 4000 5672\r\n";
/// The same addresses in version 2.
const BINARY_HEADER: &[u8] =
    b"\r\n\r\n\0\r\nQUIT\n\x21\x11\x00\x0c\xc0\x00\x02\x07\xc0\x00\x02\x01\x0f\xa0\x16\x28";

fn dial_with(address: SocketAddr, first: &[u8]) -> Connection {
    let connection = Connection::dial(address);
    connection.send_bytes(first);
    connection
}

/// Sends `header` and an HTTP request as guest, and returns the response.
fn get_as_guest(broker: &BrokerProcess, header: &[u8], path: &str) -> String {
    let address = broker.management().expect("The HTTP API is on.");
    let mut stream = TcpStream::connect(address).expect("The broker listens.");
    stream
        .set_read_timeout(Some(TIMEOUT))
        .expect("The timeout is valid.");
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\
         Authorization: Basic Z3Vlc3Q6Z3Vlc3Q=\r\n\r\n"
    );
    stream
        .write_all(&[header, request.as_bytes()].concat())
        .expect("The broker reads.");
    let mut response = String::new();
    stream
        .read_to_string(&mut response)
        .expect("The broker responds.");
    response
}

#[test]
fn the_address_from_a_trusted_proxy_decides_the_loopback_rule_and_is_listed() {
    own_broker(|| {
        let broker = BrokerProcess::start_with(&[
            "proxy_protocol.listeners=amqp,management",
            "proxy_protocol.trusted_sources=127.0.0.0/8",
        ]);
        dial_with(broker.address(), &PROTOCOL_HEADER).expect_gone();

        let remote = dial_with(broker.address(), BINARY_HEADER);
        remote.start();
        remote.send(0, &Login::default().start_ok());
        assert_eq!(remote.expect_close(0).code, 403);
        assert!(get_as_guest(&broker, TEXT_HEADER, "/api/whoami").starts_with("HTTP/1.1 401"));

        let local = dial_with(
            broker.address(),
            b"PROXY TCP4 127.0.0.9 192.0.2.1 4001 5672\r\n",
        );
        let tune = local.log_in(&Login::default());
        local.send(0, &tune.accept());
        local.send(0, &open("/"));
        local.wait_for(0, &["connection.open-ok"]);

        let get = |path: &str| get_as_guest(&broker, b"PROXY UNKNOWN\r\n", path);
        expect_soon("the connection is listed", &true, || {
            get("/api/connections").contains("127.0.0.9:4001 -> 192.0.2.1:5672")
        });
        let audit = get("/api/audit");
        assert_eq!(
            audit.matches(r#""address":"192.0.2.7:4000""#).count(),
            2,
            "{audit}"
        );
    });
}

#[test]
fn another_source_connects_directly_and_its_header_is_refused() {
    own_broker(|| {
        let broker = BrokerProcess::start_with(&[
            "proxy_protocol.listeners=amqp,management",
            "proxy_protocol.trusted_sources=192.0.2.1",
        ]);
        for header in [TEXT_HEADER, BINARY_HEADER] {
            dial_with(broker.address(), &[header, &PROTOCOL_HEADER[..]].concat()).expect_gone();
        }
        let _direct = broker.connect();
        let http = broker.http();
        expect_soon("the client's address", &json!("127.0.0.1"), || {
            http.get("/api/connections")[0]["peer_host"].clone()
        });
    });
}
