//! What a client may do from a public address, which a PROXY header presents.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use integration_tests::connection::TIMEOUT;
use integration_tests::{BrokerProcess, Connection, Login, expect_soon, own_broker};

const PROXIED: [&str; 2] = [
    "proxy_protocol.listeners=amqp,management",
    "proxy_protocol.trusted_sources=127.0.0.0/8",
];
/// What the configuration file of the image sets.
const IMAGE: &str = "auth.guest_from_private_networks=true";

const LOCAL: [&str; 2] = ["127.0.0.9", "::ffff:127.0.0.9"];
const PRIVATE: [&str; 3] = ["172.17.0.1", "::ffff:10.0.0.1", "fd00::1"];
const PUBLIC: [&str; 3] = ["192.0.2.7", "::ffff:192.0.2.7", "2001:db8::7"];

/// A user, its password, and the two as basic authentication encodes them.
type Account = (&'static str, &'static str, &'static str);

const GUEST: Account = ("guest", "guest", "Z3Vlc3Q6Z3Vlc3Q=");
const RENAMED: Account = ("admin", "guest", "YWRtaW46Z3Vlc3Q=");
const OWN_PASSWORD: Account = ("guest", "pw", "Z3Vlc3Q6cHc=");

fn proxy_header(source: &str) -> String {
    if source.contains(':') {
        format!("PROXY TCP6 {source} 2001:db8::1 4000 5672\r\n")
    } else {
        format!("PROXY TCP4 {source} 192.0.2.1 4000 5672\r\n")
    }
}

/// Sends `first`, then a request with further header lines, and returns the whole response.
fn get(address: SocketAddr, first: &str, path: &str, headers: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("The broker listens.");
    stream
        .set_read_timeout(Some(TIMEOUT))
        .expect("The timeout is valid.");
    let request = format!(
        "{first}GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n{headers}\r\n"
    );
    stream
        .write_all(request.as_bytes())
        .expect("The broker reads.");
    let mut response = String::new();
    stream
        .read_to_string(&mut response)
        .expect("The broker responds.");
    response
}

fn start_with_account(account: Account, settings: &[&str]) -> BrokerProcess {
    let (user, password, _) = account;
    let settings = [&PROXIED[..], &["auth.failure_delay=1ms"], settings].concat();
    let mut environment = vec![("RABBITMQ_DEFAULT_USER", user)];
    if password != "guest" {
        environment.push(("RABBITMQ_DEFAULT_PASS", password));
    }
    BrokerProcess::start_with_env(&settings, &environment)
}

#[track_caller]
fn expect_login(broker: &BrokerProcess, account: Account, source: &str, is_accepted: bool) {
    let (user, password, encoded) = account;
    let header = proxy_header(source);
    let api = broker.management().expect("The HTTP API is on.");
    let authorization = format!("Authorization: Basic {encoded}\r\n");
    let response = get(api, &header, "/api/whoami", &authorization);
    let status = if is_accepted { 200 } else { 401 };
    assert!(
        response.starts_with(&format!("HTTP/1.1 {status}")),
        "{user}:{password} from {source}: {response}"
    );

    let connection = Connection::dial(broker.address());
    connection.send_bytes(header.as_bytes());
    let login = Login::of(user, password);
    if is_accepted {
        connection.log_in(&login);
    } else {
        connection.start();
        connection.send(0, &login.start_ok());
        assert_eq!(connection.expect_close(0).code, 403, "{source}");
    }
}

#[test]
fn the_password_and_the_listed_users_decide_where_an_account_logs_in() {
    let (nobody, guest) = ("auth.loopback_users=[]", "auth.loopback_users=guest");
    own_broker(|| {
        for (account, settings, from_private, from_public) in [
            (GUEST, vec![], false, false),
            (RENAMED, vec![], false, false),
            (OWN_PASSWORD, vec![], false, false),
            (RENAMED, vec![guest], false, false),
            (RENAMED, vec![nobody], true, true),
            (GUEST, vec![IMAGE], true, false),
            (RENAMED, vec![IMAGE], true, false),
            (OWN_PASSWORD, vec![IMAGE], true, true),
            (GUEST, vec![IMAGE, guest], false, false),
            (GUEST, vec![IMAGE, nobody], true, true),
        ] {
            let broker = start_with_account(account, &settings);
            for (sources, is_accepted) in [
                (&LOCAL[..], true),
                (&PRIVATE[..], from_private),
                (&PUBLIC[..], from_public),
            ] {
                for source in sources {
                    expect_login(&broker, account, source, is_accepted);
                }
            }
        }
    });
}

#[test]
fn a_refusal_of_the_default_password_is_logged_with_the_way_out() {
    own_broker(|| {
        let broker = start_with_account(RENAMED, &[IMAGE]);
        expect_login(&broker, RENAMED, PUBLIC[0], false);
        expect_soon("the way out is logged", &true, || {
            broker.stderr_tail().contains("sluicectl change_password")
        });
    });
}
