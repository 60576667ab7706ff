//! Generates the OpenAPI document from the route table and the response types, so that it describes
//! only what is served.
// openapi 3.1.0

use axum::Json;
use axum::extract::State;
use management_api::{ConsentNeeded, ErrorBody, Health};
use schemars::SchemaGenerator;
use serde_json::{Map, Value, json};

use super::RouteTable;
use super::access_table::{Tag, requirement};
use super::option_table::{ConsentRule, Options, options_of};
use crate::http::flags::CONSENT;
use crate::http::methods::get;
use crate::http::operation_spec::{OperationSpec, QueryParameter, ResponseForm};
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new().route("/openapi.json", get(document))
}

/// Serves the document. It needs no login, because it contains nothing private.
async fn document(State(api): State<Api>) -> Json<Value> {
    let options = api.options();
    Json(describe(&options.product_name, &options.product_version))
}

/// The query parameters of every paginated list.
const PAGING: &[QueryParameter] = &[
    QueryParameter {
        name: "page",
        json_type: "integer",
        description: "Page number, starting at 1. If omitted, all items are returned in one array.",
    },
    QueryParameter {
        name: "page_size",
        json_type: "integer",
        description: "Items per page, at most 500.",
    },
    QueryParameter {
        name: "name",
        json_type: "string",
        description: "Return only items whose name contains this string.",
    },
    QueryParameter {
        name: "use_regex",
        json_type: "boolean",
        description: "Treat `name` as a regular expression.",
    },
    QueryParameter {
        name: "filter",
        json_type: "string",
        description: "`FIELD=VALUE`: only items whose field has this value. May be repeated.",
    },
    QueryParameter {
        name: "paged",
        json_type: "boolean",
        description: "Return a page, by default the first. Lists that RabbitMQ does not paginate \
                      ignore `page`, `page_size` and `name` without it.",
    },
    QueryParameter {
        name: "sort",
        json_type: "string",
        description: "Field to sort by; use dots for nested fields.",
    },
    QueryParameter {
        name: "sort_reverse",
        json_type: "boolean",
        description: "Reverse the sort order.",
    },
    QueryParameter {
        name: "columns",
        json_type: "string",
        description: "Comma-separated list of fields to return. The others are omitted, even if \
                      the schema requires them.",
    },
    QueryParameter {
        name: "disable_stats",
        json_type: "boolean",
        description: "Omit statistics.",
    },
];

/// Builds the OpenAPI document.
fn describe(product: &str, version: &str) -> Value {
    let mut generator = schemars::generate::SchemaSettings::draft2020_12()
        .with(|settings| settings.definitions_path = "/components/schemas".into())
        .into_generator();
    let error = generator.subschema_for::<ErrorBody>();
    let mut paths = Map::new();
    for (path, operations) in super::all().into_operations() {
        let mut item = Map::new();
        for spec in &operations {
            let method = spec.method.as_str().to_lowercase();
            let described = operation(&method, path, spec, &error, &mut generator);
            item.insert(method, described);
        }
        paths.insert(format!("/api{path}"), item.into());
    }
    let schemas = generator.take_definitions(true);
    json!({
        "openapi": "3.1.0",
        "info": {"title": format!("{product} HTTP API"), "version": version},
        "security": [{"basic": []}],
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": {"basic": {"type": "http", "scheme": "basic"}},
        },
    })
}

fn operation(
    method: &str,
    path: &str,
    spec: &OperationSpec,
    error: &schemars::Schema,
    generator: &mut SchemaGenerator,
) -> Value {
    let mut parameters: Vec<Value> = path
        .split('/')
        .filter_map(|segment| segment.strip_circumfix('{', '}'))
        .map(|name| {
            json!({"name": name.trim_start_matches('*'), "in": "path", "required": true,
                   "schema": {"type": "string"}})
        })
        .collect();
    let paging = match spec.response {
        Some((ResponseForm::Pages, _)) => PAGING,
        _ => &[],
    };
    parameters.extend(paging.iter().chain(spec.query).map(|parameter| {
        json!({"name": parameter.name, "in": "query", "description": parameter.description,
               "schema": {"type": parameter.json_type}})
    }));
    let options = options_of(path, spec.method.as_str());
    let flags = options.iter().flat_map(|options| options.flags);
    parameters.extend(flags.map(|flag| {
        json!({"name": flag.name, "in": "query", "description": flag.description,
               "schema": {"type": "boolean"}})
    }));
    let takes_consent = options.is_some_and(|options| options.consent != ConsentRule::NoPreview);
    if takes_consent {
        let description = "Make the change only if it loses no more than the preview with this \
                           `consent` has shown.";
        parameters.push(
            json!({"name": CONSENT, "in": "query", "description": description,
                   "schema": {"type": "string"}}),
        );
    }
    let success = match method {
        _ if spec.has_no_content => "204",
        "get" | "post" => "200",
        "put" => "201",
        _ => "204",
    };
    let mut done = json!({"description": "Success"});
    if let Some((form, schema_of)) = spec.response {
        let shape = schema_of(generator);
        let list = json!({"type": "array", "items": shape.clone()});
        let schema = match form {
            ResponseForm::One => json!(shape),
            ResponseForm::List => list,
            ResponseForm::Pages => {
                let page = json!({
                    "type": "object",
                    "properties": {
                        "filtered_count": {"type": "integer"}, "item_count": {"type": "integer"},
                        "items": list.clone(), "page": {"type": "integer"},
                        "page_count": {"type": "integer"}, "page_size": {"type": "integer"},
                        "total_count": {"type": "integer"},
                    },
                });
                json!({"oneOf": [list, page]})
            }
        };
        done["content"] = json!({"application/json": {"schema": schema}});
    }
    let refused = |about: &str| json!({"description": about, "content": {"application/json": {"schema": error}}});
    let mut described = json!({
        "operationId": operation_id(method, path),
        "parameters": parameters,
        "responses": {
            success: done,
            "400": refused("Invalid request"),
            "401": refused("Not authenticated, or not authorised. Without credentials, the body is empty"),
            "404": refused("Object not found"),
        },
    });
    if path.starts_with("/health") || path == "/queues/quorum/{vhost}/{queue}/status" {
        let schema = json!({"anyOf": [generator.subschema_for::<Health>(), error]});
        described["responses"]["503"] = json!({
            "description": "The check has failed, or the node is starting",
            "content": {"application/json": {"schema": schema}},
        });
    }
    if takes_consent {
        let schema = generator.subschema_for::<ConsentNeeded>();
        described["responses"]["412"] = json!({
            "description": "Nothing was changed, because messages would be lost without consent",
            "content": {"application/json": {"schema": schema}},
        });
    }
    if let Some(schema_of) = spec.request {
        let schema = schema_of(generator);
        described["requestBody"] =
            json!({"required": true, "content": {"application/json": {"schema": schema}}});
    }
    if let Some(options) = options.filter(|options| options.is_strict) {
        described["x-options"] = describe_options(&options);
    }
    if let Some((tag, access)) = requirement(path, spec.method.as_str()) {
        described["x-access"] = json!({"tag": tag.name(), "vhost": access.name()});
        if matches!(tag, Tag::Anyone) {
            described["security"] = json!([]);
        }
    }
    described
}

