//! An export of the definitions sets up the same broker.

use integration_tests::{BrokerProcess, QueueSpec, expect_soon, own_broker};
use serde_json::{Value, json};

const SHOVEL: &str = "/api/shovels/vhost/%2F/s";

/// Returns a broker that has imported the definitions over HTTP, and one that has at its start.
fn copies(definitions: &Value) -> [BrokerProcess; 2] {
    let over_http = BrokerProcess::start();
    over_http.http().post("/api/definitions", definitions);
    let dir = tempfile::tempdir().expect("A temporary directory.");
    let file = dir.path().join("definitions.json");
    std::fs::write(&file, definitions.to_string()).expect("A temporary file can be written.");
    let setting = format!("definitions.path={}", file.display());
    [over_http, BrokerProcess::start_with(&[setting.as_str()])]
}

#[test]
fn a_paused_shovel_takes_nothing_until_it_is_resumed() {
    own_broker(|| {
        let (source, original) = (BrokerProcess::start(), BrokerProcess::start());
        let channel = source.channel();
        channel.declare(&QueueSpec::durable("in"));
        let uri = format!("amqp://guest:guest@{}", source.address());
        let api = original.http();
        original.channel().declare(&QueueSpec::durable("out"));
        api.add_shovel("s", &json!({"src-uri": uri}));
        channel.expect_consumers("in", 1);
        api.ok("PUT", &format!("{SHOVEL}/pause"), None);
        channel.expect_consumers("in", 0);
        channel.put_all("in", ["a", "b", "c"]);
        channel.expect_ready("in", 3);

        let copies = copies(&api.get("/api/definitions"));
        for copy in &copies {
            expect_soon("the pause", &json!(true), || {
                copy.http().shovel_status()["paused"].clone()
            });
        }
        assert_eq!(channel.ready("in"), 3);
        copies[0]
            .http()
            .ok("PUT", &format!("{SHOVEL}/resume"), None);
        let moved = copies[0].channel().take_soon("out", 3);
        assert_eq!(moved, ["a", "b", "c"]);
    });
}

#[test]
fn queues_beyond_a_limit_are_imported_and_the_limit_still_holds() {
    own_broker(|| {
        let original = BrokerProcess::start();
        let declare_as_ann = |broker: &BrokerProcess, queue: &str| {
            let path = format!("/api/queues/%2F/{queue}");
            let request = broker.http().request("PUT", &path).as_user("ann", "ann");
            request.json(&json!({"durable": true})).send()
        };
        let api = original.http();
        api.add_user("ann", "ann", ".*", ".*", ".*");
        let policymaker = json!({"password": "ann", "tags": "policymaker"});
        api.put("/api/users/ann", &policymaker);
        for queue in ["a", "b", "c"] {
            declare_as_ann(&original, queue).expect_status(201);
        }
        api.put("/api/vhost-limits/%2F/max-queues", &json!({"value": 1}));
        api.put("/api/user-limits/ann/max-queues", &json!({"value": 2}));
        api.ok("PUT", "/api/queues/%2F/a/pause", None);
        let exported = api.get("/api/definitions");
        assert_eq!(exported["queues"][0]["sluicemq_paused"], true);

        for copy in copies(&exported) {
            let api = copy.http();
            let again = api.get("/api/definitions");
            for section in ["vhosts", "queues"] {
                assert_eq!(again[section], exported[section], "{section}");
            }
            api.delete("/api/queues/%2F/c");
            for path in ["/api/definitions", "/api/definitions/%2F"] {
                let request = api.request("POST", path).as_user("ann", "ann");
                request.json(&exported).send().expect_status(401);
            }
            let expect_refusal = || {
                let answer = declare_as_ann(&copy, "c");
                assert!(answer.text.contains("limit"), "{answer:?}");
                assert_eq!(api.status("/api/queues/%2F/c"), 404);
            };
            expect_refusal();
            // Her two remaining queues still count against her own limit.
            api.delete("/api/vhost-limits/%2F/max-queues");
            expect_refusal();
            api.post("/api/definitions", &exported);
            assert_eq!(api.status("/api/queues/%2F/c"), 200);
        }
    });
}
