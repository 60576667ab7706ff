//! `sluicemq-perf soak` beside a scenario's own clients: a second judge, with an oracle that shares nothing with
//! `invariants`, and with clients that return messages and drop their connections. Must not know what happens to the cluster.

use std::io::{self, BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::thread;

use integration_tests::programs;
use rustix::process::{Pid, Signal, kill_process};

/// Light, and longer than any scenario. `--idle` is the time that the cluster has to come right.
const LOAD: &str = "soak --time 86400 --queues 2 --rate 50 --idle 60 --keep";

pub(crate) struct Soak(Child);

impl Soak {
    /// Returns once it has its queues and is at work.
    pub(crate) fn start(nodes: impl Iterator<Item = SocketAddr>) -> Soak {
        let mut tool = Command::new(programs::built("sluicemq-perf"))
            .args(LOAD.split(' '))
            .args(nodes.map(|address| format!("--uri=amqp://{address}")))
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("The program was built.");
        let mut progress = BufReader::new(tool.stderr.take().expect("It is piped."));
        let (soak, mut first) = (Soak(tool), String::new());
        progress.read_line(&mut first).expect("It writes text.");
        assert!(first.contains("published"), "the soak says: {first}");
        thread::spawn(move || io::copy(&mut progress, &mut io::sink()));
        soak
    }

    /// Ends it and lets it drain. Answers its report if the oracle has found something.
    pub(crate) fn finish(mut self) -> Option<String> {
        kill_process(Pid::from_child(&self.0), Signal::TERM).expect("Our own child can be told.");
        let report = io::read_to_string(self.0.stdout.take().expect("It is piped."));
        let report = report.expect("It writes text.");
        let status = self.0.wait().expect("It is our child.");
        println!("{report}");
        (!status.success()).then(|| format!("the soak ends with {status}: {report}"))
    }
}

impl Drop for Soak {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
