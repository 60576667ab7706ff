//! Export and import of definitions.

use integration_tests::request::queue_declare;
use integration_tests::vhost::PASSWORD;
use integration_tests::{ExchangeSpec, QueueSpec, Table, Vhost, conformance_in_vhost};
use serde_json::{Value as Json, json};

use super::{all, expect_bad, expect_missing, fields};

/// Creates resources of every kind that a vhost export contains, and some that it omits.
fn fill(vhost: &Vhost<'_>) {
    let channel = vhost.channel();
    let limited = QueueSpec::durable("q")
        .argument("x-max-length", 5)
        .argument("x-dead-letter-exchange", "dlx")
        .argument("x-message-ttl", 60_000);
    channel.declare(&limited);
    channel.declare(&QueueSpec::quorum("qq").argument("x-delivery-limit", 3));
    let exchange = ExchangeSpec::durable("e", "topic").argument("alternate-exchange", "ae");
    channel.declare_exchange(&exchange);
    channel.declare_exchange(&ExchangeSpec::durable("dlx", "headers"));
    let arguments = Table::default().with("k", 1).with("s", "1").with("b", true);
    channel.bind_with("q", "e", "a.#", &arguments);
    channel.call(&integration_tests::request::exchange_bind("dlx", "e", "x"));
    vhost.policy(
        "p",
        "^q",
        3,
        &json!({"max-length": 10, "overflow": "reject-publish"}),
    );
    vhost.operator_policy("op", "^q", &json!({"max-length": 20}));
    vhost.put("vhost-limits", "max-queues", &json!({"value": 50}));
    vhost.put("vhosts", "", &json!({"description": "d", "tags": ["a"]}));
}

/// Returns the lists of `definitions`, sorted for comparison.
fn sorted(definitions: &Json) -> Vec<(&'static str, Vec<String>)> {
    let lists = ["queues", "exchanges", "bindings", "policies", "parameters"];
    let sorted = |list: &'static str| {
        let mut texts: Vec<String> = definitions[list]
            .as_array()
            .into_iter()
            .flatten()
            .map(Json::to_string)
            .collect();
        texts.sort();
        (list, texts)
    };
    lists.into_iter().map(sorted).collect()
}

#[track_caller]
fn import(vhost: &Vhost<'_>, definitions: &Json) {
    let answer = vhost.post("definitions", "", definitions);
    assert_eq!(answer.status, 204, "{answer:?}");
}

#[test]
fn a_vhost_export_lists_durable_resources_without_a_vhost_field() {
    conformance_in_vhost(|vhost| {
        fill(vhost);
        let exclusive = vhost.channel();
        exclusive.declare(&QueueSpec::transient("gone").exclusive());
        let export = vhost.get("definitions", "");
        assert_eq!(all(&export["queues"], "name"), ["q", "qq"]);
        assert_eq!(all(&export["exchanges"], "name"), ["dlx", "e"]);
        assert_eq!(all(&export["bindings"], "source"), ["e", "e"]);
        assert_eq!(all(&export["policies"], "name"), ["p"]);
        assert_eq!(
            all(&export["parameters"], "component"),
            ["operator_policy", "vhost-limits"]
        );
        for list in ["queues", "exchanges", "bindings", "policies", "parameters"] {
            assert!(
                all(&export[list], "vhost").iter().all(Json::is_null),
                "{list}"
            );
        }
        for absent in ["users", "permissions", "vhosts", "topic_permissions"] {
            assert_eq!(export.get(absent), None);
        }
        assert_eq!(export["rabbitmq_definition_format"], "single_virtual_host");
    });
}

#[test]
fn an_import_reproduces_the_export_and_is_idempotent() {
    conformance_in_vhost(|vhost| {
        fill(vhost);
        let export = vhost.get("definitions", "");
        let other = vhost.ctx.vhost(vhost.http);
        for _ in 0..2 {
            import(&other, &export);
            assert_eq!(sorted(&other.get("definitions", "")), sorted(&export));
        }
        let limits = other.get("vhost-limits", "");
        assert_eq!(limits[0]["value"], json!({"max-queues": 50}));
        assert_eq!(all(&other.get("operator-policies", ""), "name"), ["op"]);
    });
}

