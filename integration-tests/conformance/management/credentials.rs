//! Access to the HTTP API: credentials, and what each user tag permits.

use integration_tests::vhost::PASSWORD;
use integration_tests::{conformance, conformance_in_vhost};
use serde_json::{Value as Json, json};

use super::{all, expect_bad, expect_unauthorised};

#[test]
fn a_request_without_credentials_gets_a_basic_challenge() {
    conformance(|ctx| {
        let Some(http) = ctx.http("a_request_without_credentials_gets_a_basic_challenge") else {
            return;
        };
        let answer = http.request("GET", "/api/overview").as_nobody().send();
        assert_eq!((answer.status, answer.text.as_str()), (401, ""));
        let challenge = answer.header("www-authenticate").unwrap_or_default();
        assert!(challenge.starts_with("Basic realm="), "{challenge}");
    });
}

#[test]
fn wrong_credentials_are_401() {
    conformance(|ctx| {
        let Some(http) = ctx.http("wrong_credentials_are_401") else {
            return;
        };
        for (user, password) in [("guest", "wrong"), ("guest", ""), ("nobody", "guest")] {
            let answer = http
                .request("GET", "/api/whoami")
                .as_user(user, password)
                .send();
            let wanted = (401, "not_authorized", &json!("Not_Authorized"));
            assert_eq!(answer.refusal(), wanted, "{user}");
        }
    });
}

#[test]
fn a_user_without_a_tag_is_refused_on_every_route() {
    conformance_in_vhost(|vhost| {
        let user = vhost.user("");
        for path in [
            "/api/overview",
            "/api/nodes",
            "/api/users",
            "/api/definitions",
            &vhost.path("queues", ""),
            &vhost.path("policies", ""),
        ] {
            let answer = vhost
                .http
                .request("GET", path)
                .as_user(&user, PASSWORD)
                .send();
            expect_unauthorised(&answer, "Not management user");
        }
    });
}

#[test]
fn a_management_user_sees_its_own_vhosts_and_no_nodes_or_users() {
    conformance_in_vhost(|vhost| {
        let user = vhost.user("management");
        let get = |path: &str| {
            vhost
                .http
                .request("GET", path)
                .as_user(&user, PASSWORD)
                .send()
        };
        assert_eq!(
            all(&get("/api/vhosts").body, "name"),
            [Json::from(vhost.name.as_str())]
        );
        assert_eq!(get(&vhost.path("queues", "")).status, 200);
        let other = get("/api/queues/%2F");
        assert_eq!((other.status, other.refusal().1), (404, "not_found"));
        expect_unauthorised(&get("/api/nodes"), "Not monitor user");
        expect_unauthorised(&get("/api/users"), "Not administrator user");
    });
}

#[test]
fn a_monitoring_user_sees_everything_and_changes_no_users() {
    conformance_in_vhost(|vhost| {
        let user = vhost.user("monitoring");
        let send = |verb: &str, path: &str| {
            let request = vhost.http.request(verb, path).json(&json!({}));
            request.as_user(&user, PASSWORD).send()
        };
        for path in ["/api/nodes", "/api/queues", "/api/connections"] {
            assert_eq!(send("GET", path).status, 200, "{path}");
        }
        for path in ["/api/users/none", "/api/vhosts/none"] {
            expect_unauthorised(&send("PUT", path), "Not administrator user");
        }
    });
}

#[test]
fn a_policymaker_may_set_policies_but_not_operator_policies() {
    conformance_in_vhost(|vhost| {
        let policy = json!({"pattern": "", "definition": {"max-length": 5}});
        let put = |user: &str, list: &str| {
            let request = vhost.request("PUT", list, "p").json(&policy);
            request.as_user(user, PASSWORD).send()
        };
        let maker = vhost.user("policymaker");
        assert_eq!(put(&maker, "policies").status, 201);
        expect_unauthorised(&put(&maker, "operator-policies"), "Not administrator user");
        let other = vhost.user("management");
        assert_eq!(put(&other, "policies").refusal().0, 401);
    });
}

