//! The query parameters that ask for past samples, and the limit on the samples in a list.
// rabbitmq: msg_rates_age, msg_rates_incr and similar parameters, in seconds

use crate::error::{ApiError, Result};
use crate::http::list::ListQuery;
use crate::http::operation_spec::QueryParameter;
use crate::state::Api;
use crate::statistics::{HistoryRange, HistoryRequest, Statistics};

/// The maximum of a list's rows multiplied by the samples of one statistic.
const LIST_SAMPLES_MAX: usize = 200_000;
/// The same for rows that other nodes render, which take more memory until they are sent.
const REMOTE_LIST_SAMPLES_MAX: usize = 25_000;

const fn seconds(name: &'static str, description: &'static str) -> QueryParameter {
    QueryParameter {
        name,
        json_type: "integer",
        description,
    }
}

const SPACING: &str = "Seconds between those samples, rounded up to a multiple of 5.";

/// The description of the parameters for the OpenAPI document.
pub(crate) const HISTORY_QUERY: &[QueryParameter] = &[
    seconds(
        "lengths_age",
        "Add samples of message counts for this many seconds, at most 3600.",
    ),
    seconds("lengths_incr", SPACING),
    seconds(
        "msg_rates_age",
        "Add samples of message counters for this many seconds, at most 3600.",
    ),
    seconds("msg_rates_incr", SPACING),
    seconds(
        "data_rates_age",
        "Add samples of bytes received and sent for this many seconds, at most 3600.",
    ),
    seconds("data_rates_incr", SPACING),
    seconds(
        "node_stats_age",
        "Add samples of a node's resources for this many seconds, at most 3600.",
    ),
    seconds("node_stats_incr", SPACING),
];

/// The ranges of past samples that a query requests, for each kind of statistic.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HistoryRanges {
    pub(crate) messages: Option<HistoryRange>,
    pub(crate) lengths: Option<HistoryRange>,
    pub(crate) data_rates: Option<HistoryRange>,
    pub(crate) node: Option<HistoryRange>,
    /// The most samples that are requested of one statistic of a row in a list.
    requested_samples: usize,
}

impl HistoryRanges {
    /// Returns the ranges for objects. Fails if a parameter is invalid.
    pub(crate) fn of(api: &Api, query: &ListQuery) -> Result<Self> {
        Self::parse(api, query, Statistics::range)
    }

    /// Like [`HistoryRanges::of`], for the series of the node itself, which may reach back further.
    pub(crate) fn of_node(api: &Api, query: &ListQuery) -> Result<Self> {
        Self::parse(api, query, Statistics::node_range)
    }

    fn parse(
        api: &Api,
        query: &ListQuery,
        range_of: fn(&Statistics, HistoryRequest) -> HistoryRange,
    ) -> Result<Self> {
        let messages = request(query, "msg_rates")?;
        let lengths = request(query, "lengths")?;
        let data_rates = request(query, "data_rates")?;
        let node = request(query, "node_stats")?;
        let of_rows = [messages, lengths, data_rates].into_iter().flatten();
        let statistics = api.statistics().lock();
        let range = |request: HistoryRequest| range_of(&statistics, request);
        Ok(Self {
            messages: messages.map(range),
            lengths: lengths.map(range),
            data_rates: data_rates.map(range),
            node: node.map(range),
            requested_samples: of_rows.map(HistoryRequest::samples).max().unwrap_or(0),
        })
    }

    /// Returns whether the rows of a list are to have samples.
    pub(crate) fn is_requested(&self) -> bool {
        self.requested_samples > 0
    }

    /// Fails if a list of this many rows would have too many samples.
    pub(crate) fn check_list(&self, rows: usize) -> Result<()> {
        self.check(rows, LIST_SAMPLES_MAX)
    }

    /// Like [`HistoryRanges::check_list`], for rows from other nodes.
    pub(crate) fn check_remote_list(&self, rows: usize) -> Result<()> {
        self.check(rows, REMOTE_LIST_SAMPLES_MAX)
    }

    fn check(&self, rows: usize, samples_max: usize) -> Result<()> {
        let samples = self.requested_samples;
        if rows.saturating_mul(samples) <= samples_max {
            return Ok(());
        }
        Err(invalid_range(format!(
            "{rows} objects with {samples} samples each exceed the limit of {samples_max} samples \
             in a list; request fewer samples, or the objects one by one"
        )))
    }
}

/// Parses the two parameters that start with `kind`.
fn request(query: &ListQuery, kind: &str) -> Result<Option<HistoryRequest>> {
    let positive = |suffix: &str| -> Result<Option<u64>> {
        let name = format!("{kind}_{suffix}");
        let Some(text) = query.get(&name) else {
            return Ok(None);
        };
        match text.parse::<u64>() {
            Ok(number) if number > 0 => Ok(Some(number)),
            _ => Err(invalid_range(format!(
                "{name} must be a whole number of seconds greater than 0, not '{text}'"
            ))),
        }
    };
    match (positive("age")?, positive("incr")?) {
        (Some(age_s), increment_s) => Ok(Some(HistoryRequest::new(age_s, increment_s))),
        (None, Some(_)) => Err(invalid_range(format!("{kind}_incr requires {kind}_age"))),
        (None, None) => Ok(None),
    }
}

fn invalid_range(reason: String) -> ApiError {
    ApiError::BadRequest {
        error: "invalid_range_parameters",
        reason: reason.into(),
    }
}
