//! Checks that a stored user and a user of the [`auth_service`](crate::auth_service) with the same name
//! have nothing to do with each other's connections.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::auth_service::PASSWORD;
use crate::http::Http;
use crate::{Connection, Login, Publication, QueueSpec, expect_soon};

const STORED_PASSWORD: &str = "stored";
const BY_NAME: &str = "/api/connections/username/ann";

/// Runs the checks through `http`, with clients that connect to `amqp`. The broker's chain must be
/// `internal,http`.
pub fn expect_namesakes_separated(http: &Http, amqp: SocketAddr) {
    http.add_user("ann", STORED_PASSWORD, ".*", ".*", ".*");
    let user = json!({"password": STORED_PASSWORD, "tags": "management"});
    http.put("/api/users/ann", &user);
    let connect = |password: &str| Connection::open_as(amqp, &Login::of("ann", password));
    let count = |list: &Value| list.as_array().map_or(0, Vec::len);

    for (backend, password, other_password) in [
        ("internal", STORED_PASSWORD, PASSWORD),
        ("http", PASSWORD, STORED_PASSWORD),
    ] {
        let ask = |verb: &str, path: &str| http.request(verb, path).as_user("ann", password).send();
        let (own, other) = (connect(password), connect(other_password));
        let (own_channel, other_channel) = (own.channel(1), other.channel(1));
        let queue = format!("ann.{backend}");
        own_channel.declare(&QueueSpec::durable(&queue));
        own_channel.publish(&Publication::to_queue(&queue, "own"));
        other_channel.publish(&Publication::to_queue(&queue, "other"));
        expect_soon("both connections", &2, || {
            count(&http.get("/api/connections"))
        });
        assert_eq!(count(&http.get(BY_NAME)), 2);

        for path in ["/api/connections", "/api/channels", BY_NAME] {
            assert_eq!(count(&ask("GET", path).body), 1, "{backend}: {path}");
        }
        assert_eq!(
            ask("GET", "/api/connections").body[0]["user_backend"],
            backend
        );
        let totals = &ask("GET", "/api/overview").body["object_totals"];
        assert_eq!(totals["connections"], 1);
        expect_soon("one hidden publisher", &(2, 1), || {
            let why = ask("GET", &format!("/api/queues/%2F/{queue}/why")).body;
            let rows = why["publishers"].as_array().into_iter().flatten();
            let shown = rows.filter(|row| row["user"] == "ann").count();
            (count(&why["publishers"]), shown)
        });

        for row in http
            .get("/api/connections")
            .as_array()
            .into_iter()
            .flatten()
        {
            let name = row["name"].as_str().unwrap_or_default();
            let name = name.replace(' ', "%20").replace('>', "%3E");
            let path = format!("/api/connections/{name}");
            if row["user_backend"] == backend {
                ask("GET", &path).expect_status(200);
            } else {
                ask("GET", &path).expect_status(401);
                ask("DELETE", &path).expect_status(401);
                ask("GET", &format!("/api/channels/{name}%20(1)")).expect_status(404);
                ask("GET", &format!("/api/publishers/{name}/why")).expect_status(404);
            }
        }
        ask("DELETE", BY_NAME).expect_status(204);
        assert_eq!(own.expect_close(0).code, 320);
        own.drop_socket();
        other_channel.sync();
        other.close();
        expect_soon("no connection", &0, || count(&http.get(BY_NAME)));
    }

    let (stored, external) = (connect(STORED_PASSWORD), connect(PASSWORD));
    http.remove_user("ann");
    assert_eq!(stored.expect_close(0).code, 320);
    external.channel(1).sync();
}
