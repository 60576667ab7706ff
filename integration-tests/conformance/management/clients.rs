//! Connections, channels and consumers over HTTP.

use integration_tests::vhost::PASSWORD;
use integration_tests::wire::Table;
use integration_tests::{
    Connection, ConsumerSpec, Login, QueueSpec, Vhost, conformance_in_vhost, expect_soon,
};
use serde_json::{Value as Json, json};

use super::{all, expect_unauthorised, fields};

/// Opens a named connection and waits until the API lists it. Returns it with its JSON object.
fn named_connection(vhost: &Vhost<'_>) -> (Connection, Json) {
    let name = vhost.ctx.name("connection");
    let login = Login {
        properties: Table::default().with("connection_name", name.as_str()),
        ..vhost.login()
    };
    let connection = vhost.ctx.connect_as(&login);
    expect_soon("user_provided_name", &vec![json!(name)], || {
        all(&vhost.get("vhosts", "connections"), "user_provided_name")
    });
    let shown = vhost.get("vhosts", "connections")[0].clone();
    (connection, shown)
}

/// The path of a connection; its name has spaces and a `>`.
fn path(shown: &Json) -> String {
    let name = shown["name"].as_str().expect("A name.");
    format!(
        "/api/connections/{}",
        name.replace(' ', "%20").replace('>', "%3E")
    )
}

#[test]
fn a_connection_reports_its_negotiated_parameters() {
    conformance_in_vhost(|vhost| {
        let (connection, shown) = named_connection(vhost);
        let wanted = json!({"protocol": "AMQP 0-9-1", "type": "network", "vhost": vhost.name,
            "user": "guest", "auth_mechanism": "PLAIN", "timeout": 0,
            "frame_max": connection.frame_max(), "ssl": false});
        let names = [
            "protocol",
            "type",
            "vhost",
            "user",
            "auth_mechanism",
            "timeout",
            "frame_max",
            "ssl",
        ];
        assert_eq!(fields(&shown, &names), wanted);
        assert!(shown["client_properties"].is_object(), "{shown}");
        assert!(shown["connected_at"].is_u64(), "{shown}");
    });
}

#[test]
fn an_operator_closes_a_connection_with_a_reason() {
    conformance_in_vhost(|vhost| {
        let (connection, shown) = named_connection(vhost);
        let request = vhost.http.request("DELETE", &path(&shown));
        assert_eq!(request.header("X-Reason", "maintenance").send().status, 204);
        let close = connection.expect_close(0);
        let text = "CONNECTION_FORCED - maintenance".to_owned();
        assert_eq!((close.code, close.text), (320, text));
        expect_soon("status", &404, || vhost.http.status(&path(&shown)));
    });
}

#[test]
fn all_connections_of_a_user_are_closed_at_once() {
    conformance_in_vhost(|vhost| {
        let user = vhost.user("");
        let login = vhost.login_of(&user);
        let both = [vhost.ctx.connect_as(&login), vhost.ctx.connect_as(&login)];
        let path = format!("/api/connections/username/{user}");
        expect_soon("connections", &Some(2), || {
            vhost.http.get(&path).as_array().map(Vec::len)
        });
        vhost.http.delete(&path);
        for connection in both {
            assert_eq!(connection.expect_close(0).code, 320);
        }
    });
}

#[test]
fn a_user_sees_and_closes_only_its_own_connections() {
    conformance_in_vhost(|vhost| {
        let (connection, shown) = named_connection(vhost);
        let user = vhost.user("management");
        let send = |verb: &str, path: &str| {
            let request = vhost.http.request(verb, path);
            request.as_user(&user, PASSWORD).send()
        };
        assert_eq!(send("GET", "/api/connections").body, json!([]));
        assert_eq!(send("DELETE", &path(&shown)).status, 401);
        connection.channel(1).sync();
    });
}

