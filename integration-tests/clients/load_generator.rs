//! Runs `sluicemq-perf` as a user would, and checks its counts, its verification and its cleanup.
//! The tool's own tests inject the faults that a real broker does not produce.

use std::process::{Command, Output};

use integration_tests::request::queue_declare;
use integration_tests::{QueueSpec, TestContext, print_note, programs};
use serde_json::Value as Json;

/// Runs the tool against the broker under test.
#[track_caller]
fn perf(ctx: &TestContext, words: &[&str]) -> Output {
    let uri = format!("amqp://{}", ctx.address());
    let (command, flags) = words.split_first().expect("A command comes first.");
    Command::new(programs::built("sluicemq-perf"))
        .args([command, "--uri", &uri])
        .args(flags)
        .output()
        .expect("The program was built.")
}

/// Runs a load with `--verify`, and returns the exit code and the report.
#[track_caller]
fn verified(ctx: &TestContext, queue: &str, flags: &str) -> (Option<i32>, Json) {
    let mut words = vec!["run", "--queue", queue, "--verify", "--json"];
    words.extend(flags.split_whitespace());
    let output = perf(ctx, &words);
    let report = serde_json::from_slice(&output.stdout);
    let report = report.unwrap_or_else(|error| {
        let stderr = String::from_utf8_lossy(&output.stderr);
        panic!("expected one JSON object; got {error}, and on standard error:\n{stderr}")
    });
    (output.status.code(), report)
}

/// Checks that every message arrives intact, and that the tool deletes its queue.
#[track_caller]
fn expect_all_delivered(flags: &str, messages: u64, copies: u64) -> Json {
    let ctx = TestContext::shared();
    let queue = ctx.name("load");
    let (code, report) = verified(&ctx, &queue, flags);
    assert_eq!(code, Some(0), "{flags}: {report}");
    assert_eq!(report["published"], messages, "{flags}");
    assert_eq!(report["consumed"], messages * copies, "{flags}");
    for finding in ["lost", "duplicated", "reordered", "corrupted", "astray"] {
        assert_eq!(report[finding], 0, "{flags}: {finding}");
    }
    assert_eq!(report["verified"], true, "{flags}");
    let gone = ctx
        .channel()
        .refused(&queue_declare(&QueueSpec::passive(&queue)));
    assert_eq!(gone.code, 404, "{flags}: the queue should be gone");
    report
}

#[test]
fn confirmed_loads_are_fully_delivered_on_both_queue_types() {
    for queue_type in ["classic", "quorum"] {
        let flags = format!(
            "--queue-type {queue_type} --persistent --messages 5000 --size 16..3000 \
             --confirm-window 100 --ack-every 10 --prefetch 100 --write-batch 8"
        );
        let report = expect_all_delivered(&flags, 5_000, 1);
        assert_eq!(report["confirmed"], 5_000);
        for name in ["publish_rate", "confirm_rate", "consume_rate"] {
            let rate = report[name].as_f64();
            assert!(rate.is_some_and(|rate| rate > 0.0), "{name}: {rate:?}");
        }
        for name in ["latency_us", "confirm_latency_us"] {
            for percentile in ["p50", "p90", "p99", "p999", "max"] {
                let figure = &report[name][percentile];
                assert!(figure.is_number(), "{name}.{percentile}: {figure}");
            }
        }
    }
}

#[test]
fn every_publish_and_consume_mode_delivers_all_messages() {
    for flags in [
        "--messages 3000 --ack-every 0 --write-batch 64 --size 16",
        "--messages 300 --confirm-per-publish --persistent",
        "--messages 1000 --tx 50 --persistent",
        "--messages 500 --poll --poll-pause 1",
        "--messages 2000 --confirm-window 50 --producers 3 --consumers 2 \
         --producers-per-connection 2 --consumers-per-connection 2",
        "--messages 2000 --confirm-window 50 --consume-after 2000 --headers {\"k\":1} \
         --property priority=3 --property expiration=600000",
        "--messages 40 --size 8,300000 --random-bytes --confirm-window 5",
    ] {
        let messages = flags.split_whitespace().nth(1);
        let messages = messages.and_then(|number| number.parse().ok());
        expect_all_delivered(flags, messages.expect("The number comes second."), 1);
    }
}

