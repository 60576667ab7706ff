//! Export and import.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::support::TestServer;

#[tokio::test]
async fn a_vhosts_definitions_make_the_same_in_another() {
    let server = TestServer::start().await;
    let admin = server.admin();
    for vhost in ["a", "b"] {
        admin
            .create(&format!("/api/vhosts/{vhost}"), json!({}))
            .await;
    }
    let quorum = json!({"durable": true, "arguments": {"x-queue-type": "quorum"}});
    admin.create("/api/queues/a/q", quorum).await;
    admin
        .create("/api/exchanges/a/x", json!({"type": "topic"}))
        .await;
    let binding = json!({"routing_key": "k", "arguments": {"n": 1}});
    admin
        .expect_post(201, "/api/bindings/a/e/x/q/q", binding)
        .await;
    let policy = json!({"pattern": "^q", "definition": {"max-length": 3}});
    admin.create("/api/policies/a/p", policy).await;
    let exported = admin.get_json("/api/definitions/a").await;
    for _ in 0..2 {
        admin
            .expect_post(204, "/api/definitions/b", exported.clone())
            .await;
    }
    let again = admin.get("/api/definitions/b").await.json();
    for section in ["queues", "exchanges", "bindings", "policies"] {
        assert_eq!(again[section], exported[section], "{section}");
        assert_ne!(exported[section], json!([]), "{section}");
    }
}

#[tokio::test]
async fn definitions_of_a_vhost_that_is_missing_are_refused() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let body = json!({"queues": [{"name": "q", "vhost": "nope", "durable": true}]});
    let refused = admin.post("/api/definitions", body).await;
    let reason = "Please create virtual host \"nope\" prior to importing definitions.";
    refused.expect_refusal(400, "bad_request", reason);
    let broken = admin.send("POST", "/api/definitions", "x").await;
    broken.expect_refusal(400, "bad_request", "failed_to_parse_json");
}

#[tokio::test]
async fn a_stream_is_imported_and_exported_with_its_binding() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let body = json!({
        "queues": [
            {"name": "s", "vhost": "/", "durable": true, "arguments": {"x-queue-type": "stream"}},
            {"name": "q", "vhost": "/", "durable": true},
        ],
        "bindings": [{
            "source": "amq.topic", "vhost": "/", "destination": "s",
            "destination_type": "queue", "routing_key": "k",
        }],
    });
    admin.expect_post(204, "/api/definitions", body).await;
    let exported = admin.get("/api/definitions").await.json();
    let mut queues = exported["queues"].as_array().expect("a list").iter();
    let stream = queues.find(|queue| queue["name"] == "s").expect("s");
    assert_eq!(stream["arguments"]["x-queue-type"], "stream");
    assert_eq!(exported["bindings"][0]["destination"], "s");
}

#[tokio::test]
async fn a_complete_import_has_a_report_only_on_request() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let body = json!({"queues": [{"name": "q"}], "users": [{"name": "u"}]});
    let first = admin
        .post("/api/definitions/%2F?report=true", body.clone())
        .await;
    let report = first.expect_status(200).json();
    assert_eq!(report["created"][0]["name"], "q");
    assert_eq!(report["skipped"][0]["name"], "u");
    admin.expect_post(204, "/api/definitions/%2F", body).await;
}

#[tokio::test]
async fn the_deduplication_settings_of_other_brokers_are_converted_or_explained() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let definition = json!({"x-message-deduplication": true, "x-cache-ttl": 500});
    let policy = json!({"name": "p", "pattern": "", "definition": definition});
    let idle = json!({"name": "idle", "pattern": "", "definition": {"x-cache-size": 5}});
    let exchange = json!({"name": "e", "type": "x-message-deduplication"});
    let definitions = json!({"policies": [policy, idle], "exchanges": [exchange]});
    let report = admin.post_json("/api/definitions/%2F", definitions).await;
    for (list, text) in [
        ("warnings", "deduplication-window"),
        ("warnings", "fanout exchange without deduplication"),
        ("skipped", "deduplication-max-keys"),
    ] {
        assert!(report[list].to_string().contains(text), "{report}");
    }
    let stored = admin.get_json("/api/policies/%2F/p").await;
    assert_eq!(stored["definition"], json!({"message-deduplication": true}));
    assert_eq!(
        admin.get_json("/api/exchanges/%2F/e").await["type"],
        "fanout"
    );

    for (path, body) in [
        ("/api/policies/%2F/p", policy),
        ("/api/exchanges/%2F/new", exchange),
    ] {
        let refusal = admin.put(path, body).await.json().to_string();
        assert!(
            refusal.contains("policy key message-deduplication"),
            "{refusal}"
        );
    }
}

