//! A queue stays paused, or resumed, when the broker restarts.

use integration_tests::{BrokerProcess, QueueSpec};

const QUEUES: [&str; 2] = ["classic", "quorum"];

fn put_all(broker: &BrokerProcess, verb: &str) {
    let http = broker.http();
    for queue in QUEUES {
        http.ok("PUT", &format!("/api/queues/%2F/{queue}/{verb}"), None);
    }
}

#[track_caller]
fn expect_paused(broker: &BrokerProcess) {
    let channel = broker.channel();
    for queue in QUEUES {
        channel.expect_ready(queue, 1);
        assert!(channel.get(queue).is_none(), "{queue}");
    }
}

#[test]
fn a_pause_and_a_resume_survive_a_kill() {
    let mut broker = BrokerProcess::start();
    let channel = broker.channel();
    for queue in QUEUES {
        channel.declare(&QueueSpec::durable(queue).argument("x-queue-type", queue));
        channel.put_all(queue, ["m"]);
        channel.expect_ready(queue, 1);
    }
    put_all(&broker, "pause");
    broker.kill9();
    broker.restart();
    expect_paused(&broker);

    // A clean stop writes a checkpoint, so the next start does not depend on the log.
    broker.terminate();
    broker.restart();
    expect_paused(&broker);

    put_all(&broker, "resume");
    broker.kill9();
    broker.restart();
    let channel = broker.channel();
    for queue in QUEUES {
        assert_eq!(channel.get_soon(queue).text(), "m", "{queue}");
    }
}
