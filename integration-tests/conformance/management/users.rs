//! Users: passwords, hashes and tags.

use integration_tests::http::Http;
use integration_tests::vhost::PASSWORD;
use integration_tests::{Login, TestContext, conformance_in_vhost, expect_soon};
use serde_json::{Value as Json, json};

use super::{expect_bad, expect_missing};

fn path(user: &str) -> String {
    format!("/api/users/{user}")
}

fn put(http: Http, user: &str, body: &Json) -> u16 {
    http.send("PUT", &path(user), Some(body)).status
}

fn new_user(ctx: &TestContext) -> String {
    ctx.user("user")
}

#[test]
fn tags_may_be_a_list_or_a_comma_separated_string() {
    conformance_in_vhost(|vhost| {
        let user = new_user(vhost.ctx);
        for (tags, status) in [
            (json!("management, policymaker"), 201),
            (json!(["management", "policymaker"]), 204),
        ] {
            let body = json!({"password": PASSWORD, "tags": tags});
            assert_eq!(put(vhost.http, &user, &body), status);
            let shown = vhost.http.get(&path(&user));
            assert_eq!(shown["tags"], json!(["management", "policymaker"]));
        }
    });
}

#[test]
fn a_user_without_tags_in_its_request_is_refused() {
    conformance_in_vhost(|vhost| {
        let body = json!({"password": PASSWORD});
        let path = path(&new_user(vhost.ctx));
        expect_bad(
            &vhost.http.send("PUT", &path, Some(&body)),
            "tags_not_present",
        );
        expect_missing(&vhost.http.send("GET", &path, None));
    });
}

#[test]
fn a_password_is_shown_as_its_hash_and_may_be_given_as_one() {
    conformance_in_vhost(|vhost| {
        let user = vhost.user("management");
        let shown = vhost.http.get(&path(&user));
        assert_eq!(shown["hashing_algorithm"], "rabbit_password_hashing_sha256");
        assert_eq!(shown.get("password"), None);
        let copy = new_user(vhost.ctx);
        let body = json!({"password_hash": shown["password_hash"], "tags": "management"});
        assert_eq!(put(vhost.http, &copy, &body), 201);
        let request = vhost.http.request("GET", "/api/whoami");
        assert_eq!(
            request.as_user(&copy, PASSWORD).send().body["name"],
            copy.as_str()
        );
    });
}

#[test]
fn a_password_and_a_hash_together_are_refused() {
    conformance_in_vhost(|vhost| {
        let body = json!({"password": PASSWORD, "password_hash": "AAAA", "tags": ""});
        let answer = vhost
            .http
            .send("PUT", &path(&new_user(vhost.ctx)), Some(&body));
        expect_bad(&answer, "both_password_and_password_hash_are_provided");
    });
}

#[test]
fn a_hash_that_is_not_base64_is_refused() {
    conformance_in_vhost(|vhost| {
        let body = json!({"password_hash": "***", "tags": ""});
        let answer = vhost
            .http
            .send("PUT", &path(&new_user(vhost.ctx)), Some(&body));
        let reason = json!(["not_base64", "***"]);
        assert_eq!(answer.refusal(), (400, "bad_request", &reason));
    });
}

#[test]
fn a_new_password_applies_to_the_next_login() {
    conformance_in_vhost(|vhost| {
        let user = vhost.user("");
        let login = vhost.login_of(&user);
        let before = vhost.ctx.connect_as(&login);
        put(
            vhost.http,
            &user,
            &json!({"password": "another", "tags": ""}),
        );
        let changed = Login {
            password: "another".to_owned(),
            ..login
        };
        vhost.ctx.connect_as(&changed).close();
        // Connections that are open stay open.
        before.channel(1).sync();
    });
}

#[test]
fn deleting_a_user_closes_its_connections() {
    conformance_in_vhost(|vhost| {
        let user = vhost.user("");
        let connection = vhost.ctx.connect_as(&vhost.login_of(&user));
        vhost.http.delete(&path(&user));
        let close = connection.expect_close(0);
        let text = format!("CONNECTION_FORCED - user '{user}' is deleted");
        assert_eq!((close.code, close.text), (320, text));
        expect_missing(&vhost.http.send("DELETE", &path(&user), None));
        expect_missing(
            &vhost
                .http
                .send("GET", &format!("{}/permissions", path(&user)), None),
        );
    });
}

#[test]
fn users_without_permissions_are_listed_separately() {
    conformance_in_vhost(|vhost| {
        let user = new_user(vhost.ctx);
        put(
            vhost.http,
            &user,
            &json!({"password": PASSWORD, "tags": ""}),
        );
        let is_listed = || {
            let users = vhost.http.get("/api/users/without-permissions");
            let mut users = users.as_array().into_iter().flatten();
            users.any(|listed| listed["name"] == user.as_str())
        };
        expect_soon("listed", &true, is_listed);
        let rights = json!({"configure": "", "write": "", "read": ""});
        assert_eq!(vhost.put("permissions", &user, &rights).status, 201);
        expect_soon("listed", &false, is_listed);
    });
}

#[test]
fn bulk_delete_removes_users_and_skips_unknown_ones() {
    conformance_in_vhost(|vhost| {
        let (one, two) = (vhost.user(""), vhost.user(""));
        let body = json!({"users": [one, "nobody.at.all", two]});
        vhost.http.post("/api/users/bulk-delete", &body);
        for user in [one, two] {
            expect_missing(&vhost.http.send("GET", &path(&user), None));
        }
    });
}

// rabbitmq 4.2: the tag `protected`
#[test]
fn a_protected_user_is_changed_by_definitions_only() {
    conformance_in_vhost(|vhost| {
        let user = vhost.user("protected");
        let path = path(&user);
        let body = json!({"password": PASSWORD, "tags": ""});
        let reason = "Protected users cannot be modified via the HTTP API";
        expect_bad(&vhost.http.send("PUT", &path, Some(&body)), reason);
        expect_bad(&vhost.http.send("DELETE", &path, None), reason);
        let all = json!({"users": [user]});
        let skipped = vhost
            .http
            .send("POST", "/api/users/bulk-delete", Some(&all));
        assert_eq!(skipped.status, 204);
        let mut shown = vhost.http.get(&path);
        assert_eq!(shown["tags"], json!(["protected"]));

        shown["tags"] = json!([]);
        let definitions = json!({"users": [shown]});
        let unprotected = vhost
            .http
            .send("POST", "/api/definitions", Some(&definitions));
        assert_eq!(unprotected.status, 204);
        assert_eq!(vhost.http.send("DELETE", &path, None).status, 204);
    });
}
