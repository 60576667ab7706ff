//! Decides which queues get a shovel, and when the source is empty.
//!
//! The counts in RabbitMQ's HTTP API are seconds old, so a queue that looks empty may not be. Each
//! queue therefore gets at least one *pass*: a shovel that asks for the queue's length over AMQP,
//! moves so many messages, and is deleted once its counts have been read. Further passes follow
//! while the queue does not look empty. The source is empty once every queue has looked empty for
//! longer than a count can be old. Delayed messages do not count, because no shovel gets them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use management_api::{Remaining, SHOVEL_COMPONENT, Shovel, encoded};
use serde_json::{Value, json};

use crate::failure::Result;

use super::brokers::Brokers;
use super::names::{self, CONSUMER_TAG};
use super::queues::{self, QueueId, Queues};

/// The number of shovels that run at once.
const SHOVELS_MAX: usize = 100;
/// The time between two passes over one queue.
const PASS_INTERVAL: Duration = Duration::from_secs(1);
/// How long a shovel may wait for messages that the source no longer has, such as expired ones.
const IDLE_TIME_MIN: Duration = Duration::from_secs(5);

/// The migration's shovels, by virtual host and shovel name.
pub(super) type Shovels = BTreeMap<QueueId, Shovel>;

/// Returns the migration's shovels. One that has a parameter but no status yet has an empty state.
pub(super) fn shovels(brokers: &Brokers) -> Result<Shovels> {
    let parameters = brokers.own_parameters(SHOVEL_COMPONENT)?.into_iter();
    let mut shovels: Shovels = parameters
        .map(|parameter| ((parameter.vhost, parameter.name), Shovel::default()))
        .collect();
    let listed: Vec<Shovel> = brokers.target.get_as(&Shovel::list_path(None))?;
    for status in listed {
        if let Some(shovel) = shovels.get_mut(&(status.vhost.clone(), status.name.clone())) {
            *shovel = status;
        }
    }
    Ok(shovels)
}

/// Returns the parameter of the shovel for one pass. It declares nothing on either broker.
pub(super) fn pass(
    source_uri: &str,
    (vhost, queue): &QueueId,
    delivery_limit: Option<u64>,
) -> Value {
    let mut parameter = json!({"value": {
        "src-uri": source_uri,
        "src-queue": queue,
        "src-predeclared": true,
        "src-consumer-name": CONSUMER_TAG,
        "src-delete-after": "queue-length",
        "keep-when-finished": true,
        "dest-uri": format!("amqp:///{}", encoded(vhost)),
        "dest-queue": queue,
        "dest-predeclared": true,
        "dest-keep-route": true,
        "ack-mode": "on-confirm",
        "reconnect-delay": 1,
    }});
    if let Some(limit) = delivery_limit {
        parameter["value"]["src-delivery-limit"] = json!(limit);
    }
    parameter
}

/// The passes that one run of `finish` has seen.
pub(super) struct Drain {
    /// How old a count can be.
    statistics_age: Duration,
    /// The queues that have a shovel, each with the last time at which it had work to do.
    running: BTreeMap<QueueId, Instant>,
    /// When each queue's latest pass ended.
    passed: BTreeMap<QueueId, Instant>,
    empty_since: Option<Instant>,
}

/// What to do next.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Decision {
    /// The queues that get a shovel. Report each one to [`Drain::started`] once it exists.
    pub(super) start: Vec<QueueId>,
    /// The shovels to delete.
    pub(super) stop: Vec<QueueId>,
    pub(super) is_done: bool,
}

impl Drain {
    pub(super) fn new(statistics_age: Duration) -> Self {
        Self {
            statistics_age,
            running: BTreeMap::new(),
            passed: BTreeMap::new(),
            empty_since: None,
        }
    }

    /// Returns the number of queues that have had a pass.
    pub(super) fn passed(&self) -> usize {
        self.passed.len()
    }

    pub(super) fn started(&mut self, queue: QueueId, now: Instant) {
        self.running.insert(queue, now);
    }

