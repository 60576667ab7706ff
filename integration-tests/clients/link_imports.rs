//! A shovel from a file waits for the import that creates its virtual host.

use integration_tests::{SettingsFile, expect_soon, own_broker};
use serde_json::{Value, json};

#[test]
fn a_shovel_from_a_file_declares_no_queue_before_the_import_does() {
    own_broker(|| {
        let settings = SettingsFile::new("log:\n  level: warn\n");
        let shovel = json!({
            "name": "s", "vhost": "shop", "src-uri": "amqp:///shop", "src-queue": "last",
            "dest-uri": "amqp:///shop", "dest-queue": "out",
        });
        settings.write_beside("shovels.yaml", &format!("shovels:\n  - {shovel}\n"));
        let broker = settings.start_broker(&[]);
        let mut queues: Vec<Value> = (0..500)
            .map(|number| json!({"vhost": "shop", "name": format!("a{number}"), "durable": true}))
            .collect();
        queues.push(json!({"vhost": "shop", "name": "last", "type": "quorum", "durable": true}));
        let definitions = json!({"vhosts": [{"name": "shop"}], "queues": queues});
        broker.http().post("/api/definitions", &definitions);
        expect_soon("the shovel's state", &json!("running"), || {
            broker.http().shovel_status()["state"].clone()
        });
        let last = broker.http().get("/api/queues/shop/last");
        assert_eq!(last["type"], "quorum");
    });
}
