//! Routes for exporting and importing definitions.

mod plan;
mod simulation;

use std::hash::{DefaultHasher, Hash, Hasher};

use auth::{HashingAlgorithm, hash_definitions};
use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use broker_core::consequences::Consent;
use broker_core::definitions::{
    Definitions, ExporterInfo, ImportError, ImportNote, ImportPlan, ImportReport, ImportedObject,
    ParameterDefinition, unknown_fields,
};
use broker_core::metadata::{FileDefaults, Metadata, MetadataChange, ParameterAuthor};
use broker_core::policy_value::PolicyValue;
use broker_core::{Refusal, UserName, VhostName, secrets};
use management_api::{ImportItem, encoded};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::RouteTable;
use super::change::{Draft, turn_to_copy};
use crate::access::Caller;
use crate::base::blocking::run_blocking;
use crate::error::{ApiError, Result};
use crate::http::flags::Flags;
use crate::http::json_body::decode_base64;
use crate::http::list::ListQuery;
use crate::http::methods::get;
use crate::http::operation_spec::QueryParameter;
use crate::http::path_params::Path;
use crate::http::raw_body::{LARGE_BYTES_MAX, RequestBody};
use crate::state::Api;

const EXPORT_QUERY: &[QueryParameter] = &[
    QueryParameter {
        name: "file_links",
        json_type: "boolean",
        description: "Also list the shovels and upstreams that files define. The value is `null` for one \
                  that has credentials or belongs to a node's configuration.",
    },
    QueryParameter {
        name: "vhost_defaults",
        json_type: "boolean",
        description: "Also list the defaults of all virtual hosts in one section, as `sluicectl policy export` \
                  reads them. An import reads only each virtual host's `sluicemq_defaults`.",
    },
];

const IMPORT_QUERY: &[QueryParameter] = &[QueryParameter {
    name: "report",
    json_type: "boolean",
    description: "Return the report even if the import is complete. Otherwise a complete import \
                  returns 204 without a body.",
}];

pub(super) fn paths() -> RouteTable {
    plan::paths()
        .route(
            "/definitions",
            get(export)
                .with_query(EXPORT_QUERY)
                .post(import)
                .with_query(IMPORT_QUERY)
                .returns::<management_api::ImportReport>(),
        )
        .route(
            "/definitions/{vhost}",
            get(export_vhost)
                .with_query(EXPORT_QUERY)
                .post(import_vhost)
                .with_query(IMPORT_QUERY)
                .returns::<management_api::ImportReport>(),
        )
}

fn exporter(api: &Api) -> ExporterInfo {
    let options = api.options();
    ExporterInfo {
        rabbitmq_version: options.rabbitmq_version.clone(),
        product_name: options.product_name.clone(),
        product_version: options.product_version.clone(),
        cluster_name: api.cluster_name(),
    }
}

async fn export(query: ListQuery, headers: HeaderMap, State(api): State<Api>) -> Result<Response> {
    let turn = turn_to_copy(&api).await;
    run_blocking(move || {
        let (_turn, exporter) = (turn, exporter(&api));
        let mut definitions = Definitions::of_cluster(&api.broker().metadata(), &exporter);
        if query.is_on("file_links") {
            add_file_links(&api.broker().metadata(), &mut definitions);
        }
        export_response(&api, &definitions, &query, &headers)
    })
    .await
}

/// Adds the links that files define. The secrets in those files are never sent over HTTP.
fn add_file_links(metadata: &Metadata, definitions: &mut Definitions) {
    let only_vhost = definitions.original_vhost_name.as_ref();
    let all = metadata.vhosts().flat_map(|vhost| vhost.parameters());
    for link in
        all.filter(|own| own.author.is_file() && only_vhost.is_none_or(|name| *name == own.vhost))
    {
        let is_shown = link.author == ParameterAuthor::PolicyFiles
            && matches!(&link.value, PolicyValue::Map(keys)
                if keys.iter().all(|(key, own)| !secrets::is_secret_link_entry(key, own)));
        let value = if is_shown {
            link.value.clone()
        } else {
            PolicyValue::Null
        };
        let vhost = only_vhost.is_none().then(|| link.vhost.clone());
        let parameter = ParameterDefinition::new(vhost, &link.component, &link.name, value);
        definitions
            .parameters
            .get_or_insert_default()
            .push(parameter);
    }
}

/// Definitions, and the section of the option `vhost_defaults`.
#[derive(Serialize)]
struct Export<'a> {
    #[serde(flatten)]
    definitions: &'a Definitions,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    vhost_defaults: Vec<FileDefaults>,
}

