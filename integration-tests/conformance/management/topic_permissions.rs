//! Topic permissions: over HTTP, and what they let a client do.

use integration_tests::request::{queue_bind, queue_unbind};
use integration_tests::{
    Channel, Close, Properties, Publication, QueueSpec, Table, Value, Vhost, conformance_in_vhost,
};
use serde_json::json;

use super::expect_missing;

/// Creates a user who may write keys that start with its name and a dot, and read keys that start
/// with `r`. Returns its name and a function that opens a channel as that user.
fn restricted_user<'a>(vhost: &'a Vhost<'_>) -> (String, impl Fn() -> Channel + 'a) {
    let user = vhost.user("");
    let rights = json!({"exchange": "amq.topic", "write": "^{username}\\.", "read": "^r"});
    assert_eq!(vhost.put("topic-permissions", &user, &rights).status, 201);
    let login = vhost.login_of(&user);
    (user, move || vhost.ctx.connect_as(&login).channel(1))
}

fn refused(vhost: &Vhost<'_>, user: &str, right: &str, key: &str) -> (u16, String) {
    let resource = format!("exchange 'amq.topic' in vhost '{}'", vhost.name);
    let text = format!(
        "ACCESS_REFUSED - {right} access to topic '{key}' in {resource} refused for user '{user}'"
    );
    (403, text)
}

fn code_and_text(close: Close) -> (u16, String) {
    (close.code, close.text)
}

#[test]
fn a_publish_needs_permission_for_its_key() {
    conformance_in_vhost(|vhost| {
        let (user, channel) = restricted_user(vhost);
        let own = format!("{user}.key");
        assert!(channel().publish_confirmed(&Publication::new("amq.topic", &own, "")));
        let channel = channel();
        channel.publish(&Publication::new("amq.topic", "other", ""));
        let close = channel.expect_close();
        assert_eq!(
            code_and_text(close),
            refused(vhost, &user, "write", "other")
        );
    });
}

#[test]
fn a_publish_needs_permission_for_each_cc_and_bcc_key() {
    conformance_in_vhost(|vhost| {
        let (user, channel) = restricted_user(vhost);
        for header in ["CC", "BCC"] {
            let keys = Value::Array(vec![Value::from("other")]);
            let own = format!("{user}.key");
            let message = Publication::new("amq.topic", &own, "")
                .with(Properties::persistent().header(header, keys));
            let channel = channel();
            channel.publish(&message);
            let close = channel.expect_close();
            assert_eq!(
                code_and_text(close),
                refused(vhost, &user, "write", "other"),
                "{header}"
            );
        }
    });
}

#[test]
fn binding_and_unbinding_need_read_permission_for_the_key() {
    conformance_in_vhost(|vhost| {
        let (user, channel) = restricted_user(vhost);
        vhost.channel().declare(&QueueSpec::durable("q"));
        let nothing = Table::default();
        channel().call(&queue_bind("q", "amq.topic", "r.key", &nothing));
        for method in [
            queue_bind("q", "amq.topic", "other", &nothing),
            queue_unbind("q", "amq.topic", "other", &nothing),
        ] {
            let close = channel().refused(&method);
            assert_eq!(
                code_and_text(close),
                refused(vhost, &user, "read", "other"),
                "{}",
                method.name
            );
        }
    });
}

#[test]
fn exchanges_without_a_topic_permission_allow_any_key() {
    conformance_in_vhost(|vhost| {
        let (_, channel) = restricted_user(vhost);
        for exchange in ["amq.direct", "amq.fanout"] {
            assert!(channel().publish_confirmed(&Publication::new(exchange, "other", "")));
        }
    });
}

#[test]
fn deleting_a_topic_permission_allows_any_key() {
    conformance_in_vhost(|vhost| {
        let (user, channel) = restricted_user(vhost);
        let rest = format!("{user}/amq.topic");
        assert_eq!(vhost.delete("topic-permissions", &rest).status, 204);
        assert!(channel().publish_confirmed(&Publication::new("amq.topic", "other", "")));
        expect_missing(&vhost.request("GET", "topic-permissions", &user).send());
    });
}

#[test]
fn a_topic_permission_is_listed_by_user_and_by_vhost() {
    conformance_in_vhost(|vhost| {
        let (user, _) = restricted_user(vhost);
        let wanted = json!([{"user": user, "vhost": vhost.name, "exchange": "amq.topic",
            "write": "^{username}\\.", "read": "^r"}]);
        assert_eq!(vhost.get("topic-permissions", &user), wanted);
        assert_eq!(vhost.get("vhosts", "topic-permissions"), wanted);
        let path = format!("/api/users/{user}/topic-permissions");
        assert_eq!(vhost.http.get(&path), wanted);
    });
}

#[test]
fn a_broken_pattern_is_refused() {
    conformance_in_vhost(|vhost| {
        let user = vhost.user("");
        let rights = json!({"exchange": "amq.topic", "write": "(", "read": ""});
        let answer = vhost.put("topic-permissions", &user, &rights);
        answer.expect_error(400, "bad_request");
        expect_missing(&vhost.request("GET", "topic-permissions", &user).send());
    });
}
