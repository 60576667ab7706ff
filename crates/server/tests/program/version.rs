//! The version and the commit, wherever the program shows them.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use serde_json::Value;

use crate::support::{BrokerProcess, GUEST, command, http, temp_dir};

const VERSION: &str = env!("CARGO_PKG_VERSION");

fn commit() -> Option<&'static str> {
    Some(env!("BUILD_COMMIT")).filter(|commit| !commit.is_empty())
}

fn version_with_commit() -> String {
    management_api::text::version(VERSION, commit())
}

fn download_backup(address: SocketAddr) -> Vec<u8> {
    let mut stream = TcpStream::connect(address).expect("it listens");
    write!(
        stream,
        "POST /api/backup HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
         Authorization: Basic {GUEST}\r\nContent-Length: 0\r\n\r\n"
    )
    .expect("sent");
    let mut response = Vec::new();
    stream.read_to_end(&mut response).expect("received");
    let head = response.windows(4).position(|bytes| bytes == b"\r\n\r\n");
    response.split_off(head.expect("a response") + 4)
}

#[test]
fn the_version_is_printed_and_ends_with_zero() {
    let dir = temp_dir();
    let output = command(dir.path(), &["--version"]).output();
    let output = output.expect("it runs");
    assert_eq!(output.status.code(), Some(0));
    let expected = format!("sluicemq {}\n", version_with_commit());
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
}

#[test]
fn the_log_the_node_list_and_a_backup_name_the_version_even_as_rabbitmq() {
    let dir = temp_dir();
    let options = [
        "--set",
        "listeners.management=127.0.0.1:0",
        "--set",
        "node.product=RabbitMQ",
    ];
    let mut program = BrokerProcess::spawn(command(&dir.path().join("data"), &options));
    let line = program.line_with("starting");
    assert!(line.contains(VERSION), "{line}");
    assert!(
        commit().is_none_or(|commit| line.contains(commit)),
        "{line}"
    );

    let address = program.listens("management");
    let (_, nodes) = http(address, "GET", "/api/nodes", "");
    let nodes: Value = serde_json::from_str(&nodes).expect("the answer is JSON");
    assert_eq!(nodes[0]["sluicemq_version"], VERSION);
    assert_eq!(nodes[0]["sluicemq_commit"].as_str(), commit());

    let archive = dir.path().join("backup.tar");
    fs::write(&archive, download_backup(address)).expect("written");
    let mut restore = command(&dir.path().join("restored"), &["restore"]);
    let output = restore.arg(&archive).output().expect("it runs");
    let expected = format!("made by SluiceMQ {}\n", version_with_commit());
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.ends_with(&expected), "{output:?}");
}