#[test]
fn an_import_does_not_change_an_existing_queue() {
    conformance_in_vhost(|vhost| {
        let channel = vhost.channel();
        channel.declare(&QueueSpec::durable("q").argument("x-max-length", 5));
        channel.put_all("q", ["kept"]);
        let queue = json!({"name": "q", "durable": true, "auto_delete": false, "arguments": {}});
        import(vhost, &json!({"queues": [queue]}));
        channel.call(&queue_declare(
            &QueueSpec::durable("q").argument("x-max-length", 5),
        ));
        assert_eq!(channel.take_all("q"), ["kept"]);
    });
}

#[test]
fn a_cluster_export_has_every_list() {
    conformance_in_vhost(|vhost| {
        fill(vhost);
        let export = vhost.http.get("/api/definitions");
        for list in [
            "users",
            "vhosts",
            "permissions",
            "topic_permissions",
            "parameters",
            "global_parameters",
            "policies",
            "queues",
            "exchanges",
            "bindings",
        ] {
            assert!(export[list].is_array(), "{list}");
        }
        assert_eq!(export["rabbitmq_definition_format"], "cluster");
        assert!(export["rabbitmq_version"].is_string());
        let queues = export["queues"].as_array().into_iter().flatten();
        let ours = queues.filter(|queue| queue["vhost"] == vhost.name.as_str());
        assert_eq!(ours.count(), 2);
    });
}

#[test]
fn a_cluster_import_creates_users_vhosts_and_permissions() {
    conformance_in_vhost(|vhost| {
        let (user, new_vhost) = (vhost.ctx.user("user"), vhost.ctx.vhost_name("vhost"));
        let hash = vhost.http.get(&format!("/api/users/{}", vhost.user("")));
        let definitions = json!({
            "users": [{"name": user, "password_hash": hash["password_hash"],
                "hashing_algorithm": hash["hashing_algorithm"], "tags": "management"}],
            "vhosts": [{"name": new_vhost, "limits": [], "metadata": {"description": "imported"}}],
            "permissions": [{"user": user, "vhost": new_vhost, "configure": "", "write": "",
                "read": ".*"}],
            "queues": [{"name": "q", "vhost": new_vhost, "durable": true, "auto_delete": false,
                "arguments": {}}],
        });
        vhost.http.post("/api/definitions", &definitions);
        let request = vhost
            .http
            .request("GET", &format!("/api/queues/{new_vhost}"));
        let answer = request.as_user(&user, PASSWORD).send();
        assert_eq!(all(&answer.body, "name"), ["q"]);
        let shown = vhost.http.get(&format!("/api/vhosts/{new_vhost}"));
        assert_eq!(shown["description"], "imported");
    });
}

#[test]
fn an_imported_user_may_have_a_plaintext_password() {
    conformance_in_vhost(|vhost| {
        let user = vhost.ctx.user("user");
        let definitions =
            json!({"users": [{"name": user, "password": PASSWORD, "tags": ["management"]}]});
        vhost.http.post("/api/definitions", &definitions);
        let request = vhost
            .http
            .request("GET", "/api/whoami")
            .as_user(&user, PASSWORD);
        assert_eq!(request.send().body["name"], user.as_str());
        let wrong = vhost.http.request("GET", "/api/whoami").as_user(&user, "");
        assert_eq!(wrong.send().status, 401);
    });
}

#[test]
fn importing_a_new_vhost_grants_access_to_it() {
    conformance_in_vhost(|vhost| {
        let new_vhost = vhost.ctx.vhost_name("vhost");
        let definitions = json!({"vhosts": [{"name": new_vhost}]});
        vhost.http.post("/api/definitions", &definitions);
        let path = format!("/api/permissions/{new_vhost}/guest");
        assert_eq!(vhost.http.get(&path)["configure"], ".*");
    });
}

