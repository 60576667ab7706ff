//! What a route declares about one of its methods for the OpenAPI document.

use axum::http::Method;
use schemars::{Schema, SchemaGenerator};

/// Returns the schema of a type, or a reference to it in the generator's definitions.
pub(crate) type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

/// One method of one path.
pub(crate) struct OperationSpec {
    pub(crate) method: Method,
    /// The query parameters, apart from those that every paged list has.
    pub(crate) query: &'static [QueryParameter],
    /// The JSON body of the request, if it is described.
    pub(crate) request: Option<SchemaFn>,
    /// The JSON body of a successful response, if it is described.
    pub(crate) response: Option<(ResponseForm, SchemaFn)>,
    /// Whether success is always 204, whatever is usual for the method.
    pub(crate) has_no_content: bool,
}

impl OperationSpec {
    /// Returns an operation without described parameters or bodies.
    pub(crate) fn new(method: Method) -> Self {
        Self {
            method,
            query: &[],
            request: None,
            response: None,
            has_no_content: false,
        }
    }
}

/// How a response is built from objects of one type.
#[derive(Clone, Copy)]
pub(crate) enum ResponseForm {
    /// One object.
    One,
    /// An array of objects.
    List,
    /// An array, or one page of it if the query asks for that.
    Pages,
}

/// An optional parameter in the query string.
pub(crate) struct QueryParameter {
    pub(crate) name: &'static str,
    /// The JSON Schema type of its value.
    pub(crate) json_type: &'static str,
    pub(crate) description: &'static str,
}
