//! A broker that is short of file descriptors keeps running and loses nothing.

use std::io::Read;
use std::net::TcpStream;

use integration_tests::broker_process::is_clean_exit;
use integration_tests::connection::TIMEOUT;
use integration_tests::{BrokerProcess, Channel, Publication, QueueSpec, expect_soon};
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

/// Small journal files, so that the storage keeps opening new ones.
const SETTINGS: [&str; 3] = [
    "storage.journal_file_size=1MiB",
    "storage.journal_cap=4MiB",
    "limits.handshake_timeout=5m",
];
const MESSAGES: u64 = 100;

fn publisher(broker: &BrokerProcess) -> Channel {
    let channel = broker.channel();
    channel.declare(&QueueSpec::quorum("q"));
    channel.confirm_select();
    channel
}

/// Publishes more than the journal holds.
fn publish_confirmed(channel: &Channel) {
    let publication = Publication::to_queue("q", vec![7; 100_000]);
    for _ in 0..MESSAGES {
        assert!(channel.publish_confirmed(&publication));
    }
}

fn expect_all_after_restart(mut broker: BrokerProcess) {
    assert!(is_clean_exit(broker.terminate()));
    broker.restart();
    publisher(&broker).expect_ready("q", MESSAGES);
}

#[test]
fn connections_cannot_take_the_descriptors_that_the_storage_needs() {
    let launcher = ["sh", "-c", "ulimit -n 256 && exec \"$@\"", "sh"];
    let broker = BrokerProcess::start_with_launcher(&launcher, &SETTINGS, &[]);
    assert!(broker.stderr_tail().contains("open_files_limit=256"));
    let channel = publisher(&broker);
    let connect = |address| TcpStream::connect(address).unwrap();
    let http = [broker.management().unwrap(), broker.metrics().unwrap()];
    let idle_http: Vec<_> = http.repeat(60).into_iter().map(connect).collect();
    let mut idle: Vec<_> = (0..300).map(|_| connect(broker.address())).collect();
    let last = idle.last_mut().unwrap();
    last.set_read_timeout(Some(TIMEOUT)).unwrap();
    assert_eq!(last.read(&mut [0]).unwrap(), 0, "closed by the broker");
    publish_confirmed(&channel);
    drop((idle, idle_http, channel));
    expect_all_after_restart(broker);
}

#[test]
fn the_storage_waits_for_a_descriptor_instead_of_failing() {
    let broker = BrokerProcess::start_with(&SETTINGS);
    let channel = publisher(&broker);
    let pid = Pid::from_raw(broker.pid().try_into().unwrap());
    let none_left = Rlimit {
        current: Some(3),
        ..getrlimit(Resource::Nofile)
    };
    let before = prlimit(pid, Resource::Nofile, none_left).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            expect_soon("whether the shortage is logged", &true, || {
                broker.stderr_tail().contains("out of file descriptors")
            });
            prlimit(pid, Resource::Nofile, before).unwrap();
        });
        publish_confirmed(&channel);
    });
    drop(channel);
    expect_all_after_restart(broker);
}
