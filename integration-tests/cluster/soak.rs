//! Runs `sluicemq-perf soak` beside a scenario's own clients, as an independent check. It shares no
//! code with `invariants`, and its clients requeue messages and drop their connections. It must not
//! know which faults are injected.

use std::io::{self, BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::thread;

use integration_tests::programs;
use rustix::process::{Pid, Signal, kill_process};

/// A light load that outlasts any scenario. `--idle` is the time allowed for recovery.
const LOAD: &str = "soak --time 86400 --queues 2 --rate 50 --idle 60 --keep";

pub(crate) struct Soak(Child);

impl Soak {
    /// Returns once the tool has declared its queues and is publishing.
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

    /// Stops the tool and lets it drain its queues. Returns its report if it found a violation.
    pub(crate) fn finish(mut self) -> Option<String> {
        kill_process(Pid::from_child(&self.0), Signal::TERM).expect("SIGTERM can be sent.");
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
