//! List responses: filtering by name, sorting, pagination and column selection, as given in the
//! query string.
//!
//! A row is rendered as JSON only if it is part of the response or if sorting needs its rendered
//! fields. This keeps one page of a long queue list cheap.

use std::cmp::Ordering;
use std::ops::RangeBounds;

use axum::Json;
use axum::extract::{FromRequestParts, Query};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use management_api::Page;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::error::{ApiError, Result};
use crate::name_filter::NameFilter;

/// The page size if the query does not give one.
const PAGE_SIZE_DEFAULT: usize = 100;
/// The largest page size that a query may request.
// rabbitmq: pagination
const PAGE_SIZE_MAX: usize = 500;

/// The parameters of a request's query string.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ListQuery(Vec<(String, String)>);

impl<S: Send + Sync> FromRequestParts<S> for ListQuery {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self> {
        let query = Query::<Vec<(String, String)>>::from_request_parts(parts, state).await;
        match query {
            Ok(Query(pairs)) => Ok(Self(pairs)),
            Err(rejection) => Err(ApiError::bad_request(rejection.body_text())),
        }
    }
}

impl ListQuery {
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.0
            .iter()
            .find(|(name, _)| name == key)
            .map(|(_, value)| value.as_str())
    }

    pub(crate) fn all<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a str> {
        self.0
            .iter()
            .filter(move |(name, _)| name == key)
            .map(|(_, value)| value.as_str())
    }

    /// Removes the `page` parameter, for a list that is never paginated.
    // rabbitmq: connections and channels of one vhost
    pub(crate) fn without_page(mut self) -> Self {
        self.0.retain(|(name, _)| name != "page");
        self
    }

    pub(crate) fn is_true(&self, key: &str) -> bool {
        self.get(key) == Some("true")
    }

    /// Responds with the rows, filtered, sorted and paginated as requested. `rows` must be in the
    /// list's default order.
    pub(crate) fn respond<T>(
        &self,
        rows: Vec<T>,
        name: impl Fn(&T) -> &str,
        show: impl Fn(&T) -> Value,
    ) -> Result<Response> {
        self.respond_keyed(rows, name, show, |_, _| None)
    }

    /// Like [`ListQuery::respond`], but `key` returns some fields without rendering the row. If the
    /// list is sorted by such a field, only the rows in the response are rendered.
    pub(crate) fn respond_keyed<T>(
        &self,
        rows: Vec<T>,
        name: impl Fn(&T) -> &str,
        show: impl Fn(&T) -> Value,
        key: impl Fn(&T, &str) -> Option<Value>,
    ) -> Result<Response> {
        let Some(paging) = Paging::parse(self)? else {
            let sorted = self.sorted(rows, &show, &key);
            return Ok(Json(self.render_range(sorted, .., show)).into_response());
        };
        let total = rows.len();
        let filter = self.filter();
        let is_wanted = |row: &T| filter.matches(name(row));
        let rows: Vec<T> = rows.into_iter().filter(is_wanted).collect();
        let filtered = rows.len();
        let range = paging.range(filtered)?;
        let items = self.render_range(self.sorted(rows, &show, &key), range, show);
        let page = Page {
            filtered_count: filtered,
            item_count: items.len(),
            items,
            page: paging.page,
            page_count: filtered.div_ceil(paging.size),
            page_size: paging.size,
            total_count: total,
        };
        Ok(Json(page).into_response())
    }

    /// Like [`ListQuery::respond`], for lists that RabbitMQ never paginates.
    // rabbitmq: bindings, permissions, policies, parameters, consumers
    pub(crate) fn respond_unpaged<T>(&self, rows: Vec<T>, show: impl Fn(&T) -> Value) -> Response {
        let sorted = self.sorted(rows, &show, &|_, _| None);
        Json(self.render_range(sorted, .., show)).into_response()
    }

    /// Responds with the requested columns of one object.
    pub(crate) fn respond_one(&self, object: Value) -> Response {
        Json(self.columns().project(object)).into_response()
    }

    /// Renders the requested columns of a range of rows.
    fn render_range<T>(
        &self,
        sorted: Sorted<T>,
        range: impl RangeBounds<usize>,
        show: impl Fn(&T) -> Value,
    ) -> Vec<Value> {
        let columns = self.columns();
        match sorted {
            Sorted::Rows(mut rows) => rows
                .drain(range)
                .map(|row| columns.project(show(&row)))
                .collect(),
            Sorted::Rendered(mut rows) => {
                rows.drain(range).map(|row| columns.project(row)).collect()
            }
        }
    }

    fn sorted<T>(
        &self,
        mut rows: Vec<T>,
        show: &impl Fn(&T) -> Value,
        key: &impl Fn(&T, &str) -> Option<Value>,
    ) -> Sorted<T> {
        let reverse = self.is_true("sort_reverse");
        let Some(field) = self.get("sort").filter(|field| !field.is_empty()) else {
            if reverse {
                rows.reverse();
            }
            return Sorted::Rows(rows);
        };
        if rows.first().is_some_and(|row| key(row, field).is_some()) {
            let mut keyed: Vec<_> = rows
                .into_iter()
                .map(|row| (key(&row, field), row))
                .collect();
            keyed.sort_by(|(one, _), (other, _)| compare(one.as_ref(), other.as_ref()));
            let mut rows: Vec<T> = keyed.into_iter().map(|(_, row)| row).collect();
            if reverse {
                rows.reverse();
            }
            return Sorted::Rows(rows);
        }
        let mut shown: Vec<Value> = rows.iter().map(show).collect();
        let path: Vec<&str> = field.split('.').collect();
        shown.sort_by(|one, other| compare(value_at(one, &path), value_at(other, &path)));
        if reverse {
            shown.reverse();
        }
        Sorted::Rendered(shown)
    }

    fn filter(&self) -> Filter {
        match self.get("name").filter(|name| !name.is_empty()) {
            None => Filter::All,
            // rabbitmq: an invalid regular expression matches nothing
            // rabbitmq: the name filter is case-insensitive
            Some(pattern) if self.is_true("use_regex") => {
                NameFilter::new(&format!("(?i){pattern}"))
                    .map_or(Filter::Nothing, |regex| Filter::Matching(Box::new(regex)))
            }
            Some(part) => Filter::Containing(part.to_lowercase()),
        }
    }

    fn columns(&self) -> Columns {
        let listed = self.get("columns").filter(|columns| !columns.is_empty());
        Columns(listed.map(|columns| columns.split(',').map(str::to_owned).collect()))
    }
}

