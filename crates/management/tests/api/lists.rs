//! Pages, sorting and columns, and the lists that have none.

use serde_json::{Value, json};

use crate::support::{Http, NODE, TestServer};

async fn declare(client: &Http, names: &[&str]) {
    for name in names {
        let path = format!("/api/queues/%2F/{name}");
        client.create(&path, json!({"durable": true})).await;
    }
}

fn names(list: &Value) -> Vec<&str> {
    let items = list
        .get("items")
        .unwrap_or(list)
        .as_array()
        .expect("a list");
    items
        .iter()
        .map(|item| item["name"].as_str().expect("a name"))
        .collect()
}

#[tokio::test]
async fn a_scaler_finds_its_queues_by_expression_on_a_page() {
    let server = TestServer::start().await;
    let admin = server.admin();
    declare(&admin, &["jobs.a", "jobs.b", "other"]).await;
    let path = "/api/queues/%2F?page=1&use_regex=true&pagination=false&name=%5Ejobs&page_size=100";
    let page = admin.get_json(path).await;
    assert_eq!(names(&page), ["jobs.a", "jobs.b"]);
    assert_eq!(
        (&page["total_count"], &page["filtered_count"]),
        (&json!(3), &json!(2))
    );
    let beyond = admin.get("/api/queues?page=9").await;
    let reason = "Page out of range, page: 9 page size: 100, len: 3";
    beyond.expect_refusal(400, "page_out_of_range", reason);
}

#[tokio::test]
async fn lists_come_by_name_and_are_sorted_and_cut_as_asked() {
    let server = TestServer::start().await;
    let admin = server.admin();
    declare(&admin, &["b", "c", "a"]).await;
    assert_eq!(
        names(&admin.get("/api/queues").await.json()),
        ["a", "b", "c"]
    );
    let sorted = admin
        .get("/api/queues?sort=name&sort_reverse=true&columns=name")
        .await
        .json();
    assert_eq!(sorted, json!([{"name": "c"}, {"name": "b"}, {"name": "a"}]));
    let bare = admin
        .get("/api/queues?disable_stats=true&enable_queue_totals=true")
        .await
        .json();
    assert_eq!(
        (&bare[0]["messages"], bare[0].get("memory")),
        (&json!(0), None)
    );
}

#[tokio::test]
async fn the_overview_and_the_nodes_have_what_tools_decode() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let overview = admin.get_json("/api/overview").await;
    assert_eq!(overview["rabbitmq_version"], "4.4.0");
    assert_eq!(overview["object_totals"]["exchanges"], 7);
    assert_eq!(overview["queue_totals"], json!({}));
    assert_eq!(overview["listeners"][0]["protocol"], "amqp");
    let nodes = admin.get_json("/api/nodes").await;
    let node = &nodes[0];
    assert!(
        node["os_pid"]
            .as_str()
            .is_some_and(|pid| pid.parse::<u32>().is_ok()),
        "{node}"
    );
    for key in [
        "mem_used",
        "mem_limit",
        "disk_free",
        "fd_used",
        "fd_total",
        "proc_used",
    ] {
        assert!(
            node[key].as_u64().is_some_and(|figure| figure > 0),
            "{key}: {}",
            node[key]
        );
    }
    admin.expect_get(200, "/api/nodes/rabbit@test").await;
    admin.expect_get(404, "/api/nodes/nope").await;
    let memory = admin.get_json("/api/nodes/rabbit@test/memory").await;
    assert!(
        memory["memory"]["total"]["rss"]
            .as_u64()
            .is_some_and(|bytes| bytes > 0),
        "{memory}"
    );
}

