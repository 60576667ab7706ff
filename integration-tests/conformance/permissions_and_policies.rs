//! The effects on AMQP clients of permissions and policies that are set through the HTTP API.

use integration_tests::http::Http;
use integration_tests::request::{
    basic_get, exchange_declare, queue_bind, queue_declare, queue_delete,
};
use integration_tests::wire::Argument;
use integration_tests::{
    Channel, Close, ConsumerSpec, ExchangeSpec, Login, Method, Publication, QueueSpec, Table,
    TestContext, conformance, expect_soon,
};
use serde_json::{Value as Json, json};

/// Runs a test with a user who may configure, write and read just what these patterns match.
fn with_user(
    test: &str,
    rights: [&str; 3],
    body: impl Fn(&TestContext, &str, &dyn Fn() -> Channel),
) {
    conformance(|ctx| {
        let Some(http) = ctx.http(test) else {
            return;
        };
        let user = ctx.name("user");
        let [configure, write, read] = rights;
        http.add_user(&user, "secret", configure, write, read);
        let login = Login::of(&user, "secret");
        body(ctx, &user, &|| ctx.connect_as(&login).channel(1));
        http.remove_user(&user);
    });
}

fn refusal(permission: &str, of: &str, user: &str, method: &str) -> Close {
    let text = format!(
        "ACCESS_REFUSED - {permission} access to {of} in vhost '/' refused for user '{user}'"
    );
    Close::channel(403, text, method)
}

// rabbitmq: configure
#[test]
fn declaring_and_deleting_need_configure() {
    with_user(
        "declaring_and_deleting_need_configure",
        ["^mine", "", ""],
        |ctx, user, channel| {
            let name = ctx.queue("other");
            let of = format!("queue '{name}'");
            let close = channel().refused(&queue_declare(&QueueSpec::durable(&name)));
            assert_eq!(close, refusal("configure", &of, user, "queue.declare"));
            let close = channel().refused(&queue_delete(&name));
            assert_eq!(close, refusal("configure", &of, user, "queue.delete"));
            let exchange = ctx.exchange("other");
            let close = channel().refused(&exchange_declare(&ExchangeSpec::durable(
                &exchange, "fanout",
            )));
            let of = format!("exchange '{exchange}'");
            assert_eq!(close, refusal("configure", &of, user, "exchange.declare"));
            let mine = ctx.queue("mine");
            channel().declare(&QueueSpec::durable(&mine));
        },
    );
}

// rabbitmq: write
#[test]
fn publishing_needs_write() {
    with_user(
        "publishing_needs_write",
        ["", "^amq\\.fanout$", ""],
        |_, user, channel| {
            let refused = channel();
            refused.publish(&Publication::to_queue("any", "body"));
            let close = refused.expect_close();
            let wanted = refusal("write", "exchange 'amq.default'", user, "basic.publish");
            assert_eq!(close, wanted);
            assert!(channel().publish_confirmed(&Publication::new("amq.fanout", "", "body")));
        },
    );
}

// rabbitmq: read
#[test]
fn getting_needs_read() {
    with_user(
        "getting_needs_read",
        ["", "", "^mine"],
        |ctx, user, channel| {
            let name = ctx.queue("other");
            ctx.channel().declare(&QueueSpec::durable(&name));
            let close = channel().refused(&basic_get(&name, false));
            assert_eq!(
                close,
                refusal("read", &format!("queue '{name}'"), user, "basic.get")
            );
        },
    );
}

// rabbitmq: binding writes to the queue and reads from the exchange.
#[test]
fn binding_needs_write_on_the_queue_and_read_on_the_exchange() {
    let test = "binding_needs_write_on_the_queue_and_read_on_the_exchange";
    with_user(
        test,
        ["", "^mine", "^amq\\.topic$"],
        |ctx, user, channel| {
            let (mine, other) = (ctx.queue("mine"), ctx.queue("other"));
            for name in [&mine, &other] {
                ctx.channel().declare(&QueueSpec::durable(name));
            }
            let bind =
                |queue: &str, exchange: &str| queue_bind(queue, exchange, "k", &Table::default());
            let close = channel().refused(&bind(&other, "amq.topic"));
            assert_eq!(
                close,
                refusal("write", &format!("queue '{other}'"), user, "queue.bind")
            );
            let close = channel().refused(&bind(&mine, "amq.direct"));
            assert_eq!(
                close,
                refusal("read", "exchange 'amq.direct'", user, "queue.bind")
            );
            channel().bind(&mine, "amq.topic", "k");
        },
    );
}

