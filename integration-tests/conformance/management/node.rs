//! The overview, the nodes and health: the fields that tools decode strictly.

use integration_tests::http::Http;
use integration_tests::{TestContext, conformance, expect_soon};
use serde_json::{Value as Json, json};

/// Evaluates to the shared broker's HTTP client, or returns from the test if there is none.
macro_rules! with_http {
    ($ctx:ident, $name:literal) => {
        match $ctx.http($name) {
            Some(http) => http,
            None => return,
        }
    };
}

fn get(http: Http, path: &str) -> Json {
    http.get(path)
}

#[track_caller]
fn expect_kind(object: &Json, keys: &[&str], is: fn(&Json) -> bool) {
    for key in keys {
        assert!(is(&object[*key]), "{key} is {:?}", object.get(*key));
    }
}

fn port(ctx: &TestContext) -> Json {
    json!(ctx.address_of_http_node().port())
}

#[test]
fn the_overview_has_all_that_tools_decode() {
    conformance(|ctx| {
        let overview = get(
            with_http!(ctx, "the_overview_has_all_that_tools_decode"),
            "/api/overview",
        );
        let texts = [
            "management_version",
            "rabbitmq_version",
            "erlang_version",
            "cluster_name",
            "node",
            "rates_mode",
            "product_name",
            "product_version",
        ];
        expect_kind(&overview, &texts, Json::is_string);
        let objects = [
            "message_stats",
            "queue_totals",
            "object_totals",
            "churn_rates",
        ];
        expect_kind(&overview, &objects, Json::is_object);
        expect_kind(
            &overview,
            &["listeners", "contexts", "exchange_types"],
            Json::is_array,
        );
        expect_kind(&overview, &["statistics_db_event_queue"], Json::is_u64);
        let totals = [
            "queues",
            "exchanges",
            "channels",
            "consumers",
            "connections",
        ];
        expect_kind(&overview["object_totals"], &totals, Json::is_u64);
    });
}

#[test]
fn the_overview_names_the_listener_that_serves_amqp() {
    conformance(|ctx| {
        let http = with_http!(ctx, "the_overview_names_the_listener_that_serves_amqp");
        let overview = get(http, "/api/overview");
        let mut listeners = overview["listeners"].as_array().into_iter().flatten();
        let port = port(ctx);
        let amqp = listeners.find(|listener| listener["port"] == port);
        let amqp = amqp.unwrap_or_else(|| panic!("no {port} in {overview}"));
        assert_eq!(amqp["protocol"], "amqp");
        assert_eq!(amqp["node"], overview["node"]);
        assert!(amqp["ip_address"].is_string(), "{amqp}");
    });
}

#[test]
fn a_node_has_all_that_tools_decode() {
    conformance(|ctx| {
        let http = with_http!(ctx, "a_node_has_all_that_tools_decode");
        let nodes = get(http, "/api/nodes");
        let node = &nodes[0];
        expect_kind(
            node,
            &["name", "type", "os_pid", "rates_mode"],
            Json::is_string,
        );
        let flags = ["running", "being_drained", "mem_alarm", "disk_free_alarm"];
        expect_kind(node, &flags, Json::is_boolean);
        let numbers = [
            "mem_used",
            "mem_limit",
            "disk_free",
            "disk_free_limit",
            "fd_total",
            "fd_used",
            "sockets_used",
            "proc_total",
            "proc_used",
            "uptime",
            "processors",
        ];
        expect_kind(node, &numbers, Json::is_u64);
        let lists = ["partitions", "config_files", "log_files", "enabled_plugins"];
        expect_kind(node, &lists, Json::is_array);
        let name = node["name"].as_str().expect("A name.");
        let one = get(http, &format!("/api/nodes/{}", name.replace('@', "%40")));
        assert_eq!(one["name"], name);
    });
}

