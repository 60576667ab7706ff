//! What a client may do and see from an address that the broker does not trust.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use integration_tests::connection::TIMEOUT;
use integration_tests::{BrokerProcess, Connection, Login, expect_soon, own_broker};
use serde_json::json;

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

#[test]
fn metrics_show_names_only_to_trusted_addresses_and_to_users() {
    const TENANT: &str = "tenant-name";
    let detailed = "/metrics/detailed?family=queue_coarse_metrics&family=vhost_status";
    let elsewhere = "management.metrics_trusted_networks=192.0.2.0/24";
    let login = "management.metrics_need_login=true";
    own_broker(|| {
        for (settings, has_names) in [
            (vec![], true),
            (vec![elsewhere], false),
            (vec![elsewhere, "management.metrics_per_object=true"], false),
            (vec![elsewhere, login], true),
        ] {
            let broker = BrokerProcess::start_with(&settings);
            let http = broker.http();
            for path in [
                format!("/api/vhosts/{TENANT}"),
                format!("/api/queues/%2F/{TENANT}"),
            ] {
                let body = json!({"durable": true});
                assert_eq!(http.send("PUT", &path, Some(&body)).status, 201, "{path}");
            }
            let metrics = broker.metrics().expect("The metrics listener is on.");
            let authorization = format!("Authorization: Basic {}\r\n", GUEST.2);
            let scrape = |path: &str| get(metrics, "", path, &authorization);
            for path in ["/metrics/per-object", detailed] {
                let text = scrape(path);
                assert!(text.contains("rabbitmq_identity_info"), "{text}");
                assert_eq!(text.contains(TENANT), has_names, "{settings:?} {path}");
            }
            assert!(scrape("/healthz/ready").starts_with("HTTP/1.1 200"));
            if has_names {
                continue;
            }
            let totals = scrape("/metrics");
            assert!(totals.contains("\nrabbitmq_queue_messages 0\n"), "{totals}");
            assert!(!totals.contains(TENANT) && !totals.contains("vhost="));
            let [right, wrong] = [TENANT, "other"].map(|guess| {
                let text = scrape(&format!("{detailed}&vhost={guess}&queue={guess}"));
                text.split_once("\r\n\r\n").expect("A body.").1.to_owned()
            });
            assert_eq!(right, wrong);
        }
    });
}