#[tokio::test]
async fn mirroring_keys_are_dropped_by_an_import_and_refused_in_a_single_policy() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let policy =
        json!({"name": "p", "pattern": "", "definition": {"ha-mode": "all", "max-length": 3}});
    let imported = admin
        .post("/api/definitions/%2F", json!({"policies": [policy]}))
        .await;
    assert_eq!(
        imported.expect_status(200).json()["warnings"][0]["name"],
        "p"
    );
    let stored = admin.get("/api/policies/%2F/p").await.json();
    assert_eq!(stored["definition"], json!({"max-length": 3}));
    admin.expect_put(400, "/api/policies/%2F/p", policy).await;
}

/// Users as RabbitMQ exports them, with the password `test12` and each algorithm. Made by Python's
/// hashlib; that of SHA-256 is the example of RabbitMQ's documentation.
const THEIRS: [(&str, &str, &str); 5] = [
    (
        "pbkdf2",
        "rabbit_password_hashing_pbkdf2_sha256",
        "AAECAwQFBgcICQoLDA0ODxTE56M7zvew00TL+bw4s8IOKMvxCdIIyAfZyi6eagjm",
    ),
    // As release 0.6.0 exports it, with fewer iterations.
    (
        "early-pbkdf2",
        "rabbit_password_hashing_pbkdf2_sha256",
        "AAECAwQFBgcICQoLDA0OD59QWCF6KYjDzF6ZKlPDTtlTVi/D3w1n7IXK5Ut3u81O",
    ),
    (
        "md5",
        "rabbit_password_hashing_md5",
        "kI3GChNpte2FApYFXScl+0dIluk=",
    ),
    (
        "sha256",
        "rabbit_password_hashing_sha256",
        "kI3GCqW5JLMJa4iX1lo7X4D6XbYqlLgxIs30+P6tENUV2POR",
    ),
    (
        "sha512",
        "rabbit_password_hashing_sha512",
        "kI3GChuNuIYf8lRbCCxZjgjKwsY19ns6+uFO0zcXRBGA/XGJPYD8OWMy7EB8TaOmAzjP2azv84GbINYwX2cDWb4DHnc=",
    ),
];

#[tokio::test]
async fn users_of_every_hashing_algorithm_log_in_and_leave_as_they_came() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let users: Vec<_> = THEIRS
        .iter()
        .map(|(name, algorithm, hash)| {
            json!({
                "name": name, "password_hash": hash, "hashing_algorithm": algorithm,
                "tags": ["management"], "limits": {},
            })
        })
        .collect();
    let body = json!({"users": users});
    admin.expect_post(204, "/api/definitions", body).await;
    for (name, ..) in THEIRS {
        let whoami = server.user(name, "test12").get("/api/whoami").await;
        whoami.expect_status(200);
        let wrong = server.user(name, "test13").get("/api/whoami").await;
        wrong.expect_status(401);
    }
    // Hashed here, with our default.
    let body = json!({"password": "test12", "tags": ""});
    admin.create("/api/users/ours", body).await;
    let exported = admin.get("/api/definitions").await.json();
    let exported = exported["users"].as_array().expect("users").clone();
    let named = |name: &str| {
        let user = exported.iter().find(|user| user["name"] == name);
        user.expect("it is exported").clone()
    };
    for user in &users {
        let name = user["name"].as_str().expect("a name");
        for key in ["password_hash", "hashing_algorithm", "tags"] {
            assert_eq!(named(name)[key], user[key], "{name}: {key}");
        }
    }
    let ours = named("ours");
    assert_eq!(ours["hashing_algorithm"], "rabbit_password_hashing_sha256");
    let hash = ours["password_hash"].as_str().expect("a text");
    let bytes = BASE64_STANDARD.decode(hash).expect("base64");
    assert_eq!(bytes.len(), 4 + 32, "salt and digest");
    let digest = Sha256::digest([&bytes[..4], b"test12"].concat());
    assert_eq!(bytes[4..], digest[..]);
}

#[tokio::test]
async fn a_hash_that_cannot_be_checked_is_reported_by_an_import_and_its_preview() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let (_, pbkdf2, hash) = THEIRS[0];
    let body = json!({"users": [
        {"name": "plugin", "password_hash": hash, "hashing_algorithm": "bcrypt", "tags": ""},
        {"name": "short", "password_hash": "AAAA", "hashing_algorithm": pbkdf2, "tags": ""},
        {"name": "good", "password_hash": hash, "hashing_algorithm": pbkdf2, "tags": ""},
        {"name": "certificate", "password_hash": "", "hashing_algorithm": "bcrypt", "tags": ""},
    ]});
    for path in ["/api/import-plan", "/api/definitions"] {
        let answer = admin.post_json(path, body.clone()).await;
        let report = answer.get("report").unwrap_or(&answer);
        let warnings = report["warnings"].as_array().expect("a list");
        let names = Vec::from_iter(warnings.iter().map(|warning| warning["name"].as_str()));
        assert_eq!(names, [Some("plugin"), Some("short")], "{path}");
    }
}