fn vhost_defaults(metadata: &Metadata, only_vhost: Option<&VhostName>) -> Vec<FileDefaults> {
    metadata
        .vhosts()
        .filter(|own| {
            !own.defaults().is_empty() && only_vhost.is_none_or(|name| name == own.name())
        })
        .map(|own| FileDefaults {
            vhost: own.name().clone(),
            definition: PolicyValue::Map(Vec::from_iter(own.defaults().clone())),
        })
        .collect()
}

/// Builds the response of an export. It has an `ETag`, so that a client can skip an unchanged
/// export. If the query gives a file name, it is sent as an attachment with that name.
// rabbitmq: etag and if-none-match; the parameter `download`
fn export_response(
    api: &Api,
    definitions: &Definitions,
    query: &ListQuery,
    request_headers: &HeaderMap,
) -> Result<Response> {
    let broken = |why: String| ApiError::Internal(format!("failed to export definitions: {why}"));
    let mut export = Export {
        definitions,
        vhost_defaults: Vec::new(),
    };
    if query.is_on("vhost_defaults") {
        let only_vhost = definitions.original_vhost_name.as_ref();
        export.vhost_defaults = vhost_defaults(&api.broker().metadata(), only_vhost);
    }
    let json = serde_json::to_vec(&export).map_err(|error| broken(error.to_string()))?;
    let mut hasher = DefaultHasher::new();
    json.hash(&mut hasher);
    let tag = HeaderValue::try_from(format!("\"{:016x}\"", hasher.finish()))
        .map_err(|error| broken(error.to_string()))?;
    let is_known = request_headers.get(header::IF_NONE_MATCH) == Some(&tag);
    let mut response = if is_known {
        StatusCode::NOT_MODIFIED.into_response()
    } else {
        ([(header::CONTENT_TYPE, "application/json")], json).into_response()
    };
    response.headers_mut().insert(header::ETAG, tag);
    let file = query.get("download").filter(|name| !name.is_empty());
    if let Some(file) = file
        && let Ok(disposition) =
            HeaderValue::from_bytes(format!("attachment; filename={file}").as_bytes())
    {
        response
            .headers_mut()
            .insert(header::CONTENT_DISPOSITION, disposition);
    }
    Ok(response)
}

async fn export_vhost(
    Path(vhost): Path<String>,
    query: ListQuery,
    headers: HeaderMap,
    State(api): State<Api>,
) -> Result<Response> {
    let turn = turn_to_copy(&api).await;
    run_blocking(move || {
        let (_turn, exporter) = (turn, exporter(&api));
        let vhost = VhostName::new(vhost);
        let definitions = Definitions::of_vhost(&api.broker().metadata(), &vhost, &exporter);
        let mut definitions = definitions.map_err(definitions_error)?;
        if query.is_on("file_links") {
            add_file_links(&api.broker().metadata(), &mut definitions);
        }
        export_response(&api, &definitions, &query, &headers)
    })
    .await
}

async fn import(
    caller: Caller,
    query: ListQuery,
    flags: Flags,
    State(api): State<Api>,
    body: RequestBody,
) -> Result<Response> {
    let body = body.read(LARGE_BYTES_MAX).await?;
    let user = caller.stored_user().cloned();
    let algorithm = api.options().hashing_algorithm;
    let read = move |metadata: &Metadata| {
        let (definitions, unknown) = parse(&body, metadata, algorithm)?;
        let mut plan = cluster_plan(&definitions, metadata, user.as_ref())?;
        plan.report.warnings.extend(unknown);
        Ok(plan)
    };
    run_import(&api, &caller, &query, &flags.consent, read).await
}

/// Checks the import whose changes `read` returns, and runs it.
async fn run_import(
    api: &Api,
    caller: &Caller,
    query: &ListQuery,
    consent: &Consent,
    read: impl FnOnce(&Metadata) -> Result<ImportPlan> + Send + 'static,
) -> Result<Response> {
    let (draft, plan) = Draft::new(api, move |before| {
        let plan = read(before)?;
        Ok((simulation::check(&plan, before.clone())?, plan))
    })
    .await?;
    let commit = apply(api, plan, caller.broker_user(), query.is_on("report"));
    // No preview could stop the import, and the response would not show it.
    if *consent == Consent::Any {
        drop(draft);
        return commit.await;
    }
    Ok(draft.commit(api, consent, commit).await?.0)
}

/// Returns the changes with which `author` imports definitions of the whole cluster.
fn cluster_plan(
    definitions: &Definitions,
    metadata: &Metadata,
    author: Option<&UserName>,
) -> Result<ImportPlan> {
    let mut plan = definitions.plan_import(metadata)?;
    if let Some(user) = author {
        plan.changes = with_access_for(user, plan.changes, |vhost| metadata.vhost(vhost).is_ok());
    }
    Ok(plan)
}

