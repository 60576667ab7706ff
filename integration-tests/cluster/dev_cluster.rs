//! `sluicectl dev cluster`, and what it leaves behind when it is killed.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};

use integration_tests::{Connection, QueueSpec, expect_soon, programs};

fn folders(within: &Path) -> usize {
    fs::read_dir(within).expect("The folder is there.").count()
}

#[test]
fn its_nodes_end_with_it_and_their_temporary_directory_goes() {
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
    assert_eq!(folders(temporary.path()), 1);
    cluster.kill().unwrap();
    cluster.wait().unwrap();
    for node in nodes {
        expect_soon("the node ends", &true, || TcpStream::connect(node).is_err());
    }
    expect_soon("folders", &0, || folders(temporary.path()));
}