#[test]
fn a_fanout_delivers_all_messages_to_every_queue() {
    let ctx = TestContext::shared();
    let exchange = ctx.name("load-fan");
    let queue = format!("{}-%d", ctx.name("load-fan"));
    let flags = format!(
        "--exchange {exchange} --exchange-type fanout --queues 4 --consumers 4 --messages 500 \
         --confirm-window 50"
    );
    let (code, report) = verified(&ctx, &queue, &flags);
    assert_eq!(code, Some(0), "{report}");
    assert_eq!(
        (&report["published"], &report["consumed"]),
        (&500.into(), &2_000.into())
    );
}

#[test]
fn requeued_messages_are_redelivered_and_then_acked() {
    for queue_type in ["classic", "quorum"] {
        let flags = format!(
            "--queue-type {queue_type} --messages 1000 --confirm-window 50 --requeue-every 2"
        );
        let report = expect_all_delivered(&flags, 1_000, 1);
        assert_eq!(report["requeued"], 500, "{queue_type}");
        assert_eq!(report["redelivered"], 500, "{queue_type}");
    }
}

#[test]
fn messages_that_a_full_queue_drops_are_found_as_lost() {
    let ctx = TestContext::shared();
    let queue = ctx.name("load-full");
    let flags = "--queue-args {\"x-max-length\":10} --messages 100 --confirm-window 10 \
                 --consume-after 100 --idle 1";
    let (code, report) = verified(&ctx, &queue, flags);
    assert_eq!(code, Some(1), "{report}");
    assert_eq!(
        (&report["lost"], &report["consumed"]),
        (&90.into(), &10.into())
    );
    assert_eq!(report["lost_examples"][0], format!("{queue}/0/0"));
}

#[test]
fn messages_that_a_full_queue_refuses_do_not_count_as_lost() {
    let ctx = TestContext::shared();
    let queue = ctx.name("load-refusing");
    let flags = "--queue-args {\"x-max-length\":10,\"x-overflow\":\"reject-publish\"} \
                 --messages 100 --confirm-per-publish --consume-after 100";
    let (code, report) = verified(&ctx, &queue, flags);
    assert_eq!(code, Some(0), "{report}");
    assert_eq!(
        (&report["refused"], &report["consumed"]),
        (&90.into(), &10.into())
    );
}

#[test]
fn an_existing_queue_is_used_as_it_is_and_stays() {
    let ctx = TestContext::shared();
    let queue = ctx.queue("load-existing");
    let channel = ctx.channel();
    channel.declare(&QueueSpec::durable(&queue));
    channel.put(&queue, "a message that is not the tool's");
    let (code, report) = verified(&ctx, &queue, "--messages 100 --queue-type quorum");
    assert_eq!(code, Some(0), "{report}");
    assert_eq!(
        (&report["foreign"], &report["consumed"]),
        (&1.into(), &101.into())
    );
    assert_eq!(channel.ready(&queue), 0);
}

#[test]
fn a_broker_error_is_printed_and_fails_the_run() {
    let ctx = TestContext::shared();
    let queue = ctx.name("load-refused");
    let bad = "{\"x-max-length\":-1}";
    let output = perf(
        &ctx,
        &[
            "run",
            "--queue",
            &queue,
            "--queue-args",
            bad,
            "--messages",
            "1",
        ],
    );
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{stderr}");
    assert!(stderr.contains("406 PRECONDITION_FAILED"), "{stderr}");
}

#[test]
fn a_short_soak_passes_without_loss() {
    let ctx = TestContext::shared();
    for queue_type in ["classic", "quorum"] {
        let words = ["soak", "--time", "4", "--queue-type", queue_type, "--json"];
        let output = perf(&ctx, &words);
        let report: Json = serde_json::from_slice(&output.stdout)
            .unwrap_or_else(|error| panic!("expected one JSON object; got {error}"));
        print_note(&format!(
            "soak of a {queue_type} queue: seed {}",
            report["seed"]
        ));
        assert_eq!(output.status.code(), Some(0), "{report}");
        assert_eq!(report["lost"], 0);
        assert!(report["confirmed"].as_u64() > Some(0), "{report}");
    }
}