/// Grants `user` full permissions in each vhost that the changes create. Permissions for that user
/// in the definitions are applied later and take precedence.
// rabbitmq: a user who creates a vhost over HTTP gets access to it
fn with_access_for(
    user: &UserName,
    changes: Vec<MetadataChange>,
    exists: impl Fn(&VhostName) -> bool,
) -> Vec<MetadataChange> {
    let mut all = Vec::with_capacity(changes.len());
    for change in changes {
        let created = match &change {
            MetadataChange::PutVhost { vhost, .. } if !exists(vhost) => Some(vhost.clone()),
            _ => None,
        };
        all.push(change);
        all.extend(created.map(|vhost| MetadataChange::SetPermission {
            user: user.clone(),
            vhost,
            configure: ".*".into(),
            write: ".*".into(),
            read: ".*".into(),
        }));
    }
    all
}

async fn import_vhost(
    caller: Caller,
    Path(vhost): Path<String>,
    query: ListQuery,
    flags: Flags,
    State(api): State<Api>,
    body: RequestBody,
) -> Result<Response> {
    let vhost = VhostName::new(vhost);
    api.broker().metadata().vhost(&vhost)?;
    let body = body.read(LARGE_BYTES_MAX).await?;
    let algorithm = api.options().hashing_algorithm;
    let read = move |metadata: &Metadata| {
        let (definitions, unknown) = parse(&body, metadata, algorithm)?;
        let mut plan = definitions.plan_in(metadata, &vhost)?;
        plan.report.warnings.extend(unknown);
        Ok(plan)
    };
    run_import(&api, &caller, &query, &flags.consent, read).await
}

/// Parses definitions from a JSON body, or from the first part of a multipart form. Also returns
/// warnings about unknown fields.
fn parse(
    body: &[u8],
    metadata: &Metadata,
    algorithm: HashingAlgorithm,
) -> Result<(Definitions, Vec<ImportNote>)> {
    let json = first_part(body).unwrap_or(body);
    // RabbitMQ imports nothing and succeeds, which hides the failure that left the file empty.
    if json.is_empty() {
        return Err(ApiError::bad_request(
            "the definitions file is empty; check how it is generated",
        ));
    }
    // Some editors write a UTF-8 byte order mark.
    let json = json.trim_prefix(b"\xEF\xBB\xBF");
    if !json.trim_ascii_start().starts_with(b"{") {
        return Err(ApiError::bad_request("failed_to_parse_json"));
    }
    // Parse to a value first, so that the last of two duplicate sections wins.
    let parse_value = || crate::http::json::parse(json, "failed_to_parse_json");
    let unknown = serde_json::from_slice(json)
        .map(|value| unknown_fields(&value))
        .unwrap_or_default();
    let mut definitions: Definitions = serde_json::from_value(parse_value()?).map_err(|error| {
        // Parse again, because keeping the value would double the memory of every import.
        let entry = parse_value().ok().and_then(|value| malformed_entry(&value));
        ApiError::bad_request(entry.unwrap_or_else(|| error.to_string()))
    })?;
    hash_definitions(&mut definitions, algorithm.for_cluster(metadata), |name| {
        metadata.user(&UserName::new(name))
    });
    for user in definitions.users.iter().flatten() {
        decode_base64(&user.password_hash)?;
    }
    Ok((definitions, unknown))
}

/// Describes the first entry that cannot be read, with its position. Serde's error has none.
fn malformed_entry(definitions: &Value) -> Option<String> {
    for (section, entries) in definitions.as_object()? {
        let read = |entries: &[Value]| Definitions::deserialize(&json!({ section: entries })).err();
        // A key that does not hold a list is wrong as a whole.
        let Some(entries) = entries.as_array().filter(|_| read(&[]).is_none()) else {
            continue;
        };
        for (index, entry) in entries.iter().enumerate() {
            if let Some(error) = read(std::slice::from_ref(entry)) {
                return Some(format!("{section}[{index}]: {error}"));
            }
        }
    }
    None
}

/// Returns the content of the first part of a multipart body.
// rfc 2046, section 5.1.1
fn first_part(body: &[u8]) -> Option<&[u8]> {
    // A boundary has at most 70 characters; a longer one would make the search below quadratic.
    let line_end = find(&body[..body.len().min(256)], b"\r\n")?;
    let boundary = &body[..line_end];
    if !boundary.starts_with(b"--") {
        return None;
    }
    let head_end = find(body, b"\r\n\r\n")? + 4;
    let content = &body[head_end..];
    let closing = [b"\r\n", boundary].concat();
    Some(&content[..find(content, &closing)?])
}

fn find(haystack: &[u8], needle: &[u8]) -> Option<usize> {
    haystack
        .windows(needle.len())
        .position(|window| window == needle)
}

/// The response header that lists the queues an import skipped, as `vhost/queue`, separated by
/// commas.
const SKIPPED_HEADER: HeaderName = HeaderName::from_static("x-skipped-queues");

