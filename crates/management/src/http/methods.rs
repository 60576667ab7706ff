//! Declares the HTTP methods of a resource and their handlers.
//!
//! Handlers are type-erased before axum sees them. axum instantiates its routing code for every
//! handler type, and with one type per handler that took two thirds of this crate's build time.

use std::pin::Pin;
use std::sync::Arc;

use axum::extract::Request;
use axum::handler::Handler;
use axum::http::{HeaderValue, Method};
use axum::middleware;
use axum::response::Response;
use axum::routing::MethodRouter;
use broker::admin::AuditScope;
use schemars::{JsonSchema, SchemaGenerator};

use crate::http::operation_spec::{OperationSpec, QueryParameter, ResponseForm, SchemaFn};
use crate::state::Api;

type ResponseFuture = Pin<Box<dyn Future<Output = Response> + Send>>;

#[derive(Clone)]
struct AnyHandler(Arc<dyn Fn(Request, Api) -> ResponseFuture + Send + Sync>);

impl AnyHandler {
    fn new<T>(handler: impl Handler<T, Api>) -> Self {
        Self(Arc::new(move |request, api| {
            Box::pin(handler.clone().call(request, api))
        }))
    }
}

impl Handler<(), Api> for AnyHandler {
    type Future = ResponseFuture;

    fn call(self, request: Request, api: Api) -> ResponseFuture {
        (self.0)(request, api)
    }
}

/// The methods of one resource, each with its handler and its OpenAPI description.
///
/// [`accepts`](Self::accepts), [`with_query`](Self::with_query) and the `returns` functions
/// describe the method that was added last: `get(show).returns::<Queue>().delete(remove)`.
pub(crate) struct Methods {
    router: MethodRouter<Api>,
    operations: Vec<OperationSpec>,
    /// Whether the `allow` header names `HEAD` with `GET`.
    lists_head: bool,
}

impl Methods {
    fn new() -> Self {
        Self {
            router: MethodRouter::new(),
            operations: Vec::new(),
            lists_head: true,
        }
    }

    pub(crate) fn get<T>(mut self, handler: impl Handler<T, Api>) -> Self {
        self.router = self.router.get(AnyHandler::new(handler));
        self.operations.push(OperationSpec::new(Method::GET));
        self
    }

    pub(crate) fn head<T>(mut self, handler: impl Handler<T, Api>) -> Self {
        self.router = self.router.head(AnyHandler::new(handler));
        self
    }

    pub(crate) fn put<T>(mut self, handler: impl Handler<T, Api>) -> Self {
        self.router = self.router.put(AnyHandler::new(handler));
        self.operations.push(OperationSpec::new(Method::PUT));
        self
    }

    pub(crate) fn post<T>(mut self, handler: impl Handler<T, Api>) -> Self {
        self.router = self.router.post(AnyHandler::new(handler));
        self.operations.push(OperationSpec::new(Method::POST));
        self
    }

    pub(crate) fn delete<T>(mut self, handler: impl Handler<T, Api>) -> Self {
        self.router = self.router.delete(AnyHandler::new(handler));
        self.operations.push(OperationSpec::new(Method::DELETE));
        self
    }

    /// Declares that the request body is a `T`.
    pub(crate) fn accepts<T: JsonSchema>(mut self) -> Self {
        self.last().request = Some(SchemaGenerator::subschema_for::<T>);
        self
    }

    /// Declares the query parameters.
    pub(crate) fn with_query(mut self, parameters: &'static [QueryParameter]) -> Self {
        self.last().query = parameters;
        self
    }

    /// Declares that the response is one `T`.
    pub(crate) fn returns<T: JsonSchema>(self) -> Self {
        self.with_response(ResponseForm::One, SchemaGenerator::subschema_for::<T>)
    }

    /// Declares that the response is an array of `T`.
    pub(crate) fn returns_list<T: JsonSchema>(self) -> Self {
        self.with_response(ResponseForm::List, SchemaGenerator::subschema_for::<T>)
    }

    /// Declares that the response is an array of `T`, or one page of it if the query asks for that.
    pub(crate) fn returns_pages<T: JsonSchema>(self) -> Self {
        self.with_response(ResponseForm::Pages, SchemaGenerator::subschema_for::<T>)
    }

    /// Declares that the response is 204.
    pub(crate) fn returns_no_content(mut self) -> Self {
        self.last().has_no_content = true;
        self
    }

    fn with_response(mut self, form: ResponseForm, schema: SchemaFn) -> Self {
        self.last().response = Some((form, schema));
        self
    }

    fn last(&mut self) -> &mut OperationSpec {
        let last = self.operations.last_mut();
        last.expect("every constructor of `Methods` adds an operation")
    }

    /// Exempts the methods added so far from the audit record `api.request`. For requests that change
    /// nothing, that only publish or fetch messages, or that make their own records on any node.
    pub(crate) fn without_general_record(mut self) -> Self {
        async fn exempt(request: Request) -> Request {
            AuditScope::mark_current_recorded();
            request
        }
        self.router = self.router.layer(middleware::map_request(exempt));
        self
    }

    /// Leaves `HEAD` out of the `allow` header. It is still served.
    pub(crate) fn without_head_in_allow(mut self) -> Self {
        self.lists_head = false;
        self
    }

    /// Returns the `allow` header: `HEAD` if there is a `GET`, the methods in the order in which
    /// they were added, and `OPTIONS`.
    pub(crate) fn allow_header(&self) -> HeaderValue {
        let methods = self.operations.iter().map(|spec| spec.method.as_str());
        let mut names: Vec<&str> = methods.chain(["OPTIONS"]).collect();
        if self.lists_head && names.contains(&"GET") {
            names.insert(0, "HEAD");
        }
        HeaderValue::try_from(names.join(", ")).expect("method names are valid in a header")
    }

    pub(crate) fn into_router(self) -> MethodRouter<Api> {
        self.router
    }

    pub(crate) fn into_operations(self) -> Vec<OperationSpec> {
        self.operations
    }
}

/// Serves `GET`, and `HEAD` with the same response but no body.
pub(crate) fn get<T>(handler: impl Handler<T, Api>) -> Methods {
    Methods::new().get(handler)
}

pub(crate) fn put<T>(handler: impl Handler<T, Api>) -> Methods {
    Methods::new().put(handler)
}

pub(crate) fn post<T>(handler: impl Handler<T, Api>) -> Methods {
    Methods::new().post(handler)
}

pub(crate) fn delete<T>(handler: impl Handler<T, Api>) -> Methods {
    Methods::new().delete(handler)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn handler() {}

    #[test]
    fn the_allow_header_lists_the_declared_methods() {
        let object = get(handler).put(handler).delete(handler);
        assert_eq!(object.allow_header(), "HEAD, GET, PUT, DELETE, OPTIONS");
        assert_eq!(post(handler).allow_header(), "POST, OPTIONS");
        let without_head = get(handler).post(handler).without_head_in_allow();
        assert_eq!(without_head.allow_header(), "GET, POST, OPTIONS");
    }
}