#[tokio::test]
async fn health_checks_report_what_is_missing() {
    let server = TestServer::start().await;
    let admin = server.admin();
    for check in [
        "alarms",
        "local-alarms",
        "virtual-hosts",
        "is-in-service",
        "ready-to-serve-clients",
    ] {
        let answer = admin
            .get(&format!("/api/health/checks/{check}"))
            .await
            .expect_status(200);
        assert_eq!(answer.json(), json!({"status": "ok"}), "{check}");
    }
    let critical = admin
        .get("/api/health/checks/node-is-quorum-critical")
        .await
        .json();
    assert_eq!(
        critical,
        json!({"status": "ok", "reason": "single node cluster"})
    );
    admin
        .expect_get(200, "/api/health/checks/port-listener/5672")
        .await;
    let missing = admin
        .get("/api/health/checks/port-listener/1")
        .await
        .expect_status(503)
        .json();
    assert_eq!(
        (&missing["status"], &missing["missing"]),
        (&json!("failed"), &json!(1))
    );
    let missing = admin
        .get("/api/health/checks/protocol-listener/amqp,mqtt")
        .await;
    assert_eq!(
        missing.expect_status(503).json()["missing"],
        json!(["mqtt"])
    );
    let bad = admin.get("/api/health/checks/port-listener/x").await;
    bad.expect_refusal(400, "bad_request", "Invalid port");
}

#[tokio::test]
async fn feature_flags_are_on_and_unknown_ones_are_not_enabled() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let flags = admin.get_json("/api/feature-flags").await;
    let all = flags.as_array().expect("a list");
    assert!(all.iter().all(|flag| flag["state"] == "enabled") && !all.is_empty());
    admin
        .update("/api/feature-flags/quorum_queue/enable", json!({}))
        .await;
    let unknown = admin
        .put("/api/feature-flags/bogus/enable", json!({}))
        .await;
    unknown.expect_refusal(400, "bad_request", "unsupported");
}

#[tokio::test]
async fn alarms_fail_their_checks_and_limits_at_run_time_raise_and_end_them() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let path = format!("/api/nodes/{NODE}/alarm-limits");
    let limits = json!({"memory_share": 0.0, "disk_free_bytes": u64::MAX >> 1});
    admin.update(&path, limits).await;
    for (check, reason) in [
        ("alarms", "There are alarms in effect in the cluster"),
        ("local-alarms", "There are alarms in effect on the node"),
    ] {
        let answer = admin.get(&format!("/api/health/checks/{check}")).await;
        let failed = answer.expect_status(503).json();
        assert_eq!(failed["status"], "failed");
        assert_eq!(failed["reason"], reason);
        let alarms =
            [("memory"), ("disk")].map(|resource| json!({"node": NODE, "resource": resource}));
        assert_eq!(failed["alarms"], json!(alarms));
    }
    let limits = json!({"memory_bytes": u64::MAX >> 1, "disk_free_memory_share": 0});
    admin.update(&path, limits).await;
    let well = admin.get("/api/health/checks/alarms").await;
    assert_eq!(well.expect_status(200).json(), json!({"status": "ok"}));

    let raised = json!({"disk_alarm": true});
    admin.update(&path, raised).await;
    let failed = admin.get("/api/health/checks/alarms").await;
    let failed = failed.expect_status(503).json();
    assert_eq!(
        failed["alarms"],
        json!([{"node": NODE, "resource": "disk"}])
    );
    let ended = json!({"disk_alarm": false});
    admin.update(&path, ended).await;
    let well = admin.get("/api/health/checks/alarms").await;
    well.expect_status(200);

    for wrong in [
        json!({"memory_bytes": 1, "memory_share": 0.5}),
        json!({"memory_share": -0.5}),
        json!({"memory": 5}),
    ] {
        admin.expect_put(400, &path, wrong).await;
    }
    let app = server.add_user("app", "monitoring").await;
    app.expect_put(401, &path, json!({})).await;
}

#[tokio::test]
async fn certificates_that_nobody_serves_do_not_run_out_and_units_are_checked() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let check = |rest: &str| format!("/api/health/checks/certificate-expiration/{rest}");
    admin.expect_get(200, &check("10/years")).await;
    admin.expect_get(400, &check("1/fortnights")).await;
    admin.expect_get(400, &check("soon/days")).await;
}
