//! Escaping in paths, and invalid paths, methods and bodies.

use integration_tests::http::Http;
use integration_tests::{conformance, conformance_in_vhost};
use serde_json::json;

use super::{expect_bad, expect_missing};

#[test]
fn a_missing_resource_is_404_with_an_error_and_a_reason() {
    conformance_in_vhost(|vhost| {
        let lists = [
            "queues",
            "exchanges",
            "policies",
            "operator-policies",
            "permissions",
        ];
        for list in lists {
            expect_missing(&vhost.request("GET", list, "none").send());
        }
        expect_missing(&vhost.request("GET", "bindings", "e/none/q/none/k").send());
        for path in [
            "/api/vhosts/none",
            "/api/users/none",
            "/api/connections/none",
            "/api/channels/none",
            "/api/nodes/none",
            "/api/nothing",
            "/api/queues/none/q",
            "/api/queues//q",
        ] {
            let answer = vhost.http.send("GET", path, None);
            expect_missing(&answer);
            assert_eq!(
                answer.header("content-type"),
                Some("application/json"),
                "{path}"
            );
        }
    });
}

#[test]
fn a_put_into_a_missing_vhost_reports_it() {
    conformance(|ctx| {
        let Some(http) = ctx.http("a_put_into_a_missing_vhost_reports_it") else {
            return;
        };
        let policy = json!({"pattern": "", "definition": {"max-length": 5}});
        for (path, body) in [
            ("/api/queues/none/q", json!({})),
            ("/api/exchanges/none/e", json!({})),
            ("/api/policies/none/p", policy),
        ] {
            let answer = http.send("PUT", path, Some(&body));
            assert_eq!(answer.refusal().2, "vhost_not_found", "{path}");
            assert_eq!(answer.status, 404, "{path}");
        }
    });
}

#[test]
fn the_default_vhost_is_a_percent_encoded_slash() {
    conformance(|ctx| {
        let Some(http) = ctx.http("the_default_vhost_is_a_percent_encoded_slash") else {
            return;
        };
        assert_eq!(http.get("/api/vhosts/%2F")["name"], "/");
        assert!(http.get("/api/queues/%2f").is_array());
    });
}

#[test]
fn any_name_can_be_encoded_as_one_path_segment() {
    conformance_in_vhost(|vhost| {
        for (escaped, name) in [
            ("a%2Fb", "a/b"),
            ("a%20b%2B", "a b+"),
            ("%C5%BEena", "žena"),
            ("%25", "%"),
            ("a%3Fb%23c", "a?b#c"),
        ] {
            assert_eq!(
                vhost.put("queues", escaped, &json!({})).status,
                201,
                "{name}"
            );
            assert_eq!(vhost.get("queues", escaped)["name"], name);
            assert_eq!(vhost.delete("queues", escaped).status, 204, "{name}");
        }
    });
}

/// Asserts that `verb` gets a 405 whose Allow header lists `allowed`.
#[track_caller]
fn expect_method_refused(http: Http, verb: &str, path: &str, allowed: &str) {
    let answer = http.request(verb, path).send();
    assert_eq!(answer.status, 405, "{verb} {path}");
    let allow = answer
        .header("allow")
        .unwrap_or_default()
        .to_ascii_uppercase();
    assert!(allow.contains(allowed), "{verb} {path}: {allow}");
}

#[test]
fn an_unsupported_method_is_405() {
    conformance_in_vhost(|vhost| {
        let queue = vhost.path("queues", "q");
        expect_method_refused(vhost.http, "POST", &queue, "PUT");
        expect_method_refused(vhost.http, "PUT", "/api/overview", "GET");
        expect_method_refused(vhost.http, "DELETE", &vhost.path("queues", ""), "GET");
        expect_method_refused(
            vhost.http,
            "GET",
            &vhost.path("queues", "q/contents"),
            "DELETE",
        );
    });
}

#[test]
fn head_answers_like_get_without_a_body() {
    conformance_in_vhost(|vhost| {
        let head = |rest: &str| vhost.request("HEAD", "queues", rest).send();
        assert_eq!((head("").status, head("").text.as_str()), (200, ""));
        assert_eq!(head("none").status, 404);
    });
}

#[test]
fn a_body_that_is_not_an_object_is_refused() {
    conformance_in_vhost(|vhost| {
        for body in ["{\"durable\": tru", "[]", "{"] {
            let request = vhost.request("PUT", "queues", "q").octets(body);
            expect_bad(&request.send(), "not_json");
        }
        expect_missing(&vhost.request("GET", "queues", "q").send());
    });
}

#[test]
fn an_invalid_boolean_is_refused() {
    conformance_in_vhost(|vhost| {
        let answer = vhost.put("queues", "q", &json!({"durable": "yes"}));
        let reason = json!(["not_boolean", "yes"]);
        assert_eq!(answer.refusal(), (400, "bad_request", &reason));
    });
}

#[test]
fn null_is_refused_as_a_boolean_and_in_arguments() {
    conformance_in_vhost(|vhost| {
        let answer = vhost.put("queues", "q", &json!({"durable": null}));
        let reason = json!(["not_boolean", null]);
        assert_eq!(answer.refusal(), (400, "bad_request", &reason));
        let arguments = json!({"durable": true, "arguments": {"x-own": {"a": [null]}}});
        expect_bad(&vhost.put("queues", "q", &arguments), "null_not_allowed");
        expect_missing(&vhost.request("GET", "queues", "q").send());
    });
}

#[test]
fn a_body_that_was_encoded_twice_is_reported() {
    conformance_in_vhost(|vhost| {
        let reason = "invalid payload: the request body JSON-decoded to a string. \
                      Is the input doubly-JSON-encoded?";
        expect_bad(&vhost.put("queues", "q", &json!("{}")), reason);
    });
}
