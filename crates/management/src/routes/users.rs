//! Routes for users.

use std::collections::BTreeSet;

use auth::{HashedPassword, HashingAlgorithm};
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use broker_core::UserName;
use broker_core::definitions::parse_tags;
use broker_core::grants::has_administrator_tag;
use broker_core::metadata::MetadataChange;
use management_api::User;
use serde_json::{Value, json};

use super::{RouteTable, delete_status, put_status};
use crate::access::Caller;
use crate::base::blocking::run_blocking;
use crate::error::{ApiError, Result};
use crate::http::json_body::{Body, LargeBody, decode_base64};
use crate::http::list::ListQuery;
use crate::http::methods::{get, post};
use crate::http::path_params::Path;
use crate::render;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route("/users", get(list).returns_pages::<User>())
        .route("/users/without-permissions", get(without_permissions))
        .route("/users/bulk-delete", post(bulk_delete))
        .route(
            "/users/{user}",
            get(one).returns::<User>().put(put).delete(delete),
        )
        .route("/users/{user}/permissions", get(permissions))
        .route("/users/{user}/topic-permissions", get(topic_permissions))
}

async fn list(query: ListQuery, State(api): State<Api>) -> Result<Response> {
    let metadata = api.broker().metadata();
    let rows = metadata
        .users()
        .map(|(name, user)| render::user(name, user, metadata.user_limits(name)));
    query.respond(rows.collect(), |user| &user.name, render::json)
}

async fn without_permissions(query: ListQuery, State(api): State<Api>) -> Result<Response> {
    let metadata = api.broker().metadata();
    let permitted: BTreeSet<&UserName> = metadata.permissions().map(|(user, _, _)| user).collect();
    let has_none = |name: &UserName| !permitted.contains(name);
    let rows = metadata
        .users()
        .filter(|(name, _)| has_none(name))
        .map(|(name, user)| render::user(name, user, metadata.user_limits(name)));
    query.respond(rows.collect(), |user| &user.name, render::json)
}

async fn one(
    Path(user): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let name = UserName::new(user);
    let metadata = api.broker().metadata();
    let user = metadata.user(&name).ok_or(ApiError::ObjectNotFound)?;
    Ok(query.respond_one(render::json(&render::user(
        &name,
        user,
        metadata.user_limits(&name),
    ))))
}

async fn put(
    caller: Caller,
    Path(user): Path<String>,
    State(api): State<Api>,
    body: Body,
) -> Result<StatusCode> {
    let user = UserName::new(user);
    if is_protected(&api, &user) {
        return Err(protected());
    }
    let algorithm = algorithm_of(&body, api.options().hashing_algorithm)?;
    let algorithm = algorithm.for_cluster(&api.broker().metadata());
    // The hash can be slow on purpose.
    let hashed = run_blocking(move || Ok((credentials(&body, algorithm)?, body)));
    let ((password_hash, hashing_algorithm), body) = hashed.await?;
    let tags = tags(&body)?;
    if !can_administer(&tags, &password_hash) {
        check_no_lockout(&api, &caller, std::slice::from_ref(&user))?;
    }
    let outcome = api
        .apply(MetadataChange::PutUser {
            user: user.clone(),
            password_hash,
            hashing_algorithm,
            tags,
        })
        .await?;
    if let Some(limits) = body.policy_value("limits")? {
        api.apply(MetadataChange::SetUserLimits { user, limits })
            .await?;
    }
    Ok(put_status(&outcome))
}

fn can_administer(tags: &[Box<str>], password_hash: &str) -> bool {
    !password_hash.is_empty() && has_administrator_tag(tags)
}

/// Refuses a change that takes the administration from these users, if the caller is one of them and
/// no other administrator could log in. The holder of the operator key needs no user.
fn check_no_lockout(api: &Api, caller: &Caller, losing: &[UserName]) -> Result<()> {
    let Some(user) = caller.stored_user().filter(|_| !caller.is_operator) else {
        return Ok(());
    };
    let metadata = api.broker().metadata();
    let administrators: Vec<&UserName> = metadata
        .users()
        .filter(|(_, record)| can_administer(&record.tags, &record.password_hash))
        .map(|(name, _)| name)
        .collect();
    if administrators.contains(&user) && administrators.iter().all(|name| losing.contains(name)) {
        return Err(ApiError::bad_request(format!(
            "after this change of user '{user}', no administrator could log in; first give another \
             user a password and the tag administrator"
        )));
    }
    Ok(())
}

/// Returns whether the user has the tag `protected`, which forbids changing or deleting it through
/// these routes. A definitions import can still change the user, which is how the tag is removed.
// rabbitmq: management 4.2, tag `protected`
fn is_protected(api: &Api, user: &UserName) -> bool {
    let metadata = api.broker().metadata();
    let found = metadata.user(user);
    found.is_some_and(|user| user.tags.iter().any(|tag| &**tag == "protected"))
}

fn protected() -> ApiError {
    ApiError::bad_request("Protected users cannot be modified via the HTTP API")
}

/// Returns the tags in the body. Older tools send a boolean `administrator` field instead.
// rabbitmq: management, PUT of a user
fn tags(body: &Body) -> Result<Vec<Box<str>>> {
    match (body.policy_value("tags")?, body.get("administrator")) {
        (Some(tags), _) => Ok(parse_tags(&tags)),
        (None, Some(_)) if body.flag("administrator")? => Ok(vec!["administrator".into()]),
        (None, Some(_)) => Ok(Vec::new()),
        (None, None) => Err(ApiError::bad_request("tags_not_present")),
    }
}