/// Runs the import. Responds with the report if it was requested, or if the import is incomplete.
// rabbitmq: 204 without a body, which clients of a complete import expect
async fn apply(
    api: &Api,
    plan: ImportPlan,
    author: Option<&UserName>,
    wants_report: bool,
) -> Result<Response> {
    api.require_current_metadata().await?;
    let imported = api.broker().import_plan(plan, author).await;
    let mut report = imported.map_err(|error| import_error(&error))?;
    let skipped = std::mem::take(&mut report.unsupported_queues);
    let mut response = if wants_report || report.is_incomplete {
        Json(render(report)).into_response()
    } else {
        StatusCode::NO_CONTENT.into_response()
    };
    if !skipped.is_empty() {
        let names = skipped.iter().map(|(vhost, queue)| {
            format!("{}/{}", encoded(vhost.as_str()), encoded(queue.as_str()))
        });
        let names = names.collect::<Vec<_>>().join(",");
        let names = HeaderValue::try_from(names).map_err(|error| {
            ApiError::Internal(format!("failed to list the skipped queues: {error}"))
        })?;
        response.headers_mut().insert(SKIPPED_HEADER, names);
    }
    Ok(response)
}

fn item(object: ImportedObject) -> ImportItem {
    ImportItem {
        kind: object.kind.to_owned(),
        vhost: object.vhost.map(|vhost| vhost.to_string()),
        name: object.name,
        reason: None,
    }
}

fn render(report: ImportReport) -> management_api::ImportReport {
    let noted = |note: ImportNote| ImportItem {
        reason: Some(note.reason),
        ..item(note.object)
    };
    management_api::ImportReport {
        created: report.created.into_iter().map(item).collect(),
        changed: report.changed.into_iter().map(item).collect(),
        unchanged: report.unchanged,
        skipped: report.skipped.into_iter().map(noted).collect(),
        warnings: report.warnings.into_iter().map(noted).collect(),
    }
}

/// Converts a refusal to an API error. A missing object gives 400 instead of 404, because the route
/// itself was found.
fn definitions_error(refusal: Refusal) -> ApiError {
    match refusal.into() {
        ApiError::NotFound(reason) => ApiError::bad_request(reason.to_string()),
        other => other,
    }
}

/// Like [`definitions_error`], with the refused object in the reason of a 400.
fn import_error(error: &ImportError) -> ApiError {
    match definitions_error(error.refusal.clone()) {
        ApiError::BadRequest { .. } => ApiError::bad_request(error.to_string()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use auth::HashedPassword;

    use super::*;

    fn parse(body: &[u8]) -> Result<Definitions> {
        super::parse(
            body,
            &Metadata::new(Default::default()),
            HashingAlgorithm::default(),
        )
        .map(|(definitions, _)| definitions)
    }

    #[test]
    fn a_password_becomes_a_hash_and_a_hash_stays() {
        let body = br#"{"users": [{"name": "a", "password": "secret"},
            {"name": "b", "password": "secret", "password_hash": "AAAA"}, {"name": "c"}]}"#;
        let users = parse(body).expect("definitions").users.expect("users");
        let hash = &users[0].password_hash;
        let stored = HashedPassword::parse(HashingAlgorithm::default(), hash).expect("readable");
        assert!(stored.matches(b"secret") && !stored.matches(b"other"));
        assert_eq!(
            (&*users[1].password_hash, &*users[2].password_hash),
            ("AAAA", "")
        );
    }

    #[test]
    fn a_file_in_a_form_is_read_like_a_plain_body() {
        let form = b"--x1\r\nContent-Disposition: form-data; name=\"file\"\r\n\r\n{\"queues\": []}\r\n--x1--\r\n";
        let definitions = parse(form).expect("definitions");
        assert_eq!(definitions.queues, Some(Vec::new()));
    }

    #[test]
    fn definitions_that_are_not_a_json_object_are_refused() {
        for body in [&b"[]"[..], b"x", b"{\"queues\":"] {
            let refused = parse(body).map(|_| ());
            assert_eq!(refused, Err(ApiError::bad_request("failed_to_parse_json")));
        }
        assert!(parse(b"{\"queues\": [{\"durable\": true}]}").is_err());
    }

    #[test]
    fn the_importing_user_gets_permissions_only_on_new_vhosts() {
        let put = |vhost: &str| MetadataChange::PutVhost {
            vhost: VhostName::new(vhost),
            record: Default::default(),
        };
        let user = UserName::new("guest");
        let changes = with_access_for(&user, vec![put("new"), put("old")], |vhost| {
            vhost.as_str() == "old"
        });
        let [_, MetadataChange::SetPermission { vhost, .. }, _] = &changes[..] else {
            panic!("expected a permission behind the new vhost: {changes:?}");
        };
        assert_eq!(vhost.as_str(), "new");
    }
}
