//! The management API and the metrics as tools use them: status codes, shapes, and what a request
//! does to the broker. Each test has a virtual host for itself.

mod bindings;
mod clients;
mod credentials;
mod definitions;
mod exchanges;
mod limits;
mod lists;
mod messages;
mod metrics;
mod node;
mod operator_policies;
mod paths;
mod permissions;
mod policies;
mod policy_effects;
mod policy_rules;
mod queues;
mod tools;
mod topic_permissions;
mod users;
mod vhosts;

use integration_tests::http::Answer;
use serde_json::{Value as Json, json};

/// Asserts the 404 response for a missing resource.
#[track_caller]
fn expect_missing(answer: &Answer) {
    let wanted = (404, "Object Not Found", &json!("Not Found"));
    assert_eq!(answer.refusal(), wanted);
}

/// Asserts a 400 response with this reason.
#[track_caller]
fn expect_bad(answer: &Answer, reason: &str) {
    assert_eq!(answer.refusal(), (400, "bad_request", &json!(reason)));
}

/// Asserts the 401 response for insufficient permissions.
#[track_caller]
fn expect_unauthorised(answer: &Answer, reason: &str) {
    assert_eq!(answer.refusal(), (401, "not_authorised", &json!(reason)));
}

/// Returns `field` of each item in `list`, sorted.
fn all(list: &Json, field: &str) -> Vec<Json> {
    let items = list.as_array().into_iter().flatten();
    let mut found: Vec<Json> = items.map(|item| item[field].clone()).collect();
    found.sort_by_key(Json::to_string);
    found
}

/// Returns an object with only the named fields of `item`.
fn fields(item: &Json, names: &[&str]) -> Json {
    let names = names.iter();
    names
        .map(|name| ((*name).to_owned(), item[*name].clone()))
        .collect()
}
