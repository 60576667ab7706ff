//! Limits of virtual hosts and users: their HTTP API, and their effect on AMQP clients.

use integration_tests::request::{channel_open, queue_declare};
use integration_tests::{Connection, Login, QueueSpec, TestContext, Vhost, conformance_in_vhost};
use serde_json::json;

use super::{expect_bad, expect_missing};

fn limit(vhost: &Vhost<'_>, name: &str, value: i32) {
    let answer = vhost.put("vhost-limits", name, &json!({"value": value}));
    assert_eq!(answer.status, 204, "{answer:?}");
}

fn limit_user(vhost: &Vhost<'_>, user: &str, name: &str, value: i32) {
    let path = format!("/api/user-limits/{user}/{name}");
    vhost.http.put(&path, &json!({"value": value}));
}

/// Opens a connection that must be refused. Returns the reply code and text.
fn refused_open(ctx: &TestContext, login: &Login) -> (u16, String) {
    let connection = Connection::dial(ctx.address());
    let tune = connection.log_in(login);
    connection.send(0, &tune.accept());
    connection.send(0, &integration_tests::connection::open(&login.vhost));
    let close = connection.expect_close(0);
    (close.code, close.text)
}

#[test]
fn a_connection_above_the_vhost_limit_is_refused() {
    conformance_in_vhost(|vhost| {
        limit(vhost, "max-connections", 1);
        let first = vhost.connect();
        let detail = format!("access to vhost '{}' refused for user 'guest'", vhost.name);
        let text = format!("NOT_ALLOWED - {detail}: connection limit (1) is reached");
        assert_eq!(refused_open(vhost.ctx, &vhost.login()), (530, text));
        first.close();
        limit(vhost, "max-connections", 2);
        vhost.connect().close();
    });
}

#[test]
fn a_connection_limit_of_0_refuses_all_and_a_negative_one_none() {
    conformance_in_vhost(|vhost| {
        limit(vhost, "max-connections", 0);
        assert_eq!(refused_open(vhost.ctx, &vhost.login()).0, 530);
        limit(vhost, "max-connections", -1);
        vhost.connect().close();
    });
}

#[test]
fn a_queue_above_the_vhost_limit_is_refused() {
    conformance_in_vhost(|vhost| {
        limit(vhost, "max-queues", 1);
        let channel = vhost.channel();
        channel.declare(&QueueSpec::durable("one"));
        // Redeclaring an existing queue does not count towards the limit.
        channel.declare(&QueueSpec::durable("one"));
        let close = channel.refused(&queue_declare(&QueueSpec::durable("two")));
        let detail = format!("queue limit in vhost '{}' (1) is reached", vhost.name);
        let text = format!("PRECONDITION_FAILED - cannot declare queue 'two': {detail}");
        assert_eq!((close.code, close.text), (406, text));
        let answer = vhost.put("queues", "two", &json!({"durable": true}));
        expect_bad(&answer, &format!("cannot declare queue 'two': {detail}"));
    });
}

#[test]
fn exclusive_queues_count_towards_the_limit() {
    conformance_in_vhost(|vhost| {
        limit(vhost, "max-queues", 0);
        let spec = QueueSpec::transient("").exclusive();
        assert_eq!(vhost.channel().refused(&queue_declare(&spec)).code, 406);
    });
}

#[test]
fn a_deleted_queue_no_longer_counts_toward_the_limit() {
    conformance_in_vhost(|vhost| {
        limit(vhost, "max-queues", 1);
        let channel = vhost.channel();
        channel.declare(&QueueSpec::durable("one"));
        channel.delete("one");
        channel.declare(&QueueSpec::durable("two"));
    });
}

#[test]
fn limits_of_a_vhost_are_shown_together_and_cleared_one_by_one() {
    conformance_in_vhost(|vhost| {
        limit(vhost, "max-connections", 7);
        limit(vhost, "max-queues", 5);
        let wanted = |value| json!([{"vhost": vhost.name, "value": value}]);
        let shown = || vhost.get("vhost-limits", "");
        assert_eq!(
            shown(),
            wanted(json!({"max-connections": 7, "max-queues": 5}))
        );
        assert_eq!(vhost.delete("vhost-limits", "max-queues").status, 204);
        assert_eq!(shown(), wanted(json!({"max-connections": 7})));
        assert_eq!(vhost.delete("vhost-limits", "max-connections").status, 204);
        assert_eq!(shown(), json!([]));
    });
}

