//! List responses: filtering, sorting, pagination and column selection, as given in the query
//! string.
//!
//! A row is rendered as JSON only if it is part of the response, or if sorting or filtering needs
//! one of its fields. Rendered rows are not kept. This makes one page of a long queue list cheap.

use std::cmp::Ordering;

use axum::Json;
use axum::extract::{FromRequestParts, Query};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use management_api::Page;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Map, Value, json};

use crate::error::{ApiError, Result};
use crate::http::charged_json;
use crate::http::flags::boolean_of_text;
use crate::http::name_filter::NameFilter;
use crate::state::memory_budget::{MemoryBudget, Reservation};

/// The page size if the query does not give one.
const PAGE_SIZE_DEFAULT: usize = 100;
/// The largest page size that a query may request.
// rabbitmq: pagination
const PAGE_SIZE_MAX: usize = 500;
/// The maximum number of `filter` parameters.
const FIELD_FILTERS_MAX: usize = 8;
/// Texts are sorted by so many of their first bytes.
const SORTED_BYTES_MAX: usize = 512;
/// The fields that `name` searches in the lists that RabbitMQ never paginates.
const NAME_FIELDS: [&str; 10] = [
    "name",
    "vhost",
    "user",
    "source",
    "destination",
    "routing_key",
    "exchange",
    "consumer_tag",
    "client_name",
    "queue.name",
];

/// The parameters of a request's query string.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct ListQuery {
    pairs: Vec<(String, String)>,
    /// What a list is charged to. A query that another node has sent has none.
    #[serde(skip)]
    memory: Option<Reservation>,
}

impl<S: Send + Sync> FromRequestParts<S> for ListQuery {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self> {
        let query = Query::<Vec<(String, String)>>::from_request_parts(parts, state).await;
        match query {
            Ok(Query(pairs)) => {
                let memory = parts.extensions.get().cloned();
                Ok(Self { pairs, memory })
            }
            Err(rejection) => Err(ApiError::bad_request(rejection.body_text())),
        }
    }
}

impl ListQuery {
    /// Returns the request's reservation. A second one would compete with it for the same response.
    pub(crate) fn reservation(&self, budget: &MemoryBudget) -> Reservation {
        self.memory.clone().unwrap_or_else(|| budget.reservation())
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.pairs
            .iter()
            .find(|(name, _)| name == key)
            .map(|(_, value)| value.as_str())
    }

    pub(crate) fn all<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a str> {
        self.pairs
            .iter()
            .filter(move |(name, _)| name == key)
            .map(|(_, value)| value.as_str())
    }

    /// Removes the `page` parameter unless the query has `paged=true`, for a list that RabbitMQ
    /// never paginates.
    // rabbitmq: connections and channels of one vhost
    pub(crate) fn without_page(mut self) -> Self {
        if !self.is_on("paged") {
            self.pairs.retain(|(name, _)| name != "page");
        }
        self
    }

    /// Returns a parameter that must be a whole number, if it is given.
    pub(crate) fn number<N: std::str::FromStr>(&self, key: &str) -> Result<Option<N>> {
        let parse = |digits: &str| {
            let invalid = |_| ApiError::bad_request(json!(["not_integer", key, digits]));
            digits.parse::<N>().map_err(invalid)
        };
        self.get(key).map(parse).transpose()
    }

    /// Reads a boolean parameter that RabbitMQ has.
    // rabbitmq: only `true` counts
    pub(crate) fn is_true(&self, key: &str) -> bool {
        self.get(key) == Some("true")
    }

    /// Reads a boolean parameter of SluiceMQ that only shapes the response, in any spelling.
    pub(crate) fn is_on(&self, key: &str) -> bool {
        self.get(key).and_then(boolean_of_text) == Some(true)
    }