#[test]
fn http_operations_need_the_same_permissions_as_amqp() {
    conformance_in_vhost(|vhost| {
        for queue in ["mine", "other"] {
            vhost.put("queues", queue, &json!({"durable": true}));
        }
        let user = vhost.user_with("management", ["^mine", "^mine", "^mine"]);
        let get = json!({"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"});
        for (verb, list, rest, body) in [
            ("PUT", "queues", "yours", &json!({})),
            ("DELETE", "queues", "other", &json!({})),
            ("POST", "queues", "other/get", &get),
            (
                "POST",
                "bindings",
                "e/amq.topic/q/mine",
                &json!({"routing_key": "k"}),
            ),
        ] {
            let request = vhost.request(verb, list, rest).json(body);
            let answer = request.as_user(&user, PASSWORD).send();
            assert_eq!(answer.refusal().0, 401, "{verb} {rest}");
        }
        let mine = vhost
            .request("DELETE", "queues", "mine")
            .as_user(&user, PASSWORD);
        assert_eq!(mine.send().status, 204);
    });
}

#[test]
fn a_publish_without_write_permission_is_refused_with_amqps_text() {
    conformance_in_vhost(|vhost| {
        let user = vhost.user_with("management", ["", "^mine", ""]);
        let message = json!({"properties": {}, "routing_key": "q", "payload": "",
            "payload_encoding": "string"});
        let request = vhost
            .request("POST", "exchanges", "amq.default/publish")
            .json(&message);
        let reason = format!(
            "403 ACCESS_REFUSED - write access to exchange 'amq.default' in vhost '{}' refused \
             for user '{user}'",
            vhost.name
        );
        expect_bad(&request.as_user(&user, PASSWORD).send(), &reason);
    });
}

#[test]
fn whoami_reports_name_and_tags() {
    conformance_in_vhost(|vhost| {
        let user = vhost.user("management,policymaker");
        let request = vhost
            .http
            .request("GET", "/api/whoami")
            .as_user(&user, PASSWORD);
        let answer = request.send().body;
        assert_eq!(answer["name"], user.as_str());
        assert_eq!(answer["tags"], json!(["management", "policymaker"]));
    });
}

#[test]
fn a_user_cannot_log_in_with_an_empty_password() {
    conformance_in_vhost(|vhost| {
        let user = vhost.user("management");
        let passwordless = json!({"password_hash": "", "tags": "management"});
        vhost.http.put(&format!("/api/users/{user}"), &passwordless);
        for password in ["", PASSWORD] {
            let request = vhost
                .http
                .request("GET", "/api/whoami")
                .as_user(&user, password);
            assert_eq!(request.send().status, 401, "{password:?}");
        }
    });
}

#[test]
fn a_get_without_read_permission_is_refused_with_amqps_text() {
    conformance_in_vhost(|vhost| {
        vhost.put("queues", "q", &json!({"durable": true}));
        let user = vhost.user_with("management", [".*", ".*", "^mine"]);
        let get = json!({"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"});
        let request = vhost.request("POST", "queues", "q/get").json(&get);
        let reason = format!(
            "ACCESS_REFUSED - read access to queue 'q' in vhost '{}' refused for user '{user}'",
            vhost.name
        );
        expect_unauthorised(&request.as_user(&user, PASSWORD).send(), &reason);
    });
}

#[test]
fn only_administrators_hash_passwords_and_read_the_settings() {
    conformance_in_vhost(|vhost| {
        let user = vhost.user("monitoring");
        for path in ["/api/auth/hash_password/secret", "/api/config/effective"] {
            let request = vhost.http.request("GET", path).as_user(&user, PASSWORD);
            expect_unauthorised(&request.send(), "Not administrator user");
            assert_eq!(vhost.http.status(path), 200);
        }
    });
}

#[test]
fn the_version_is_reported_without_a_login() {
    conformance_in_vhost(|vhost| {
        let request = vhost.http.request("GET", "/api/version").as_nobody();
        assert_eq!(request.send().status, 200);
    });
}

#[test]
fn monitoring_users_see_the_queues_of_vhosts_that_they_may_use() {
    conformance_in_vhost(|vhost| {
        vhost.put("queues", "q", &json!({"durable": true}));
        let user = vhost.user("monitoring");
        let seen = |list: &str| {
            let request = vhost.http.request("GET", list).as_user(&user, PASSWORD);
            let shown = request.send().body;
            let items = shown.as_array().expect("A list.").iter();
            let ours = items.filter(|item| item["vhost"] == vhost.name.as_str());
            ours.count() > 0
        };
        let lists = ["/api/queues", "/api/exchanges", "/api/bindings"];
        assert_eq!(lists.map(seen), [true; 3]);
        vhost.delete("permissions", &user);
        assert_eq!(lists.map(seen), [false; 3]);
    });
}
