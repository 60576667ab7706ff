//! The steps, bounds and permissions of the search for a message.

use management_api::SearchReport;
use serde_json::json;

use crate::support::{Http, TestServer};

/// Runs all steps of a search in `/`.
async fn search(http: &Http, query: &str) -> SearchReport {
    let (mut report, mut cursor) = (SearchReport::default(), String::new());
    loop {
        let step = http
            .get_json(&format!("/api/search/%2F?{query}{cursor}"))
            .await;
        report.append(serde_json::from_value(step).expect("a report"));
        match &report.cursor {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return report,
        }
    }
}

/// Publishes messages whose ids count from 0. Their header `n` is 7, as a number or a string.
async fn publish(http: &Http, queue: &str, count: usize) {
    for id in 0..count {
        let seven = if id == 0 { json!("7") } else { json!(7) };
        let message = json!({
            "properties": {"message_id": id.to_string(), "headers": {"n": seven}},
            "routing_key": queue, "payload": "x", "payload_encoding": "string",
        });
        http.post_json("/api/exchanges/%2F/amq.default/publish", message)
            .await;
    }
}

fn places(report: &SearchReport) -> Vec<&str> {
    Vec::from_iter(report.messages.iter().map(|found| found.name.as_str()))
}

fn gaps(report: &SearchReport) -> Vec<(&str, u64)> {
    Vec::from_iter(
        report
            .not_covered
            .iter()
            .map(|gap| (gap.kind.as_str(), gap.count)),
    )
}

#[tokio::test]
async fn steps_find_each_message_once_and_stop_at_the_depth() {
    let server = TestServer::start().await;
    let admin = server.admin();
    for kind in ["classic", "stream"] {
        admin.declare(kind, json!({"x-queue-type": kind})).await;
        publish(&admin, kind, 102).await;
    }
    let first = admin.get_json("/api/search/%2F?header=n=7").await;
    assert!(first["messages"].as_array().expect("a list").len() <= 100);
    let all = search(&admin, "header=n=7&depth=102").await;
    assert_eq!(places(&all), [["classic"; 102], ["stream"; 102]].concat());
    assert_eq!((all.messages_examined, all.queues_done), (204, 2));
    assert!(all.not_covered.is_empty(), "{:?}", all.not_covered);

    for (id, queue) in [(0, "classic"), (101, "stream")] {
        let bounded = search(&admin, &format!("message_id={id}&depth=101")).await;
        assert_eq!(places(&bounded), [queue]);
        assert_eq!(gaps(&bounded), [("depth", 2)]);
    }
}

#[tokio::test]
async fn messages_and_removals_need_the_read_permission() {
    let server = TestServer::start().await;
    let (admin, user) = (server.admin(), server.add_user("ann", "management").await);
    let only_open = json!({"configure": "", "write": "", "read": "^open$"});
    admin.update("/api/permissions/%2F/ann", only_open).await;
    admin.declare_plain("open").await;
    admin.declare("closed", json!({"x-max-length": 1})).await;
    for queue in ["open", "closed", "closed"] {
        publish(&admin, queue, 1).await;
    }
    let all = search(&admin, "message_id=0").await;
    assert_eq!((all.messages.len(), all.removals.len()), (2, 1));
    let own = search(&user, "message_id=0").await;
    assert_eq!((places(&own), own.removals.len()), (vec!["open"], 0));
    assert_eq!(gaps(&own), [("no_permission", 1)]);
    user.expect_get(401, "/api/search/%2F?queue=closed").await;

    // The history has no headers.
    let in_vhost = search(&admin, "header=n=7").await;
    assert_eq!(gaps(&in_vhost), [("unidentified_removals", 1)]);
    let in_queue = search(&admin, "header=n=7&queue=closed").await;
    assert!(!in_queue.removals[0].certain);
}

#[tokio::test]
async fn a_cursor_does_not_reach_into_another_vhost() {
    let server = TestServer::start().await;
    let admin = server.admin();
    admin.declare_plain("q").await;
    publish(&admin, "q", 101).await;
    admin.create("/api/vhosts/other", json!({})).await;
    let first = admin.get_json("/api/search/%2F?header=n=7").await;
    let cursor = first["cursor"].as_str().expect("a cursor");
    let path = format!("/api/search/other?header=n=7&cursor={cursor}");
    assert_eq!(admin.get_json(&path).await["messages_examined"], 0);
}

#[tokio::test]
async fn an_invalid_search_is_refused() {
    let server = TestServer::start().await;
    let (long, many) = (
        format!("message_id={}", "a".repeat(1025)),
        "header=a=b&".repeat(9),
    );
    let admin = server.admin();
    for query in [
        "",
        "header=a",
        "queue=a&exchange=b",
        "message_id=a&depth=0",
        "message_id=a&cursor=x",
        long.as_str(),
        many.as_str(),
    ] {
        admin
            .expect_get(400, &format!("/api/search/%2F?{query}"))
            .await;
    }
    admin.expect_get(404, "/api/search/%2F?queue=missing").await;
}