    pub(crate) fn pairs(&self) -> &[(String, String)] {
        &self.pairs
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
    /// list is sorted and filtered only by such fields, only the rows in the response are rendered.
    pub(crate) fn respond_keyed<T>(
        &self,
        rows: Vec<T>,
        name: impl Fn(&T) -> &str,
        show: impl Fn(&T) -> Value,
        key: impl Fn(&T, &str) -> Option<Value>,
    ) -> Result<Response> {
        let has_name = |row: &T, filter: &Filter| filter.matches(name(row));
        self.respond_rows(rows, Paging::parse(self)?, &has_name, &show, &key)
    }

    /// Like [`ListQuery::respond`], for lists that RabbitMQ never paginates. Its tools expect an
    /// array even if they send `page`, so a page needs `paged=true`.
    // rabbitmq: bindings, permissions, policies, parameters, consumers
    pub(crate) fn respond_unpaged<T>(&self, rows: Vec<T>, show: impl Fn(&T) -> Value) -> Response {
        let has_name = |row: &T, filter: &Filter| {
            let rendered = show(row);
            let mut texts = NAME_FIELDS
                .iter()
                .filter_map(|field| value_at(&rendered, field)?.as_str());
            texts.any(|text| filter.matches(text))
        };
        let no_key = |_: &T, _: &str| -> Option<Value> { None };
        let paging = if self.is_on("paged") {
            Paging::parse(self)
        } else {
            Ok(None)
        };
        paging
            .and_then(|paging| self.respond_rows(rows, paging, &has_name, &show, &no_key))
            .into_response()
    }

    /// Responds with the requested columns of one object.
    pub(crate) fn respond_one(&self, object: Value) -> Response {
        Json(self.columns().project(object)).into_response()
    }

    /// Returns how many of `total` rows the response renders at most. `is_keyed` returns whether a
    /// field is known without rendering.
    pub(crate) fn rendered_rows(&self, total: usize, is_keyed: impl Fn(&str) -> bool) -> usize {
        let filters = self.field_filters().unwrap_or_default();
        let filtered_by = filters.into_iter().map(|(field, _)| field);
        let mut fields = filtered_by.chain(self.sort_field());
        match Paging::parse(self) {
            Ok(Some(paging)) if fields.all(is_keyed) => paging.size.min(total),
            _ => total,
        }
    }

    fn respond_rows<T>(
        &self,
        mut rows: Vec<T>,
        paging: Option<Paging>,
        has_name: &dyn Fn(&T, &Filter) -> bool,
        show: &dyn Fn(&T) -> Value,
        key: &dyn Fn(&T, &str) -> Option<Value>,
    ) -> Result<Response> {
        let total = rows.len();
        // rabbitmq: `name` applies only to a paginated list
        let filter = paging.map_or(Filter::All, |_| self.filter());
        if !matches!(filter, Filter::All) {
            rows.retain(|row| has_name(row, &filter));
        }
        let field_of =
            |row: &T, field: &str| key(row, field).or_else(|| value_at(&show(row), field).cloned());
        for (field, wanted) in self.field_filters()? {
            rows.retain(|row| is_written_as(field_of(row, field), wanted));
        }
        if let Some(field) = self.sort_field() {
            let keyed = rows
                .into_iter()
                .map(|row| (field_of(&row, field).map(sort_key), row));
            let mut keyed: Vec<(Option<Value>, T)> = keyed.collect();
            keyed.sort_by(|(one, _), (other, _)| compare(one.as_ref(), other.as_ref()));
            rows = keyed.into_iter().map(|(_, row)| row).collect();
        }
        if self.is_true("sort_reverse") {
            rows.reverse();
        }
        let range = match paging {
            Some(paging) => paging.range(rows.len())?,
            None => 0..rows.len(),
        };
        let columns = self.columns();
        let items = rows[range].iter().map(|row| LazyRow {
            row,
            show,
            columns: &columns,
        });
        let items: Vec<LazyRow<'_, T>> = items.collect();
        let Some(paging) = paging else {
            return Ok(self.json(&items));
        };
        let page = Page {
            filtered_count: rows.len(),
            item_count: items.len(),
            items,
            page: paging.page,
            page_count: rows.len().div_ceil(paging.size),
            page_size: paging.size,
            total_count: total,
        };
        Ok(self.json(&page))
    }

    fn json(&self, list: &impl Serialize) -> Response {
        match &self.memory {
            Some(memory) => charged_json::respond(memory, list),
            None => Json(list).into_response(),
        }
    }

    fn sort_field(&self) -> Option<&str> {
        self.get("sort").filter(|field| !field.is_empty())
    }

    /// Returns the field and the value of each `filter=FIELD=VALUE`.
    fn field_filters(&self) -> Result<Vec<(&str, &str)>> {
        let mut filters = Vec::new();
        for filter in self.all("filter") {
            let Some(pair) = filter.split_once('=') else {
                let reason = format!("invalid filter '{filter}': expected FIELD=VALUE");
                return Err(ApiError::bad_request(reason));
            };
            filters.push(pair);
        }
        if filters.len() > FIELD_FILTERS_MAX {
            let reason = format!("a list takes at most {FIELD_FILTERS_MAX} filters");
            return Err(ApiError::bad_request(reason));
        }
        Ok(filters)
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

/// A row that is rendered when it is serialized, so that only one is in memory as a JSON value.
struct LazyRow<'a, T> {
    row: &'a T,
    show: &'a dyn Fn(&T) -> Value,
    columns: &'a Columns,
}

impl<T> Serialize for LazyRow<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let rendered = self.columns.project((self.show)(self.row));
        rendered.serialize(serializer)
    }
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
    /// Returns `None` if the query has neither `page` nor `paged=true`.
    fn parse(query: &ListQuery) -> Result<Option<Self>> {
        let Some(page) = query.get("page").or(query.is_on("paged").then_some("1")) else {
            return Ok(None);
        };
        let requested = query.get("page_size");
        let number = |text: &str| text.parse::<i64>();
        let size = requested.map_or(Ok(PAGE_SIZE_DEFAULT as i64), number);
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
                let requested = requested.unwrap_or("undefined");
                let reason = format!(
                    "Invalid pagination parameters: page number {page}, page size {requested}"
                );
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
        let mut rendered = Value::Object(Map::new());
        for column in columns {
            let path: Vec<&str> = column.split('.').collect();
            if has_path(&object, &path) {
                copy_path(&mut rendered, &object, &path);
            }
        }
        rendered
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

fn copy_path(rendered: &mut Value, of: &Value, path: &[&str]) {
    match (path, of) {
        ([], _) => *rendered = of.clone(),
        ([first, rest @ ..], Value::Object(object)) => {
            if let Some(inner) = object.get(*first) {
                copy_path(&mut rendered[*first], inner, rest);
            }
        }
        (_, Value::Array(elements)) => {
            if !rendered.is_array() {
                *rendered = elements.iter().map(|_| Value::Object(Map::new())).collect();
            }
            for (rendered, element) in rendered.as_array_mut().into_iter().flatten().zip(elements) {
                copy_path(rendered, element, path);
            }
        }
        _ => {}
    }
}

/// Returns a field; dots separate the names of nested ones.
fn value_at<'a>(value: &'a Value, field: &str) -> Option<&'a Value> {
    field
        .split('.')
        .try_fold(value, |value, key| value.get(key))
}

/// Returns whether a value is this string, or has this JSON text. A missing value is `null`.
fn is_written_as(value: Option<Value>, text: &str) -> bool {
    match value.unwrap_or_default() {
        Value::String(own) => own == text,
        other => serde_json::from_str::<Value>(text).is_ok_and(|wanted| wanted == other),
    }
}

/// Returns what [`compare`] needs of a value, because one is kept for each row.
fn sort_key(value: Value) -> Value {
    match value {
        Value::String(text) if text.len() > SORTED_BYTES_MAX => {
            text[..text.floor_char_boundary(SORTED_BYTES_MAX)].into()
        }
        Value::Array(_) | Value::Object(_) => Value::Array(Vec::new()),
        other => other,
    }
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
