//! `sluicectl list`: lists objects of any kind, once or repeatedly.

use clap::Args;
use management_api::encoded;
use serde_json::Value;

use crate::command_context::CommandContext;
use crate::failure::{Failure, Result};
use crate::object_kinds::ObjectKind;
use crate::output::Format;
use crate::untyped::{into_elements, string};

use super::watch::WatchOption;

/// The API's largest page size.
const PAGE_MAX: usize = 500;
/// Scheduled messages and delayed retries. The table of queues has this column if any queue has some.
const DELAYED: (&str, &str) = ("DELAYED", "messages_delayed");

/// List queues, exchanges, connections or other objects.
#[derive(Args, Debug)]
pub(crate) struct List {
    /// Kind of object to list.
    #[arg(value_enum)]
    kind: ObjectKind,
    /// Show only names that match this regular expression.
    #[arg(long, value_name = "REGEX")]
    name: Option<String>,
    /// Field to sort by.
    #[arg(long, value_name = "FIELD")]
    sort: Option<String>,
    /// Reverse the sort order.
    #[arg(long)]
    reverse: bool,
    /// Maximum number of rows to show.
    #[arg(long, value_name = "COUNT")]
    limit: Option<usize>,
    /// List the incidents of all nodes, which is the default, and always show the column NODE.
    #[arg(long)]
    all_nodes: bool,
    /// List only the incidents of the node that is asked.
    #[arg(long, conflicts_with = "all_nodes")]
    this_node: bool,
    #[command(flatten)]
    watch: WatchOption,
}

impl List {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let are_incidents = self.kind == ObjectKind::Incidents;
        if (self.all_nodes || self.this_node) && !are_incidents {
            let option = if self.all_nodes {
                "--all-nodes"
            } else {
                "--this-node"
            };
            return Err(
                Failure::usage(format!("{option} applies only to incidents"))
                    .next_step("leave the option out"),
            );
        }
        self.watch.run(|| {
            let rows = self.fetch(context)?;
            let mut columns = self.kind.columns().to_vec();
            if self.is_default_queue_table(context)
                && rows.iter().any(|row| row[DELAYED.1].as_u64() > Some(0))
                && let Some(at) = columns.iter().position(|(_, field)| *field == "consumers")
            {
                columns.insert(at, DELAYED);
            }
            let names_nodes = || rows.iter().any(|row| row["node"].is_string());
            if self.all_nodes || (are_incidents && !self.this_node && names_nodes()) {
                columns.insert(1, ("NODE", "node"));
            }
            context.print_rows(&rows, &columns, self.kind.name_field())
        })
    }

    fn is_default_queue_table(&self, context: &CommandContext) -> bool {
        self.kind == ObjectKind::Queues
            && context.format() == Format::Table
            && !context.has_columns()
    }

    fn fetch(&self, context: &CommandContext) -> Result<Vec<Value>> {
        let client = context.client()?;
        let node = match self.kind {
            ObjectKind::AuthAttempts => node_name(context)?,
            _ => String::new(),
        };
        let path = self.kind.list_path(context.explicit_vhost(), &node);
        let fits_page = self
            .limit
            .map_or(self.name.is_some(), |limit| limit <= PAGE_MAX);
        let is_page = self.kind.is_paged() && fits_page;
        let listed = client.get(&self.with_query(context, path, is_page));
        let listed = listed.map_err(|error| Failure::of_list(error, context.explicit_vhost()))?;
        let mut rows = into_elements(match listed {
            Value::Array(_) => listed,
            mut overview if self.kind == ObjectKind::Listeners => overview["listeners"].take(),
            mut page => page["items"].take(),
        });
        if self.kind == ObjectKind::FederationUpstreams {
            rows.iter_mut().for_each(crate::redact::link);
        }
        if !is_page {
            self.filter_by_name(&mut rows)?;
        }
        if let Some(limit) = self.limit {
            rows.truncate(limit);
        }
        Ok(rows)
    }

    fn with_query(&self, context: &CommandContext, path: String, is_page: bool) -> String {
        let mut query = Vec::new();
        if is_page {
            let size = self.limit.unwrap_or(PAGE_MAX).clamp(1, PAGE_MAX);
            query.push(format!("page=1&page_size={size}"));
            if let Some(name) = &self.name {
                query.push(format!("name={}&use_regex=true", encoded(name)));
            }
        }
        if let Some(sort) = &self.sort {
            query.push(format!("sort={}", encoded(sort)));
        }
        if self.reverse {
            query.push("sort_reverse=true".into());
        }
        if self.kind == ObjectKind::Incidents {
            query.push(format!("all_nodes={}", !self.this_node));
        }
        // Request only the displayed fields to keep the response small. Nested fields still arrive
        // whole, and so does JSON output without `--columns`.
        let fields = context.columns(self.kind.columns());
        let is_narrow =
            context.has_columns() || matches!(context.format(), Format::Table | Format::Csv);
        if self.kind == ObjectKind::Queues && is_narrow {
            let mut fields: Vec<_> = fields.into_iter().map(|column| column.field).collect();
            fields.push(self.kind.name_field().into());
            if self.is_default_queue_table(context) {
                fields.push(DELAYED.1.into());
            }
            query.push(format!("columns={}", encoded(&fields.join(","))));
        }
        if query.is_empty() {
            path
        } else {
            format!("{path}?{}", query.join("&"))
        }
    }

    /// Applies `--name` locally, for lists that the server did not filter.
    fn filter_by_name(&self, rows: &mut Vec<Value>) -> Result<()> {
        let Some(pattern) = &self.name else {
            return Ok(());
        };
        let regex = compile_pattern(pattern)?;
        let field = self.kind.name_field();
        rows.retain(|row| {
            let name = string(row, field);
            regex.is_match(name).unwrap_or(false)
        });
        Ok(())
    }
}

/// Compiles a regular expression from the command line.
pub(super) fn compile_pattern(pattern: &str) -> Result<fancy_regex::Regex> {
    fancy_regex::Regex::new(pattern).map_err(|error| {
        Failure::usage(format!("invalid regular expression '{pattern}'")).why(error.to_string())
    })
}

/// Returns the name of the node that serves the API requests.
pub(crate) fn node_name(context: &CommandContext) -> Result<String> {
    let overview = context.client()?.get("/api/overview")?;
    Ok(string(&overview, "node").to_owned())
}
