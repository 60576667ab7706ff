//! The effects of a policy on existing queues and exchanges.

use integration_tests::{
    Channel, ExchangeSpec, Publication, QueueSpec, Vhost, conformance_in_vhost, expect_soon,
};
use serde_json::{Value as Json, json};

/// Makes a policy for the queue `q`, and waits until the queue has it.
fn set_policy(vhost: &Vhost<'_>, definition: &Json) {
    vhost.policy("p", "^q$", 0, definition);
    vhost.expect_fields("queues", "q", &json!({"policy": "p"}));
}

/// A queue `q` of this type.
fn queue(vhost: &Vhost<'_>, kind: &str) -> Channel {
    let channel = vhost.channel();
    channel.declare(&QueueSpec::durable("q").argument("x-queue-type", kind));
    channel
}

const BOTH: [&str; 2] = ["classic", "quorum"];

#[test]
fn a_dead_letter_exchange_applies_to_existing_messages() {
    for kind in BOTH {
        conformance_in_vhost(|vhost| {
            let channel = queue(vhost, kind);
            channel.put_all("q", ["early"]);
            channel.declare(&QueueSpec::durable("dead"));
            set_policy(
                vhost,
                &json!({"dead-letter-exchange": "", "dead-letter-routing-key": "dead"}),
            );
            let got = channel.get_soon("q");
            channel.discard(&got);
            let dead = channel.get_soon("dead");
            assert_eq!(
                (dead.text().as_str(), dead.routing_key.as_str()),
                ("early", "dead")
            );
        });
    }
}

#[test]
fn a_ttl_applies_to_new_messages() {
    for kind in BOTH {
        conformance_in_vhost(|vhost| {
            let channel = queue(vhost, kind);
            set_policy(vhost, &json!({"message-ttl": 200}));
            channel.put_all("q", ["short"]);
            channel.expect_ready("q", 0);
        });
    }
}

#[test]
fn an_idle_queue_expires() {
    for kind in BOTH {
        conformance_in_vhost(|vhost| {
            queue(vhost, kind);
            vhost.policy("p", "^q$", 0, &json!({"expires": 300}));
            expect_soon("status of the queue", &404, || {
                vhost.request("GET", "queues", "q").send().status
            });
        });
    }
}

#[test]
fn a_smaller_limit_drops_excess_messages_at_once() {
    for kind in BOTH {
        conformance_in_vhost(|vhost| {
            let channel = queue(vhost, kind);
            channel.put_all("q", ["a", "b", "c"]);
            vhost.policy("p", "^q$", 0, &json!({"max-length": 2}));
            channel.expect_ready("q", 2);
            assert_eq!(channel.take_all("q"), ["b", "c"]);
        });
    }
}

#[test]
fn an_overflow_argument_wins_over_a_policy() {
    conformance_in_vhost(|vhost| {
        let channel = vhost.channel();
        let spec = QueueSpec::durable("q")
            .argument("x-max-length", 1)
            .argument("x-overflow", "reject-publish");
        channel.declare(&spec);
        set_policy(vhost, &json!({"overflow": "drop-head"}));
        assert!(channel.publish_confirmed(&Publication::to_queue("q", "in")));
        assert!(!channel.publish_confirmed(&Publication::to_queue("q", "out")));
        assert_eq!(channel.take_all("q"), ["in"]);
    });
}

#[test]
fn a_delivery_limit_applies_to_an_existing_queue() {
    conformance_in_vhost(|vhost| {
        let channel = queue(vhost, "quorum");
        set_policy(vhost, &json!({"delivery-limit": 1}));
        channel.put_all("q", ["body"]);
        for _ in 0..2 {
            let got = channel.get_soon("q");
            channel.send(&integration_tests::request::basic_reject(got.tag, true));
        }
        channel.expect_ready("q", 0);
        assert_eq!(channel.get("q"), None);
    });
}

#[test]
fn an_alternate_exchange_applies_while_its_policy_exists() {
    conformance_in_vhost(|vhost| {
        let channel = queue(vhost, "classic");
        channel.declare_exchange(&ExchangeSpec::durable("e", "direct"));
        channel.bind("q", "amq.fanout", "");
        vhost.policy("p", "^e$", 0, &json!({"alternate-exchange": "amq.fanout"}));
        let is_taken = || {
            channel.purge("q");
            assert!(channel.publish_confirmed(&Publication::new("e", "none", "body")));
            channel.ready("q") == 1
        };
        expect_soon("taken by the alternate exchange", &true, is_taken);
        vhost.delete("policies", "p");
        expect_soon("taken by the alternate exchange", &false, is_taken);
    });
}

#[test]
fn a_changed_policy_is_reapplied() {
    conformance_in_vhost(|vhost| {
        let channel = queue(vhost, "classic");
        set_policy(vhost, &json!({"max-length": 1}));
        vhost.policy("p", "^q$", 0, &json!({"max-length": 3}));
        let body = Publication::to_queue("q", "body");
        expect_soon("messages in the queue", &3, || {
            assert!(channel.publish_confirmed(&body));
            channel.ready("q")
        });
    });
}
