//! Lists: pages, filters, sorting, columns.

use integration_tests::http::Answer;
use integration_tests::{Vhost, conformance_in_vhost};
use serde_json::{Value as Json, json};

use super::all;

/// A virtual host with queues `page-a` to `page-e` and one of another name.
fn with_queues(body: impl Fn(&Vhost<'_>)) -> impl Fn(&Vhost<'_>) {
    move |vhost| {
        for queue in ["page-a", "page-b", "page-c", "page-d", "page-e", "other"] {
            vhost.put("queues", queue, &json!({"durable": true}));
        }
        body(vhost);
    }
}

fn ask(vhost: &Vhost<'_>, query: &str) -> Answer {
    let path = format!("{}?{query}", vhost.path("queues", ""));
    vhost.http.send("GET", &path, None)
}

#[track_caller]
fn names(vhost: &Vhost<'_>, query: &str) -> Vec<Json> {
    let answer = ask(vhost, query).body;
    let items = answer.get("items").unwrap_or(&answer);
    let items = items.as_array().expect("A list.").iter();
    items.map(|item| item["name"].clone()).collect()
}

#[test]
fn a_page_reports_item_and_page_counts() {
    conformance_in_vhost(with_queues(|vhost| {
        let received = ask(
            vhost,
            "page=2&page_size=2&name=page-&columns=name&sort=name",
        )
        .body;
        let wanted = json!({"filtered_count": 5, "item_count": 2, "page": 2, "page_count": 3,
            "page_size": 2, "total_count": 6, "items": [{"name": "page-c"}, {"name": "page-d"}]});
        assert_eq!(received, wanted);
    }));
}

#[test]
fn without_a_page_a_list_is_a_plain_array() {
    conformance_in_vhost(with_queues(|vhost| {
        assert_eq!(
            ask(vhost, "page_size=2&columns=name")
                .body
                .as_array()
                .map(Vec::len),
            Some(6)
        );
    }));
}

#[test]
fn a_page_after_the_last_is_refused() {
    conformance_in_vhost(with_queues(|vhost| {
        let answer = ask(vhost, "page=9&page_size=2");
        let reason = json!("Page out of range, page: 9 page size: 2, len: 6");
        assert_eq!(answer.refusal(), (400, "page_out_of_range", &reason));
    }));
}

// rabbitmq: clients may request pages until one is empty.
#[test]
fn the_page_after_a_full_last_one_is_empty() {
    conformance_in_vhost(with_queues(|vhost| {
        let received = ask(vhost, "page=4&page_size=2").body;
        assert_eq!(
            (&received["items"], &received["page_count"]),
            (&json!([]), &json!(3))
        );
    }));
}

#[test]
fn invalid_page_parameters_are_refused() {
    conformance_in_vhost(|vhost| {
        let invalid = |query: &str, shown: &str| {
            let reason = json!(format!("Invalid pagination parameters: {shown}"));
            let answer = ask(vhost, query);
            assert_eq!(
                answer.refusal(),
                (400, "invalid_pagination_parameters", &reason)
            );
        };
        invalid("page=1&page_size=501", "page number 1, page size 501");
        invalid("page=-1&page_size=2", "page number -1, page size 2");
        let reason = json!("Pagination parameters are invalid");
        assert_eq!(
            ask(vhost, "page=x").refusal(),
            (400, "bad_request", &reason)
        );
    });
}

#[test]
fn the_name_filter_matches_substrings_ignoring_case() {
    conformance_in_vhost(with_queues(|vhost| {
        assert_eq!(names(vhost, "page=1&name=AGE-A&columns=name"), ["page-a"]);
        assert_eq!(names(vhost, "page=1&name=nothing&columns=name"), [""; 0]);
    }));
}

#[test]
fn the_name_filter_may_be_a_regex() {
    conformance_in_vhost(with_queues(|vhost| {
        let matching = names(
            vhost,
            "page=1&name=%5Epage-%5Bab%5D%24&use_regex=true&sort=name",
        );
        assert_eq!(matching, ["page-a", "page-b"]);
        assert_eq!(
            names(vhost, "page=1&name=%5EPAGE-A&use_regex=true"),
            ["page-a"]
        );
        let broken = ask(vhost, "page=1&name=(&use_regex=true");
        assert_eq!((broken.status, &broken.body["items"]), (200, &json!([])));
    }));
}

// kedacore/keda sends this query.
#[test]
fn a_regex_query_without_pagination_still_returns_items() {
    conformance_in_vhost(with_queues(|vhost| {
        let query = "page=1&use_regex=true&pagination=false&name=%5Epage&page_size=100";
        let received = ask(vhost, query).body;
        assert_eq!(all(&received["items"], "name").len(), 5);
    }));
}

#[test]
fn lists_are_sorted_by_any_field() {
    conformance_in_vhost(with_queues(|vhost| {
        let reverse = names(vhost, "sort=name&sort_reverse=true&columns=name");
        assert_eq!(reverse.first(), Some(&json!("page-e")));
        assert_eq!(reverse.last(), Some(&json!("other")));
        assert_eq!(names(vhost, "sort=no_such_field&columns=name").len(), 6);
    }));
}

#[test]
fn columns_leave_only_what_is_asked_for() {
    conformance_in_vhost(with_queues(|vhost| {
        let query = "page=1&columns=name,arguments.x-queue-type,bogus&name=other";
        let wanted = json!([{"name": "other", "arguments": {"x-queue-type": "classic"}}]);
        assert_eq!(ask(vhost, query).body["items"], wanted);
    }));
}

// rabbitmq: what monitoring scripts ask for
#[test]
fn columns_select_fields_inside_arrays() {
    conformance_in_vhost(|vhost| {
        let ask = |query: &str| vhost.http.get(query);
        let whole = ask("/api/overview")["listeners"].clone();
        let wanted: Vec<_> = whole.as_array().into_iter().flatten().collect();
        let wanted: Vec<_> = wanted
            .iter()
            .map(|listener| json!({"port": listener["port"], "protocol": listener["protocol"]}))
            .collect();
        let received = ask("/api/overview?columns=listeners.port,listeners.protocol");
        assert_eq!(received, json!({ "listeners": wanted }));
    });
}

#[test]
fn resource_lists_support_pagination() {
    conformance_in_vhost(|vhost| {
        for path in [
            "/api/exchanges",
            "/api/connections",
            "/api/channels",
            "/api/users",
            &vhost.path("queues", ""),
            &vhost.path("exchanges", ""),
        ] {
            let received = vhost.http.get(&format!("{path}?page=1&page_size=5"));
            assert!(
                received["items"].is_array() && received["page_count"].is_u64(),
                "{path}: {received}"
            );
        }
    });
}

#[test]
fn a_page_out_of_range_reports_the_filtered_count() {
    conformance_in_vhost(with_queues(|vhost| {
        let reason = "Page out of range, page: 2 page size: 100, len: 5";
        let refused = ask(vhost, "page=2&name=page-");
        let wanted = (400, "page_out_of_range", &json!(reason));
        assert_eq!(refused.refusal(), wanted);
    }));
}

#[test]
fn connections_and_channels_of_one_vhost_are_not_paginated() {
    conformance_in_vhost(|vhost| {
        for list in ["connections", "channels"] {
            let path = format!("{}?page=1", vhost.path("vhosts", list));
            assert_eq!(vhost.http.get(&path), json!([]), "{list}");
        }
    });
}
