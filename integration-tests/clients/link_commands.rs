//! The commands of `sluicectl` for shovels and federation.

use std::process::{Command, Stdio};

use integration_tests::{BrokerProcess, expect_soon, own_broker, programs};

/// Runs `sluicectl` with words that are separated by single spaces, and returns its output.
#[track_caller]
fn run(broker: &BrokerProcess, code: i32, line: &str) -> String {
    let api = broker.management().expect("The HTTP API is on.");
    let output = Command::new(programs::built("sluicectl"))
        .env_clear()
        .env("SLUICECTL_URL", format!("http://{api}"))
        .args(line.split(' '))
        .stdin(Stdio::null())
        .output()
        .expect("sluicectl starts.");
    assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
    String::from_utf8(output.stdout).expect("Text.")
}

#[track_caller]
fn expect_output(broker: &BrokerProcess, line: &str, wanted: &str) {
    expect_soon(line, &wanted.to_owned(), || run(broker, 0, line));
}

#[test]
fn sluicectl_manages_shovels_and_federation() {
    own_broker(|| {
        let broker = BrokerProcess::start();
        let states = "shovel status -o csv --columns name,state,reason";
        run(&broker, 65, "declare shovel s --dest-queue out");
        run(
            &broker,
            0,
            "declare shovel s --src-queue in --dest-queue out",
        );
        expect_output(&broker, states, "name,state,reason\ns,running,\n");
        run(&broker, 0, "shovel pause s");
        expect_output(&broker, states, "name,state,reason\ns,terminated,paused\n");
        run(&broker, 0, "publish --key in one");
        run(&broker, 0, "shovel resume s");
        let channel = broker.channel();
        assert_eq!(channel.get_soon("out").text(), "one");
        run(&broker, 0, "restart_shovel s");
        assert!(run(&broker, 0, "shovel_status -s").starts_with("s\t/\tdynamic\t"));
        run(&broker, 0, "delete_shovel s");
        expect_output(&broker, "shovels list_all -o name", "");
        run(&broker, 65, "shovel restart s");

        let uri = format!("amqp://nobody:s3cret@{}", broker.address());
        run(
            &broker,
            0,
            &format!("declare federation-upstream up --uri {uri}"),
        );
        run(
            &broker,
            0,
            "declare policy p --pattern ^in$ --key federation-upstream=up",
        );
        let down = "federation status --only-down -o csv --columns queue,status";
        expect_output(&broker, down, "queue,status\nin,error\n");
        for line in [
            "list federation-upstreams",
            "show federation-upstream up",
            "federation_status",
        ] {
            let printed = run(&broker, 0, line);
            assert!(
                printed.contains("amqp://") && !printed.contains("s3cret"),
                "{printed}"
            );
        }
        let id = run(&broker, 0, "list federation-links -o name");
        run(
            &broker,
            0,
            &format!("restart_federation_link {}", id.trim()),
        );
        run(&broker, 0, "delete federation-upstream up");
        expect_output(&broker, "list federation-links -o name", "");
    });
}
