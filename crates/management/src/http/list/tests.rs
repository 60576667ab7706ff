use axum::body::to_bytes;

use super::*;

fn query(pairs: &[(&str, &str)]) -> ListQuery {
    ListQuery {
        pairs: pairs
            .iter()
            .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
            .collect(),
        memory: None,
    }
}

async fn list(pairs: &[(&str, &str)], names: &[&str]) -> Result<Value> {
    let rows: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let show = |name: &String| json!({"name": name, "size": {"is": name.len()}});
    let response = query(pairs).respond(rows, |name| name.as_str(), show)?;
    let bytes = to_bytes(response.into_body(), usize::MAX)
        .await
        .expect("a body");
    Ok(serde_json::from_slice(&bytes).expect("JSON"))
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
async fn without_a_page_the_whole_list_is_answered() {
    let all = list(&[], &["b", "a"]).await.expect("a list");
    assert_eq!(names(&all), ["b", "a"]);
}

#[tokio::test]
async fn a_page_has_the_filtered_count_and_the_total_count() {
    let pairs = [("page", "2"), ("page_size", "2"), ("name", "x")];
    let page = list(&pairs, &["x1", "y", "x2", "x3"])
        .await
        .expect("a page");
    assert_eq!(names(&page), ["x3"]);
    let counts = [
        "total_count",
        "filtered_count",
        "item_count",
        "page",
        "page_count",
        "page_size",
    ]
    .map(|key| page[key].as_u64().expect("a count"));
    assert_eq!(counts, [4, 3, 1, 2, 2, 2]);
}

#[tokio::test]
async fn expressions_filter_and_broken_ones_find_nothing() {
    let pairs = [("page", "1"), ("name", "^x[12]$"), ("use_regex", "true")];
    let page = list(&pairs, &["x1", "ax1", "x2", "x3"])
        .await
        .expect("a page");
    assert_eq!(names(&page), ["x1", "x2"]);
    let pairs = [("page", "1"), ("name", "("), ("use_regex", "true")];
    let page = list(&pairs, &["x1"]).await.expect("a page");
    assert!(names(&page).is_empty());
}

#[tokio::test]
async fn lists_are_sorted_by_nested_fields_in_both_directions() {
    let pairs = [("sort", "size.is"), ("sort_reverse", "true")];
    let sorted = list(&pairs, &["aa", "b", "cccc"]).await.expect("a list");
    assert_eq!(names(&sorted), ["cccc", "aa", "b"]);
}

#[tokio::test]
async fn a_list_sorted_by_a_key_shows_only_the_rows_of_its_page() {
    let rendered = std::cell::Cell::new(0);
    let show = |name: &&str| {
        rendered.set(rendered.get() + 1);
        json!({"name": name})
    };
    let key = |name: &&str, field: &str| (field == "length").then(|| json!(name.len()));
    let query = query(&[("page", "1"), ("page_size", "1"), ("sort", "length")]);
    let response = query.respond_keyed(vec!["ccc", "a", "bb"], |name| name, show, key);
    let body = response.expect("a page").into_body();
    let bytes = to_bytes(body, usize::MAX).await.expect("a body");
    let page: Value = serde_json::from_slice(&bytes).expect("JSON");
    assert_eq!((names(&page), rendered.get()), (vec!["a"], 1));
}

#[tokio::test]
async fn columns_parameter_keeps_only_the_requested_fields() {
    let rendered = list(&[("columns", "size.is,none")], &["aa"])
        .await
        .expect("a list");
    assert_eq!(rendered, json!([{"size": {"is": 2}}]));
}

#[tokio::test]
async fn pages_beyond_the_end_and_bad_numbers_are_refused() {
    let refused = list(&[("page", "3")], &["a"]).await;
    let reason = "Page out of range, page: 3 page size: 100, len: 1";
    assert_eq!(
        refused,
        Err(ApiError::BadRequest {
            error: "page_out_of_range",
            reason: reason.into()
        })
    );
    assert!(
        list(&[("page", "1"), ("page_size", "501")], &["a"])
            .await
            .is_err()
    );
    assert!(list(&[("page", "one")], &["a"]).await.is_err());
    assert!(list(&[("page", "1")], &[]).await.is_ok());
}

async fn json_of(response: Response) -> Value {
    let bytes = to_bytes(response.into_body(), usize::MAX).await;
    serde_json::from_slice(&bytes.expect("a body")).expect("JSON")
}

#[tokio::test]
async fn a_list_that_rabbitmq_does_not_paginate_has_pages_on_request() {
    let consumers = |pairs: &[(&str, &str)]| {
        let show = |queue: &&str| json!({"consumer_tag": "tag", "queue": {"name": queue}});
        query(pairs).respond_unpaged(vec!["orders", "audit", "orders.dead"], show)
    };
    let all = json_of(consumers(&[("page", "1"), ("name", "ORDERS")])).await;
    assert_eq!(all.as_array().map(Vec::len), Some(3));
    let pairs = [("paged", "true"), ("page_size", "1"), ("name", "ORDERS")];
    let page = json_of(consumers(&pairs)).await;
    assert_eq!(page["items"][0]["queue"]["name"], "orders");
    assert_eq!(page["page_count"], 2);
    assert_eq!(consumers(&[("paged", "true"), ("page", "0")]).status(), 400);
}

#[tokio::test]
async fn filters_compare_whole_fields_and_all_must_hold() {
    let rows = ["ab", "abc", "cd"];
    let short = list(&[("filter", "size.is=2")], &rows).await;
    assert_eq!(names(&short.expect("a list")), ["ab", "cd"]);
    let both = list(&[("filter", "size.is=2"), ("filter", "name=ab")], &rows).await;
    assert_eq!(names(&both.expect("a list")), ["ab"]);
    let unset = list(&[("filter", "policy=null")], &rows).await;
    assert_eq!(names(&unset.expect("a list")), rows);
    assert!(list(&[("filter", "name")], &rows).await.is_err());
    assert!(list(&[("filter", "name=ab"); 9], &rows).await.is_err());
}