#[tokio::test]
async fn a_password_is_hashed_from_a_body_or_with_the_algorithm_of_its_user() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let path = "/api/auth/hash_password";
    let hashed = admin.post_json(path, json!({"password": "a/b"})).await;
    for body in [json!({}), json!({"password": 5})] {
        admin.expect_post(400, path, body).await;
    }
    for (name, mut body) in [
        ("hashed", json!({"password_hash": hashed["ok"]})),
        (
            "slow",
            json!({"password": "a/b", "hashing_algorithm": THEIRS[0].1}),
        ),
    ] {
        body["tags"] = json!("management");
        admin.create(&format!("/api/users/{name}"), body).await;
        let user = server.user(name, "a/b");
        user.get("/api/whoami").await.expect_status(200);
        user.expect_post(401, path, json!({"password": "x"})).await;
    }
}

#[tokio::test]
async fn an_import_records_its_user_and_is_not_stopped_by_that_users_queue_limit() {
    let server = TestServer::start().await;
    let ann = server.add_user("ann", "administrator").await;
    let definitions = |name: &str| {
        json!({
            "exchanges": [{"vhost": "/", "name": name, "type": "direct", "durable": true}],
            "queues": [{"vhost": "/", "name": name, "durable": true}],
        })
    };
    for (path, name) in [("/api/definitions", "a"), ("/api/definitions/%2F", "b")] {
        ann.expect_post(204, path, definitions(name)).await;
        let exchange = ann.get(&format!("/api/exchanges/%2F/{name}")).await;
        assert_eq!(exchange.json()["user_who_performed_action"], "ann");
    }
    ann.update("/api/user-limits/ann/max-queues", json!({"value": 2}))
        .await;
    ann.expect_post(204, "/api/definitions", definitions("c"))
        .await;
    ann.expect_get(200, "/api/queues/%2F/c").await;
    let own = ann.get("/api/users/ann/queues").await.json();
    let own = own.as_array().expect("a list").iter();
    let names: Vec<_> = own.map(|queue| queue["name"].clone()).collect();
    assert_eq!(names, ["a", "b"]);
}

#[tokio::test]
async fn a_refused_import_names_the_entry() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let valid = json!({"name": "orders", "pattern": "", "definition": {"message-ttl": 1}});
    let quoted = json!({"name": "news", "pattern": "", "definition": {"message-ttl": "1"}});
    for (body, start) in [
        (
            json!({"policies": [valid, quoted]}),
            r#"policy "news" in vhost "/": "#,
        ),
        (
            json!({"queues": [{"name": "q"}, {"durable": true}]}),
            "queues[1]: ",
        ),
    ] {
        let answer = admin.post("/api/definitions/%2F", body).await;
        let refusal = answer.expect_status(400).json();
        let reason = refusal["reason"].as_str().expect("a text");
        assert!(reason.starts_with(start), "{reason}");
    }
}

#[tokio::test]
async fn an_empty_file_is_refused() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let answer = admin.send("POST", "/api/definitions", "").await;
    let reason = "the definitions file is empty; check how it is generated";
    answer.expect_refusal(400, "bad_request", reason);
}

#[tokio::test]
async fn a_refused_import_changes_nothing() {
    let server = TestServer::start().await;
    let admin = server.admin();
    admin
        .update("/api/vhost-limits/%2F/max-queues", json!({"value": 2}))
        .await;
    let before = admin.get("/api/definitions").await.json();
    let queue = |name: &str| json!({"vhost": "/", "name": name, "durable": true});
    let other_a = json!({"vhost": "/", "name": "a", "arguments": {"x-max-length": 1}});
    let binding = json!({"vhost": "/", "source": "x", "destination": "none",
                         "destination_type": "queue"});
    let shovel = json!({"vhost": "/", "component": "shovel", "name": "s", "value": {}});
    for (section, elements) in [
        ("queues", json!([queue("a"), queue("b"), queue("c")])),
        ("queues", json!([queue("a"), other_a])),
        ("bindings", json!([binding])),
        ("parameters", json!([shovel])),
    ] {
        let mut body = json!({"exchanges": [{"vhost": "/", "name": "x", "type": "direct"}]});
        body[section] = elements;
        for path in ["/api/definitions", "/api/definitions/%2F"] {
            admin.expect_post(400, path, body.clone()).await;
            assert_eq!(admin.get("/api/definitions").await.json(), before, "{body}");
        }
    }
}
