//! `sluicectl dev cluster`, and what it leaves behind when it is killed.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};

use integration_tests::{Connection, QueueSpec, expect_soon, programs};

fn count_entries(within: &Path) -> usize {
    fs::read_dir(within).expect("The directory exists.").count()
}

#[test]
fn killing_a_dev_cluster_stops_its_nodes_and_removes_their_directory() {
    let temporary = tempfile::tempdir().unwrap();
    let mut command = Command::new(programs::built("sluicectl"));
    command.args(["dev", "cluster", "3"]);
    command.env("TMPDIR", temporary.path());
    let mut cluster = command.stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(cluster.stdout.take().unwrap()).lines();
    let nodes: Vec<SocketAddr> = (lines.map_while(Result::ok).take(3))
        .filter_map(|line| line.split(['@', ' ']).nth(1)?.parse().ok())
        .collect();
    let channel = Connection::open(nodes[2]).channel(1);
    channel.declare(&QueueSpec::quorum("q"));
    assert_eq!(count_entries(temporary.path()), 1);
    cluster.kill().unwrap();
    cluster.wait().unwrap();
    for node in nodes {
        expect_soon("the node ends", &true, || TcpStream::connect(node).is_err());
    }
    expect_soon("directories", &0, || count_entries(temporary.path()));
}