#[test]
fn a_channel_reports_its_modes_and_what_is_unacked() {
    conformance_in_vhost(|vhost| {
        let (connection, _) = named_connection(vhost);
        let channel = connection.channel(7);
        channel.declare(&QueueSpec::durable("q"));
        channel.put_all("q", ["a", "b", "c"]);
        channel.prefetch(2);
        channel.consume(&ConsumerSpec::of("q"));
        channel.expect_deliveries(2);
        let wanted = json!({"number": 7, "user": "guest", "confirm": true, "transactional": false,
            "prefetch_count": 2, "consumer_count": 1, "messages_unacknowledged": 2,
            "messages_unconfirmed": 0});
        let names = wanted.as_object().expect("Fields.");
        let names: Vec<&str> = names.keys().map(String::as_str).collect();
        expect_soon("the channel", &wanted, || {
            fields(&vhost.get("vhosts", "channels")[0], &names)
        });
        let shown = vhost.get("vhosts", "channels")[0].clone();
        let connection = &shown["connection_details"]["name"];
        let name = format!("{} (7)", connection.as_str().expect("A name."));
        assert_eq!(shown["name"], name);
    });
}

#[test]
fn a_consumer_reports_its_queue_and_its_channel() {
    conformance_in_vhost(|vhost| {
        let channel = vhost.connect().channel(2);
        channel.declare(&QueueSpec::durable("q"));
        channel.consume(&ConsumerSpec::of("q").tag("mine").no_ack());
        expect_soon("consumers", &vec![json!("mine")], || {
            all(&vhost.get("consumers", ""), "consumer_tag")
        });
        let shown = vhost.get("consumers", "")[0].clone();
        let wanted = json!({"queue": {"name": "q", "vhost": vhost.name}, "ack_required": false,
            "exclusive": false, "active": true, "arguments": {}});
        let names = ["queue", "ack_required", "exclusive", "active", "arguments"];
        assert_eq!(fields(&shown, &names), wanted);
        assert_eq!(shown["channel_details"]["number"], 2);
        assert!(shown["consumer_timeout"].is_u64(), "{shown}");
    });
}

#[test]
fn a_single_active_consumer_is_listed_as_active_and_others_as_waiting() {
    conformance_in_vhost(|vhost| {
        let channel = vhost.channel();
        channel.declare(&QueueSpec::durable("q").argument("x-single-active-consumer", true));
        for tag in ["first", "second"] {
            channel.consume(&ConsumerSpec::of("q").tag(tag));
        }
        let wanted = vec![
            ("first".into(), "single_active".into()),
            ("second".into(), "waiting".into()),
        ];
        expect_soon("activity", &wanted, || {
            let consumers = vhost.get("consumers", "");
            let consumers = consumers.as_array().cloned().unwrap_or_default();
            let mut statuses: Vec<(Json, Json)> = consumers
                .iter()
                .map(|one| (one["consumer_tag"].clone(), one["activity_status"].clone()))
                .collect();
            statuses.sort_by_key(|(tag, _)| tag.to_string());
            statuses
        });
    });
}

#[test]
fn a_connection_that_is_gone_is_404() {
    conformance_in_vhost(|vhost| {
        let (connection, shown) = named_connection(vhost);
        connection.close();
        // RabbitMQ keeps it until the client has ended the socket as well.
        connection.drop_socket();
        expect_soon("status", &404, || vhost.http.status(&path(&shown)));
    });
}

#[test]
fn the_connections_of_another_user_are_hidden() {
    conformance_in_vhost(|vhost| {
        let user = vhost.user("management");
        let ask = |whose: &str| {
            let path = format!("/api/connections/username/{whose}");
            let request = vhost.http.request("GET", &path);
            request.as_user(&user, PASSWORD).send()
        };
        assert_eq!(ask(&user).status, 200);
        let reason = "User not authorised to access object";
        expect_unauthorised(&ask("guest"), reason);
    });
}