// rabbitmq: permissions are checked before existence.
#[test]
fn a_missing_queue_without_permission_is_403_not_404() {
    let test = "a_missing_queue_without_permission_is_403_not_404";
    with_user(test, ["", "", "^mine"], |ctx, _, channel| {
        assert_eq!(
            channel()
                .refused(&basic_get(&ctx.name("missing"), false))
                .code,
            403
        );
    });
}

// rabbitmq: access to the dead-letter or alternate exchange is checked only on creation.
#[test]
fn redeclaring_needs_only_configure() {
    let test = "redeclaring_needs_only_configure";
    with_user(test, ["^mine", "", ""], |ctx, _, channel| {
        let queue =
            QueueSpec::durable(&ctx.queue("mine")).argument("x-dead-letter-exchange", "amq.fanout");
        let exchange = ExchangeSpec::durable(&ctx.exchange("mine"), "fanout")
            .argument("alternate-exchange", "amq.fanout");
        assert_eq!(channel().refused(&queue_declare(&queue)).code, 403);
        assert_eq!(channel().refused(&exchange_declare(&exchange)).code, 403);
        ctx.channel().declare(&queue);
        ctx.channel().declare_exchange(&exchange);
        channel().declare(&queue);
        channel().declare_exchange(&exchange);
    });
}

// rabbitmq: a policy limits an existing queue until the policy is deleted.
#[test]
fn a_policy_limits_a_queue_until_it_is_removed() {
    conformance(|ctx| {
        let Some(http) = ctx.http("a_policy_limits_a_queue_until_it_is_removed") else {
            return;
        };
        for kind in ["classic", "quorum"] {
            let channel = ctx.channel();
            let queue = ctx.queue(kind);
            channel.declare(&QueueSpec::durable(&queue).argument("x-queue-type", kind));
            channel.put_all(&queue, ["a", "b", "c"]);
            http.add_policy(&queue, &json!({"max-length": 1}));
            channel.expect_ready(&queue, 1);
            http.remove_policy(&queue);
            channel.put_all(&queue, ["d", "e"]);
            assert_eq!(channel.take_all(&queue), ["c", "d", "e"], "{kind}");
        }
    });
}

// rabbitmq: if a policy and an argument both set a limit, the smaller wins.
#[test]
fn the_smaller_of_policy_and_argument_wins() {
    conformance(|ctx| {
        let Some(http) = ctx.http("the_smaller_of_policy_and_argument_wins") else {
            return;
        };
        for (argument, policy) in [(1, 5), (5, 1)] {
            let channel = ctx.channel();
            let queue = ctx.queue("smaller");
            http.add_policy(&queue, &json!({"max-length": policy}));
            channel.declare(&QueueSpec::durable(&queue).argument("x-max-length", argument));
            channel.put_all(&queue, ["a", "b"]);
            assert_eq!(
                channel.take_all(&queue),
                ["b"],
                "argument {argument}, policy {policy}"
            );
            http.remove_policy(&queue);
        }
    });
}

fn update_secret() -> Method {
    let secret = Argument::LongString(b"secret".to_vec());
    Method::new("connection.update-secret", vec![secret, "renewed".into()])
}

