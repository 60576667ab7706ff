//! Routes that hash a password, for definitions that are written by hand.

use auth::{HashedPassword, HashingAlgorithm};
use axum::Json;
use serde_json::{Value, json};

use super::RouteTable;
use crate::error::{ApiError, Result};
use crate::http::json_body::Body;
use crate::http::methods::{get, post};
use crate::http::path_params::Path;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/auth/hash_password",
            post(of_body).without_general_record(),
        )
        .route("/auth/hash_password/{password}", get(of_path))
}

// rabbitmq: 4.4
async fn of_body(body: Body) -> Result<Json<Value>> {
    body.require(&["password"])?;
    let password = body.get("password").and_then(Value::as_str);
    let password = password.ok_or_else(|| ApiError::bad_request("password must be a string"))?;
    Ok(hashed(password))
}

// rabbitmq: up to 4.3
async fn of_path(Path(password): Path<String>) -> Json<Value> {
    hashed(&password)
}

fn hashed(password: &str) -> Json<Value> {
    let hash = HashedPassword::new(HashingAlgorithm::default(), password.as_bytes());
    Json(json!({"ok": hash.to_string()}))
}
