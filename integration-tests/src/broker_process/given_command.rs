//! A broker that a test starts with a command of its own and follows line by line, to examine its
//! options, its start and its exit.

use std::net::SocketAddr;
use std::process::{Command, ExitStatus};
use std::time::Instant;

use rustix::process::Signal;

use super::{BrokerProcess, LOG_POLL_INTERVAL, READY_TIMEOUT, Running, address_in, watchdog};

impl BrokerProcess {
    /// Starts a command as it is, and does not wait for the ready line. The test owns the data
    /// directory, and restarts the broker by spawning the command again.
    #[track_caller]
    pub fn spawn(mut command: Command) -> BrokerProcess {
        let mut broker = BrokerProcess::stopped();
        broker.has_given_command = true;
        let child = command.stderr(broker.stderr.writer()).spawn();
        let child = child.expect("The broker's binary must start.");
        broker.running = Some(Running {
            watchdog: watchdog(child.id(), broker.data_dir.path()),
            child,
            ready: None,
        });
        broker
    }

    /// Waits for the next line of the log that holds `what`, and returns it.
    #[track_caller]
    pub fn line_with(&mut self, what: &str) -> String {
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            // Check this before reading the log: a broker may print the line and then exit.
            let is_running = self.is_alive();
            let logged = self.stderr.since(0);
            let whole_lines = logged.rsplit_once('\n').map_or("", |(whole, _)| whole);
            let mut unread = whole_lines.lines().enumerate().skip(self.lines_read);
            if let Some((index, line)) = unread.find(|(_, line)| line.contains(what)) {
                self.lines_read = index + 1;
                return line.to_owned();
            }
            assert!(
                is_running && Instant::now() < deadline,
                "no line with {what:?} in:\n{logged}"
            );
            std::thread::sleep(LOG_POLL_INTERVAL);
        }
    }

    /// Returns the lines of the log before the one that [`Self::line_with`] has returned last.
    pub fn earlier_lines(&self) -> Vec<String> {
        let logged = self.stderr.since(0);
        let earlier = logged.lines().take(self.lines_read.saturating_sub(1));
        earlier.map(str::to_owned).collect()
    }

    /// Waits for the ready line, and returns where AMQP is served.
    #[track_caller]
    pub fn ready(&mut self) -> SocketAddr {
        self.listens("amqp")
    }

    /// Waits for the ready line, and returns the address of this listener.
    #[track_caller]
    pub fn listens(&mut self, listener: &str) -> SocketAddr {
        let line = self.line_with("ready amqp=");
        address_in(&line, listener).unwrap_or_else(|| panic!("{line}"))
    }

    /// Stops the broker, and returns all of its standard output, which the command must pipe.
    #[track_caller]
    pub fn standard_output(mut self) -> String {
        self.signal(Signal::TERM);
        let running = self.running.as_mut().expect("The broker runs.");
        let stdout = running.child.stdout.take().expect("It is piped.");
        std::io::read_to_string(stdout).expect("It is text.")
    }

    /// Waits for the exit. Returns its status, and the lines that [`Self::line_with`] has not searched.
    #[track_caller]
    pub fn end(mut self) -> (ExitStatus, String) {
        let status = self.wait_for_exit();
        let logged = self.stderr.since(0);
        let unread = Vec::from_iter(logged.lines().skip(self.lines_read));
        (status, unread.join("\n"))
    }
}