    /// Decides from what the brokers report. A queue in `federated` waits until its link has returned
    /// the messages that it holds, so that they keep their order.
    pub(super) fn decide(
        &mut self,
        source: &Queues,
        shovels: &Shovels,
        federated: &BTreeSet<QueueId>,
        now: Instant,
    ) -> Decision {
        let idle_time = self.statistics_age.max(IDLE_TIME_MIN);
        let mut unneeded: BTreeSet<&QueueId> = shovels.keys().collect();
        let mut due = Vec::new();
        let mut is_empty = shovels.is_empty();
        for (id, queue) in queues::moved(source) {
            let shovel_id = (id.0.clone(), names::shovel(&id.1));
            if let Some(shovel) = shovels.get(&shovel_id) {
                let busy_at = self.running.entry(id.clone()).or_insert(now);
                if shovel.state != Shovel::RUNNING || !queue.is_drained() {
                    *busy_at = now;
                }
                let is_finished = shovel.remaining == Some(Remaining::Count(0));
                if !is_finished && now - *busy_at < idle_time {
                    unneeded.remove(&shovel_id);
                }
                continue;
            }
            if self.running.remove(id).is_some() {
                self.passed.insert(id.clone(), now);
            }
            let passed_at = self.passed.get(id).copied();
            if passed_at.is_some() && queue.is_drained() {
                continue;
            }
            is_empty = false;
            if passed_at.is_none_or(|at| now - at >= PASS_INTERVAL) && !federated.contains(id) {
                due.push((passed_at, queue.is_drained(), id));
            }
        }
        // First passes come first, and among them the queues that have messages.
        due.sort_unstable();
        due.truncate(SHOVELS_MAX.saturating_sub(shovels.len()));
        self.empty_since = is_empty.then_some(self.empty_since.unwrap_or(now));
        Decision {
            start: due.into_iter().map(|(_, _, id)| id.clone()).collect(),
            stop: unneeded.into_iter().cloned().collect(),
            is_done: self
                .empty_since
                .is_some_and(|since| now - since >= self.statistics_age),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::queues::Queue;
    use super::*;

    /// A drain of the queue `q`, whose counts can be 10 s old.
    struct Run {
        drain: Drain,
        began: Instant,
    }

    fn id(name: &str) -> QueueId {
        ("/".to_owned(), name.to_owned())
    }

    fn with_messages(messages: Option<u64>) -> Queue {
        Queue {
            messages,
            ..Queue::default()
        }
    }

    impl Run {
        fn new() -> Self {
            Self {
                drain: Drain::new(Duration::from_secs(10)),
                began: Instant::now(),
            }
        }

        fn at(&mut self, second: u64, messages: Option<u64>, shovel: Option<&str>) -> &'static str {
            let source = Queues::from([(id("q"), with_messages(messages))]);
            let shovel = shovel.map(|state| Shovel {
                state: state.to_owned(),
                ..Shovel::default()
            });
            let shovels: Shovels = shovel
                .into_iter()
                .map(|found| (id(&names::shovel("q")), found))
                .collect();
            let now = self.began + Duration::from_secs(second);
            let decision = self.drain.decide(&source, &shovels, &BTreeSet::new(), now);
            if decision.start == [id("q")] {
                self.drain.started(id("q"), now);
                return "start";
            }
            match (decision.stop.is_empty(), decision.is_done) {
                (false, _) => "stop",
                (true, true) => "done",
                (true, false) => "wait",
            }
        }
    }

    #[test]
    fn zero_count_is_final_only_after_a_pass_and_the_statistics_age() {
        let mut run = Run::new();
        assert_eq!(run.at(0, Some(0), None), "start");
        assert_eq!(run.at(1, Some(0), Some("running")), "wait");
        assert_eq!(run.at(2, Some(0), None), "wait");
        assert_eq!(run.at(7, Some(3), None), "start");
        assert_eq!(run.at(8, Some(0), None), "wait");
        assert_eq!(run.at(17, Some(0), None), "wait");
        assert_eq!(run.at(18, Some(0), None), "done");
    }

    #[test]
    fn a_queue_without_a_count_or_with_a_failed_shovel_is_never_done() {
        let mut run = Run::new();
        assert_eq!(run.at(0, None, None), "start");
        assert_eq!(run.at(1, None, None), "wait");
        assert_eq!(run.at(100, None, None), "start");
        assert_eq!(run.at(200, Some(0), Some("terminated")), "wait");
        assert_eq!(run.at(300, Some(0), Some("terminated")), "wait");
    }

    #[test]
    fn a_shovel_that_waits_for_expired_messages_is_stopped() {
        let mut run = Run::new();
        assert_eq!(run.at(0, Some(5), Some("running")), "wait");
        assert_eq!(run.at(9, Some(0), Some("running")), "wait");
        assert_eq!(run.at(10, Some(0), Some("running")), "stop");
    }

    #[test]
    fn delayed_messages_do_not_keep_the_drain_from_ending() {
        for (ready, is_done) in [(1, false), (0, true)] {
            let counts =
                json!({"messages": 10, "messages_ready": ready, "messages_unacknowledged": 0});
            let source = Queues::from([(id("q"), Queue::from_json(&counts))]);
            let (mut drain, now) = (Drain::new(Duration::ZERO), Instant::now());
            drain.started(id("q"), now);
            let decision = drain.decide(&source, &Shovels::new(), &BTreeSet::new(), now);
            assert_eq!(decision.is_done, is_done);
        }
    }

    #[test]
    fn a_finished_shovel_is_stopped_at_once() {
        let source = Queues::from([(id("q"), with_messages(Some(5)))]);
        let finished = Shovel {
            remaining: Some(Remaining::Count(0)),
            ..Shovel::default()
        };
        let shovels = Shovels::from([(id(&names::shovel("q")), finished)]);
        let mut drain = Drain::new(Duration::ZERO);
        let decision = drain.decide(&source, &shovels, &BTreeSet::new(), Instant::now());
        assert_eq!(decision.stop, [id(&names::shovel("q"))]);
    }

    #[test]
    fn shovels_are_limited_and_queues_with_messages_come_first() {
        let mut source: Queues = (0..1_000)
            .map(|n| (id(&n.to_string()), with_messages(Some(0))))
            .collect();
        source.extend(["federated", "full"].map(|name| (id(name), with_messages(Some(1)))));
        let federated = BTreeSet::from([id("federated")]);
        let mut drain = Drain::new(Duration::ZERO);
        let decision = drain.decide(&source, &Shovels::new(), &federated, Instant::now());
        assert_eq!(decision.start.len(), SHOVELS_MAX);
        assert_eq!(decision.start[0], id("full"));
    }
}