/// Rows in the requested order.
enum Sorted<T> {
    Rows(Vec<T>),
    /// Rows that are already rendered, because they were sorted by a rendered field.
    Rendered(Vec<Value>),
}

enum Filter {
    All,
    Nothing,
    Containing(String),
    Matching(Box<NameFilter>),
}

impl Filter {
    fn matches(&self, name: &str) -> bool {
        match self {
            Self::All => true,
            Self::Nothing => false,
            Self::Containing(part) => name.to_lowercase().contains(part.as_str()),
            // A name on which the expression reaches its step limit does not match.
            Self::Matching(regex) => regex.matches(name),
        }
    }
}

/// The requested page number, starting at 1, and page size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Paging {
    page: usize,
    size: usize,
}

impl Paging {
    /// Returns `None` if the query has no `page` parameter.
    fn parse(query: &ListQuery) -> Result<Option<Self>> {
        let Some(page) = query.get("page") else {
            return Ok(None);
        };
        let asked = query.get("page_size");
        let number = |text: &str| text.parse::<i64>();
        let size = asked.map_or(Ok(PAGE_SIZE_DEFAULT as i64), number);
        let (Ok(page), Ok(size)) = (number(page), size) else {
            return Err(ApiError::bad_request("Pagination parameters are invalid"));
        };
        let within = |number: i64| usize::try_from(number).ok().filter(|number| *number > 0);
        match (
            within(page),
            within(size).filter(|size| *size <= PAGE_SIZE_MAX),
        ) {
            (Some(page), Some(size)) => Ok(Some(Self { page, size })),
            _ => {
                let asked = asked.unwrap_or("undefined");
                let reason =
                    format!("Invalid pagination parameters: page number {page}, page size {asked}");
                Err(ApiError::BadRequest {
                    error: "invalid_pagination_parameters",
                    reason: reason.into(),
                })
            }
        }
    }

    fn range(self, filtered: usize) -> Result<std::ops::Range<usize>> {
        let start = (self.page - 1).saturating_mul(self.size);
        // rabbitmq: the page after a full last page exists and is empty
        if start > filtered {
            let Self { page, size } = self;
            let reason =
                format!("Page out of range, page: {page} page size: {size}, len: {filtered}");
            return Err(ApiError::BadRequest {
                error: "page_out_of_range",
                reason: reason.into(),
            });
        }
        Ok(start..(start + self.size).min(filtered))
    }
}

/// The fields to return; `None` means all.
struct Columns(Option<Vec<String>>);

impl Columns {
    fn project(&self, object: Value) -> Value {
        let Some(columns) = &self.0 else {
            return object;
        };
        let mut shown = Value::Object(Map::new());
        for column in columns {
            let path: Vec<&str> = column.split('.').collect();
            if has_path(&object, &path) {
                copy_path(&mut shown, &object, &path);
            }
        }
        shown
    }
}

/// Returns whether a path of field names exists. A path that reaches an array always does, and
/// continues in each element.
// rabbitmq: columns=listeners.port
fn has_path(value: &Value, path: &[&str]) -> bool {
    match (path, value) {
        ([], _) | (_, Value::Array(_)) => true,
        ([first, rest @ ..], value) => value.get(first).is_some_and(|inner| has_path(inner, rest)),
    }
}

fn copy_path(shown: &mut Value, of: &Value, path: &[&str]) {
    match (path, of) {
        ([], _) => *shown = of.clone(),
        ([first, rest @ ..], Value::Object(object)) => {
            if let Some(inner) = object.get(*first) {
                copy_path(&mut shown[*first], inner, rest);
            }
        }
        (_, Value::Array(elements)) => {
            if !shown.is_array() {
                *shown = elements.iter().map(|_| Value::Object(Map::new())).collect();
            }
            for (shown, element) in shown.as_array_mut().into_iter().flatten().zip(elements) {
                copy_path(shown, element, path);
            }
        }
        _ => {}
    }
}

fn value_at<'a>(value: &'a Value, path: &[&str]) -> Option<&'a Value> {
    path.iter().try_fold(value, |value, key| value.get(key))
}

/// Orders missing values first, then booleans, numbers and strings.
fn compare(one: Option<&Value>, other: Option<&Value>) -> Ordering {
    let rank = |value: Option<&Value>| match value {
        None | Some(Value::Null) => 0,
        Some(Value::Bool(_)) => 1,
        Some(Value::Number(_)) => 2,
        Some(Value::String(_)) => 3,
        Some(_) => 4,
    };
    match (one, other) {
        (Some(Value::Bool(one)), Some(Value::Bool(other))) => one.cmp(other),
        (Some(Value::Number(one)), Some(Value::Number(other))) => {
            let float = |number: &serde_json::Number| number.as_f64().unwrap_or_default();
            float(one).total_cmp(&float(other))
        }
        (Some(Value::String(one)), Some(Value::String(other))) => one.cmp(other),
        _ => rank(one).cmp(&rank(other)),
    }
}

#[cfg(test)]
mod tests;