// rabbitmq: a consumer outlasts update-secret, and since 4.4.2 ends with its permission.
#[test]
fn a_consumer_lasts_as_long_as_its_read_permission() {
    with_user(
        "a_consumer_lasts_as_long_as_its_read_permission",
        ["", "", ".*"],
        |ctx, user, channel| {
            let queue = ctx.queue("readable");
            ctx.channel().declare(&QueueSpec::durable(&queue));
            let channel = channel();
            channel.consume(&ConsumerSpec::of(&queue));
            channel.connection().send(0, &update_secret());
            channel
                .connection()
                .wait_for(0, &["connection.update-secret-ok"]);
            channel.expect_no_delivery();
            let Some(http) = ctx.http("the rights were set over HTTP before") else {
                return;
            };
            http.add_user(user, "secret", "", "", "^none$");
            assert_eq!(channel.connection().expect_close(0).code, 320);
        },
    );
}

/// Creates a policy in `/` that matches only this queue.
fn put_policy(http: Http, kind: &str, name: &str, queue: &str, priority: i32, definition: &Json) {
    let policy = json!({
        "pattern": format!("^{}$", queue.replace('.', "\\.")), "definition": definition,
        "priority": priority, "apply-to": "queues",
    });
    http.put(&format!("/api/{kind}/%2F/{name}"), &policy);
}

// rabbitmq: only the policy with the highest priority applies; policies are not merged.
#[test]
fn only_the_policy_with_the_highest_priority_applies() {
    conformance(|ctx| {
        let Some(http) = ctx.http("only_the_policy_with_the_highest_priority_applies") else {
            return;
        };
        let channel = ctx.channel();
        let queue = ctx.queue("chosen");
        let (low, high) = (ctx.name("low"), ctx.name("high"));
        let rejecting = json!({"max-length": 3, "overflow": "reject-publish"});
        put_policy(http, "policies", &low, &queue, 1, &rejecting);
        put_policy(
            http,
            "policies",
            &high,
            &queue,
            2,
            &json!({"max-length": 1}),
        );
        channel.declare(&QueueSpec::durable(&queue));
        for text in ["a", "b"] {
            // The other policy would have refused none of these, or both.
            assert!(channel.publish_confirmed(&Publication::to_queue(&queue, text)));
        }
        assert_eq!(channel.ready(&queue), 1);
        http.delete(&format!("/api/policies/%2F/{high}"));
        let more = Publication::to_queue(&queue, "more");
        expect_soon("accepted by the full queue", &false, || {
            channel.publish_confirmed(&more)
        });
        assert_eq!(channel.ready(&queue), 3);
        http.delete(&format!("/api/policies/%2F/{low}"));
    });
}

// rabbitmq: operator policies
#[test]
fn the_smaller_limit_of_policy_and_operator_policy_wins() {
    conformance(|ctx| {
        let Some(http) = ctx.http("the_smaller_limit_of_policy_and_operator_policy_wins") else {
            return;
        };
        for (policy, operators) in [(1, 5), (5, 1)] {
            let channel = ctx.channel();
            let queue = ctx.queue("operated");
            let name = ctx.name("limit");
            let limit = |limit: i32| json!({"max-length": limit});
            put_policy(http, "policies", &name, &queue, 0, &limit(policy));
            put_policy(
                http,
                "operator-policies",
                &name,
                &queue,
                0,
                &limit(operators),
            );
            channel.declare(&QueueSpec::durable(&queue));
            channel.put_all(&queue, ["a", "b"]);
            channel.sync();
            assert_eq!(channel.take_all(&queue), ["b"]);
            for kind in ["policies", "operator-policies"] {
                http.delete(&format!("/api/{kind}/%2F/{name}"));
            }
        }
    });
}

// rabbitmq: a passive declare needs any one of configure, write and read.
#[test]
fn a_passive_declare_needs_any_permission() {
    for rights in [
        ["", "", ""],
        ["seen", "", ""],
        ["", "seen", ""],
        ["", "", "seen"],
    ] {
        with_user(
            "a_passive_declare_needs_any_permission",
            rights,
            |ctx, _, channel| {
                let queue = ctx.queue("seen");
                ctx.channel().declare(&QueueSpec::durable(&queue));
                let method = queue_declare(&QueueSpec::passive(&queue));
                let permitted = rights.iter().any(|right| !right.is_empty());
                if permitted {
                    channel().call(&method);
                } else {
                    assert_eq!(channel().refused(&method).code, 403);
                }
            },
        );
    }
}