#[test]
fn an_export_that_has_not_changed_is_not_sent_again() {
    conformance_in_vhost(|vhost| {
        let ask = |tag: &str| {
            let request = vhost.request("GET", "definitions", "");
            request.header("If-None-Match", tag).send()
        };
        let first = ask("\"none\"");
        assert_eq!(first.status, 200);
        let tag = first.header("etag").expect("An ETag header.");
        assert_eq!(ask(tag).status, 304);
        vhost.put("queues", "q", &json!({"durable": true}));
        assert_eq!(ask(tag).status, 200);
    });
}

#[test]
fn an_export_can_be_downloaded_as_a_file() {
    conformance_in_vhost(|vhost| {
        for (encoded, name) in [("all.json", "all.json"), ("%C3%BC.json", "ü.json")] {
            let path = format!("{}?download={encoded}", vhost.path("definitions", ""));
            let answer = vhost.http.send("GET", &path, None);
            let expected = format!("attachment; filename={name}");
            assert_eq!(answer.header("content-disposition"), Some(&*expected));
        }
    });
}

#[test]
fn definitions_for_a_missing_vhost_are_refused() {
    conformance_in_vhost(|vhost| {
        let queue = json!({"name": "q", "vhost": "none.at.all", "durable": true,
            "auto_delete": false, "arguments": {}});
        let answer = vhost.http.send(
            "POST",
            "/api/definitions",
            Some(&json!({"queues": [queue]})),
        );
        let reason = "Please create virtual host \"none.at.all\" prior to importing definitions.";
        expect_bad(&answer, reason);
        let export = vhost.http.send("GET", "/api/definitions/none.at.all", None);
        expect_bad(&export, "vhost_not_found");
    });
}

#[test]
fn invalid_json_is_refused() {
    conformance_in_vhost(|vhost| {
        let request = vhost
            .http
            .request("POST", "/api/definitions")
            .octets("{oops");
        expect_bad(&request.send(), "failed_to_parse_json");
    });
}

#[test]
fn an_element_that_could_not_be_declared_is_refused() {
    conformance_in_vhost(|vhost| {
        let common = |more: Json| {
            let mut element = json!({"name": "x", "durable": true, "auto_delete": false});
            let fields = element.as_object_mut().expect("Fields.");
            fields.extend(more.as_object().cloned().unwrap_or_default());
            element
        };
        let policy = json!({"name": "x", "pattern": "", "definition": {"bogus": 5}, "priority": 0,
            "apply-to": "all"});
        let binding = json!({"source": "none", "destination": "none", "routing_key": "",
            "destination_type": "queue", "arguments": {}});
        for (list, element) in [
            (
                "queues",
                common(json!({"arguments": {"x-max-length": "bad"}})),
            ),
            (
                "exchanges",
                common(json!({"type": "bogus", "internal": false, "arguments": {}})),
            ),
            ("policies", policy),
            ("bindings", binding),
        ] {
            let answer = vhost.post("definitions", "", &json!({ list: [element] }));
            assert_eq!(
                (answer.refusal().0, answer.refusal().1),
                (400, "bad_request"),
                "{list}"
            );
        }
        expect_missing(&vhost.request("GET", "queues", "x").send());
        expect_missing(&vhost.request("GET", "exchanges", "x").send());
        assert_eq!(vhost.get("policies", ""), json!([]));
    });
}

#[test]
fn fields_omitted_from_an_import_get_defaults() {
    conformance_in_vhost(|vhost| {
        import(
            vhost,
            &json!({"queues": [{"name": "q"}], "exchanges": [{"name": "x", "type": "topic"}]}),
        );
        for (list, name) in [("queues", "q"), ("exchanges", "x")] {
            let made = vhost.get(list, name);
            assert_eq!(
                fields(&made, &["durable", "auto_delete"]),
                json!({"durable": true, "auto_delete": false}),
                "{list}"
            );
        }
    });
}
