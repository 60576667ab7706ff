//! A broker that cycles through a memory alarm, a disk alarm and an exhausted vhost memory limit
//! while clients work.

use std::cell::Cell;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use integration_tests::http::Http;
use integration_tests::{BrokerProcess, SettingsFile, own_broker};
use serde_json::{Value, json};

/// How long each phase lasts.
const PHASE_DURATION: Duration = Duration::from_millis(700);

/// The most rounds of scenarios that may be needed to see every alarm.
const ROUNDS_MAX: usize = 200;

/// Repeats a client's scenarios, each time with new queue names, until every alarm has occurred.
#[track_caller]
pub(crate) fn repeat_scenarios(prefix: &str, scenarios: impl Fn(SocketAddr, &dyn Fn() -> String)) {
    let named = Cell::new(0);
    repeat_until_all_seen(|address| {
        scenarios(address, &|| {
            named.set(named.get() + 1);
            format!("{prefix}.{}", named.get())
        });
    });
}

/// Repeats `work` against such a broker until every alarm has occurred.
#[track_caller]
pub(crate) fn repeat_until_all_seen(mut work: impl FnMut(SocketAddr)) {
    own_broker(|| {
        let alarms = Alarms::start();
        for _ in 0..ROUNDS_MAX {
            if alarms.all_seen() {
                break;
            }
            work(alarms.address());
        }
        alarms.end();
    });
}

/// One step of the cycle.
#[derive(Clone, Copy)]
enum Phase {
    /// Replaces the settings file with this text.
    Settings(&'static str),
    /// Sets the vhost's `max-memory` limit in bytes; -1 is no limit.
    Memory(i64),
}

const PHASES: [Phase; 6] = [
    Phase::Settings("memory: {high_watermark: 0}"),
    Phase::Settings("{}"),
    Phase::Settings("disk: {free_limit: 1000TiB}"),
    Phase::Settings("{}"),
    Phase::Memory(1),
    Phase::Memory(-1),
];

/// The broker, and the thread that raises and clears its alarms.
struct Alarms {
    broker: BrokerProcess,
    end: Sender<()>,
    all_seen: Arc<AtomicBool>,
    /// Returns whether a channel was blocked by the memory limit.
    cycle_thread: JoinHandle<bool>,
}

/// Whether any channel is blocked by the memory limit.
fn is_held_for_memory(http: Http) -> bool {
    let channels = http.get("/api/channels");
    let channels = channels.as_array().into_iter().flatten();
    let causes = channels.filter_map(|channel| channel.pointer("/hold/held_by/0/cause"));
    causes
        .filter_map(Value::as_str)
        .any(|cause| cause.ends_with(", memory"))
}

impl Alarms {
    #[track_caller]
    fn start() -> Alarms {
        let settings = SettingsFile::new("");
        let broker = settings.start_broker(&["log.level=warn"]);
        let management = broker.management().expect("The HTTP API is served.");
        let http = Http::new(management);
        let (end, ended) = mpsc::channel();
        let all_seen = Arc::new(AtomicBool::new(false));
        let shared_all_seen = all_seen.clone();
        let cycle_thread = std::thread::spawn(move || {
            let mut held_for_memory = false;
            for (number, phase) in (1..).zip(PHASES.into_iter().cycle()) {
                match phase {
                    Phase::Settings(text) => settings.write(text),
                    Phase::Memory(bytes) => {
                        let limit = json!({"value": bytes});
                        http.put("/api/vhost-limits/%2F/max-memory", &limit);
                    }
                }
                // A test that failed has dropped the sender.
                if ended.recv_timeout(PHASE_DURATION) != Err(RecvTimeoutError::Timeout) {
                    return held_for_memory;
                }
                held_for_memory |= is_held_for_memory(http);
                shared_all_seen.store(number >= PHASES.len() && held_for_memory, Ordering::Release);
            }
            held_for_memory
        });
        Alarms {
            broker,
            end,
            all_seen,
            cycle_thread,
        }
    }

    fn address(&self) -> SocketAddr {
        self.broker.address()
    }

    /// Whether every alarm has occurred.
    fn all_seen(&self) -> bool {
        self.all_seen.load(Ordering::Acquire)
    }

    /// Stops the cycle and asserts that every alarm has occurred.
    #[track_caller]
    fn end(self) {
        self.end.send(()).expect("The cycle is still running.");
        let held_for_memory = self.cycle_thread.join().expect("Settings can be written.");
        let log = self.broker.stderr_tail();
        for alarm in ["memory alarm", "disk alarm"] {
            assert!(log.contains(alarm), "there was no {alarm}:\n{log}");
        }
        assert!(held_for_memory, "no channel was held for memory");
    }
}
