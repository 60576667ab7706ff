//! Routes that hash a password, for definitions that are written by hand.

use auth::HashedPassword;
use axum::Json;
use axum::extract::State;
use serde_json::{Value, json};

use super::RouteTable;
use crate::base::blocking::run_blocking;
use crate::error::{ApiError, Result};
use crate::http::json_body::Body;
use crate::http::methods::{get, post};
use crate::http::path_params::Path;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/auth/hash_password",
            post(of_body).without_general_record(),
        )
        .route("/auth/hash_password/{password}", get(of_path))
}

// rabbitmq: 4.4
async fn of_body(State(api): State<Api>, body: Body) -> Result<Json<Value>> {
    body.require(&["password"])?;
    let password = body.get("password").and_then(Value::as_str);
    let password = password.ok_or_else(|| ApiError::bad_request("password must be a string"))?;
    hashed(&api, password.to_owned()).await
}

// rabbitmq: up to 4.3
async fn of_path(Path(password): Path<String>, State(api): State<Api>) -> Result<Json<Value>> {
    hashed(&api, password).await
}

async fn hashed(api: &Api, password: String) -> Result<Json<Value>> {
    let configured = api.options().hashing_algorithm;
    let algorithm = configured.for_cluster(&api.broker().metadata());
    run_blocking(move || {
        let hash = HashedPassword::new(algorithm, password.as_bytes());
        Ok(Json(json!({"ok": hash.to_string()})))
    })
    .await
}