#[test]
fn the_node_of_the_overview_is_among_the_nodes() {
    conformance(|ctx| {
        let http = with_http!(ctx, "the_node_of_the_overview_is_among_the_nodes");
        let node = get(http, "/api/overview")["node"].clone();
        assert!(super::all(&get(http, "/api/nodes"), "name").contains(&node));
    });
}

#[test]
fn the_cluster_has_one_name_everywhere() {
    conformance(|ctx| {
        let http = with_http!(ctx, "the_cluster_has_one_name_everywhere");
        let name = get(http, "/api/cluster-name")["name"].clone();
        assert_eq!(get(http, "/api/overview")["cluster_name"], name);
        assert_eq!(get(http, "/api/definitions")["original_cluster_name"], name);
    });
}

#[test]
fn the_version_is_a_string() {
    conformance(|ctx| {
        let http = with_http!(ctx, "the_version_is_a_string");
        let version = get(http, "/api/version");
        assert!(
            version
                .as_str()
                .is_some_and(|version| version.contains('.')),
            "{version}"
        );
    });
}

#[test]
fn a_healthy_broker_passes_its_checks() {
    conformance(|ctx| {
        let http = with_http!(ctx, "a_healthy_broker_passes_its_checks");
        for check in [
            "alarms",
            "local-alarms",
            "virtual-hosts",
            "node-is-quorum-critical",
            "quorum-queues-without-elected-leaders/all-vhosts",
            "is-in-service",
            "ready-to-serve-clients",
            "below-node-connection-limit",
            "reached-target-cluster-size",
            "metadata-store/initialized",
            "protocol-listener/amqp",
            "certificate-expiration/1/days",
        ] {
            // Other tests delete virtual hosts, and a check may see one that is partly deleted.
            expect_soon(check, &(200, json!("ok")), || {
                let answer = http.send("GET", &format!("/api/health/checks/{check}"), None);
                (answer.status, answer.body["status"].clone())
            });
        }
    });
}

#[test]
fn a_port_without_a_listener_fails_its_check() {
    conformance(|ctx| {
        let http = with_http!(ctx, "a_port_without_a_listener_fails_its_check");
        let check = |port: &Json| {
            http.send(
                "GET",
                &format!("/api/health/checks/port-listener/{port}"),
                None,
            )
        };
        let served = check(&port(ctx));
        assert_eq!((served.status, &served.body["port"]), (200, &port(ctx)));
        let missing = check(&json!(1));
        assert_eq!((missing.status, &missing.body["missing"]), (503, &json!(1)));
        assert_eq!(missing.body["reason"], "No active listener");
        let answer = http.send("GET", "/api/health/checks/port-listener/x", None);
        answer.expect_refusal(400, "bad_request", "Invalid port");
    });
}

#[test]
fn a_protocol_without_a_listener_fails_its_check() {
    conformance(|ctx| {
        let http = with_http!(ctx, "a_protocol_without_a_listener_fails_its_check");
        let answer = http.send("GET", "/api/health/checks/protocol-listener/bogus", None);
        assert_eq!(answer.status, 503);
        assert_eq!(answer.body["missing"], json!(["bogus"]));
        let protocols = answer.body["protocols"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        assert!(protocols.contains(&json!("amqp")), "{protocols:?}");
    });
}

#[test]
fn an_unknown_unit_of_time_is_refused_with_the_known_ones() {
    conformance(|ctx| {
        let http = with_http!(
            ctx,
            "an_unknown_unit_of_time_is_refused_with_the_known_ones"
        );
        let path = "/api/health/checks/certificate-expiration/1/parsecs";
        let reason = "Time unit not recognised. Supported units: days, weeks, months, years.";
        super::expect_bad(&http.send("GET", path, None), reason);
    });
}

#[test]
fn the_aliveness_test_succeeds() {
    conformance(|ctx| {
        let http = with_http!(ctx, "the_aliveness_test_succeeds");
        assert_eq!(
            get(http, "/api/aliveness-test/%2F"),
            json!({"status": "ok"})
        );
    });
}