/// Lists all that a strict operation takes: flags in the query or the body, and fields in the body.
fn describe_options(options: &Options) -> Value {
    let flags = Vec::from_iter(options.flags.iter().map(|flag| flag.name));
    json!({"flags": flags, "fields": options.fields})
}

/// Builds an `operationId` from the method and the path, so that it is stable across versions.
fn operation_id(method: &str, path: &str) -> String {
    let words = path.split(|character: char| !character.is_ascii_alphanumeric());
    let words = words.filter(|word| !word.is_empty());
    std::iter::once(method)
        .chain(words)
        .collect::<Vec<_>>()
        .join("_")
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn a_shape_describes_the_method_that_it_was_declared_with() {
        let document = describe("x", "1");
        for path in ["/api/definitions", "/api/definitions/{vhost}"] {
            let (export, import) = (
                &document["paths"][path]["get"],
                &document["paths"][path]["post"],
            );
            let content = &import["responses"]["200"]["content"];
            assert_eq!(
                content["application/json"]["schema"]["$ref"],
                "#/components/schemas/ImportReport"
            );
            let parameters = import["parameters"].as_array().expect("parameters");
            assert!(parameters.iter().any(|it| it["name"] == "report"));
            assert!(export["responses"]["200"].get("content").is_none());
        }
    }

    #[test]
    fn a_health_check_is_described_with_503() {
        let document = describe("x", "1");
        let responses = &document["paths"]["/api/health/checks/alarms"]["get"]["responses"];
        assert!(responses["503"].to_string().contains("schemas/Health"));
    }

    #[test]
    fn a_put_that_creates_nothing_is_described_with_204() {
        let document = describe("x", "1");
        let responses = &document["paths"]["/api/queues/{vhost}/{queue}/pause"]["put"]["responses"];
        assert!(responses.get("204").is_some() && responses.get("201").is_none());
    }

    #[test]
    fn the_counts_of_a_queue_are_optional_and_have_no_default() {
        let document = describe("x", "1");
        let queue = &document["components"]["schemas"]["Queue"];
        for count in ["messages", "messages_ready", "consumers"] {
            let property = &queue["properties"][count];
            assert_eq!(property["type"], "integer", "{queue}");
            assert!(property.get("default").is_none(), "{property}");
            let mut required = queue["required"].as_array().into_iter().flatten();
            assert!(!required.any(|name| name == count), "{queue}");
        }
    }

    #[test]
    fn every_reference_leads_to_a_schema() {
        let document = describe("x", "1");
        let schemas = document["components"]["schemas"]
            .as_object()
            .expect("schemas");
        let text = document.to_string();
        let references = text.split("#/components/schemas/").skip(1);
        for reference in references {
            let name: String = reference.chars().take_while(|c| *c != '"').collect();
            assert!(schemas.contains_key(&name), "{name}");
        }
        assert!(schemas.contains_key("Queue"));
    }

    #[test]
    fn operations_have_names_of_their_own() {
        let document = describe("x", "1");
        let paths = document["paths"].as_object().expect("paths");
        let mut seen = HashSet::new();
        for (path, item) in paths {
            for operation in item.as_object().expect("methods").values() {
                let id = operation["operationId"].as_str().expect("a name");
                assert!(seen.insert(id.to_owned()), "{path}: {id}");
            }
        }
        assert!(seen.len() > 100, "{}", seen.len());
    }
}