/// Returns the algorithm that the body names, or else the `configured` one, or SHA-256 for a hash of
/// another length.
fn algorithm_of(body: &Body, configured: HashingAlgorithm) -> Result<HashingAlgorithm> {
    Ok(match body.text("hashing_algorithm")? {
        Some(name) => name
            .parse()
            .map_err(|_| ApiError::bad_request(json!(["unknown_hashing_algorithm", name])))?,
        None => match body.text("password_hash")? {
            Some(hash) if configured.decode(hash).is_err() => HashingAlgorithm::default(),
            _ => configured,
        },
    })
}

/// Returns the password hash to store and the name of its algorithm. Without a password the hash is
/// empty, which disables password login.
fn credentials(body: &Body, algorithm: HashingAlgorithm) -> Result<(Box<str>, Box<str>)> {
    // rabbitmq: management, PUT of a user
    if body.get("password").is_some() && body.get("password_hash").is_some() {
        return Err(ApiError::bad_request(
            "both_password_and_password_hash_are_provided",
        ));
    }
    let hash = if let Some(hash) = body.text("password_hash")? {
        decode_base64(hash)?;
        hash.split_ascii_whitespace().collect()
    } else {
        match body.text("password")? {
            Some(password) if !password.is_empty() => {
                HashedPassword::new(algorithm, password.as_bytes()).to_string()
            }
            _ => String::new(),
        }
    };
    Ok((hash.into(), algorithm.name().into()))
}

async fn delete(
    caller: Caller,
    Path(user): Path<String>,
    State(api): State<Api>,
) -> Result<StatusCode> {
    let user = UserName::new(user);
    if is_protected(&api, &user) {
        return Err(protected());
    }
    check_no_lockout(&api, &caller, std::slice::from_ref(&user))?;
    delete_status(&api.apply(MetadataChange::DeleteUser { user }).await?)
}

async fn bulk_delete(
    caller: Caller,
    State(api): State<Api>,
    LargeBody(body): LargeBody,
) -> Result<StatusCode> {
    body.require(&["users"])?;
    let Some(Value::Array(users)) = body.get("users") else {
        return Err(ApiError::bad_request("users must be an array of names"));
    };
    // rabbitmq: unknown and protected users are skipped
    let names = users.iter().filter_map(Value::as_str).map(UserName::new);
    let users: Vec<UserName> = names.filter(|user| !is_protected(&api, user)).collect();
    check_no_lockout(&api, &caller, &users)?;
    for user in users {
        api.apply(MetadataChange::DeleteUser { user }).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

async fn permissions(
    Path(user): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let name = UserName::new(user);
    let metadata = api.broker().metadata();
    metadata.user(&name).ok_or(ApiError::ObjectNotFound)?;
    let of_user = metadata.permissions().filter(|(user, _, _)| **user == name);
    let rows = of_user.map(|(user, vhost, record)| render::permission(user, vhost, record));
    Ok(query.respond_unpaged(rows.collect(), render::json))
}

async fn topic_permissions(
    Path(user): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let name = UserName::new(user);
    let metadata = api.broker().metadata();
    metadata.user(&name).ok_or(ApiError::ObjectNotFound)?;
    let of_user = metadata
        .topic_permissions()
        .filter(|(user, _, _, _)| **user == name);
    let rows = of_user.map(|(u, v, x, record)| render::topic_permission(u, v, x, record));
    Ok(query.respond_unpaged(rows.collect(), render::json))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(json: &str) -> Body {
        Body::parse(json.as_bytes()).expect("an object")
    }

    fn credentials(body: &Body) -> Result<(Box<str>, Box<str>)> {
        super::credentials(body, HashingAlgorithm::default())
    }

    #[test]
    fn a_password_is_stored_as_a_salted_hash() {
        let (hash, algorithm) = credentials(&body(r#"{"password":"secret"}"#)).expect("a hash");
        assert_eq!(&*algorithm, "rabbit_password_hashing_sha256");
        let stored = HashedPassword::parse(HashingAlgorithm::default(), &hash).expect("readable");
        assert!(stored.matches(b"secret") && !stored.matches(b"other"));
    }

    #[test]
    fn an_empty_or_missing_password_allows_no_login() {
        for json in [r#"{"password":""}"#, "{}", r#"{"password_hash":""}"#] {
            assert_eq!(
                credentials(&body(json)).map(|(hash, _)| hash),
                Ok("".into()),
                "{json}"
            );
        }
    }

    #[test]
    fn password_and_password_hash_together_are_refused() {
        let refused = credentials(&body(r#"{"password":"secret","password_hash":""}"#));
        let reason = "both_password_and_password_hash_are_provided";
        assert_eq!(refused, Err(ApiError::bad_request(reason)));
    }

    #[test]
    fn a_hash_may_have_line_ends() {
        let (hash, _) = credentials(&body(r#"{"password_hash":"kI3G\nkI3G\n"}"#)).expect("a hash");
        assert_eq!(&*hash, "kI3GkI3G");
    }

    #[test]
    fn a_hash_that_is_not_base64_is_refused() {
        let refused = credentials(&body(r#"{"password_hash":"***"}"#));
        assert_eq!(
            refused,
            Err(ApiError::bad_request(json!(["not_base64", "***"])))
        );
    }
}