#[test]
fn unknown_limits_and_non_numeric_values_are_refused() {
    conformance_in_vhost(|vhost| {
        let put = |limit: &str, body| vhost.put("vhost-limits", limit, &body);
        let reason = "Validation failed\n\nUnrecognised terms [{<<\"bogus\">>,1}] in limits\n";
        expect_bad(&put("bogus", json!({"value": 1})), reason);
        expect_bad(&put("max-queues", json!({})), "[{key_missing,value}]");
        let reason = "Validation failed\n\nmax-queues should be a number, actually was <<\"x\">>\n";
        expect_bad(&put("max-queues", json!({"value": "x"})), reason);
        assert_eq!(vhost.get("vhost-limits", ""), json!([]));
    });
}

#[test]
fn invalid_user_limits_are_refused_with_their_own_texts() {
    conformance_in_vhost(|vhost| {
        let user = vhost.user("");
        let put = |limit: &str, body| {
            vhost.http.send(
                "PUT",
                &format!("/api/user-limits/{user}/{limit}"),
                Some(&body),
            )
        };
        let reason = "Unrecognised terms [{<<\"bogus\">>,1}] in user-limits";
        expect_bad(&put("bogus", json!({"value": 1})), reason);
        let reason = "max-channels should be a number, actually was <<\"x\">>";
        expect_bad(&put("max-channels", json!({"value": "x"})), reason);
    });
}

#[test]
fn a_connection_above_the_user_limit_is_refused() {
    conformance_in_vhost(|vhost| {
        let user = vhost.user("");
        limit_user(vhost, &user, "max-connections", 1);
        let first = vhost.ctx.connect_as(&vhost.login_of(&user));
        let text = format!(
            "NOT_ALLOWED - connection refused for user '{user}': user connection limit (1) is \
             reached"
        );
        assert_eq!(refused_open(vhost.ctx, &vhost.login_of(&user)), (530, text));
        // Other users are not affected.
        vhost.connect().close();
        first.close();
    });
}

#[test]
fn a_channel_above_the_user_limit_is_refused() {
    conformance_in_vhost(|vhost| {
        let user = vhost.user("");
        limit_user(vhost, &user, "max-channels", 1);
        let connection = vhost.ctx.connect_as(&vhost.login_of(&user));
        connection.channel(1);
        connection.send(2, &channel_open());
        let close = connection.expect_close(0);
        let text = format!(
            "NOT_ALLOWED - number of channels opened for user '{user}' has reached the maximum \
             allowed user limit of 1"
        );
        assert_eq!((close.code, close.text), (530, text));
    });
}

#[test]
fn limits_that_are_not_a_list_are_refused_and_change_nothing() {
    conformance_in_vhost(|vhost| {
        vhost.put("vhost-limits", "max-queues", &json!({"value": 5}));
        let path = format!("/api/parameters/vhost-limits/{}/limits", vhost.name);
        let refused = vhost.http.send("PUT", &path, Some(&json!({"value": 7})));
        expect_bad(&refused, "Validation failed\n\nlimits not a list 7\n");
        let limits = vhost.get("vhost-limits", "");
        assert_eq!(limits[0]["value"], json!({"max-queues": 5}));
    });
}

#[test]
fn a_user_may_be_created_with_its_limits() {
    conformance_in_vhost(|vhost| {
        let path = format!("/api/users/{}", vhost.ctx.user("user"));
        let limits = json!({"max-connections": 5});
        let body = json!({"password": "secret", "tags": "", "limits": limits});
        vhost.http.put(&path, &body);
        assert_eq!(vhost.http.get(&path)["limits"], limits);
    });
}

#[test]
fn a_users_limits_are_shown_and_cleared() {
    conformance_in_vhost(|vhost| {
        let user = vhost.user("");
        limit_user(vhost, &user, "max-channels", 4);
        let path = format!("/api/user-limits/{user}");
        let wanted = json!([{"user": user, "value": {"max-channels": 4}}]);
        assert_eq!(vhost.http.get(&path), wanted);
        let shown = vhost.http.get(&format!("/api/users/{user}"));
        assert_eq!(shown["limits"], json!({"max-channels": 4}));
        vhost.http.delete(&format!("{path}/max-channels"));
        assert_eq!(vhost.http.get(&path), json!([]));
        expect_missing(
            &vhost
                .http
                .send("GET", "/api/user-limits/nobody.at.all", None),
        );
    });
}
