//! `sluicectl audit`: lists the recent audit records of the cluster.

use clap::Args;
use management_api::{AUDIT_INCOMPLETE, api_path};
use serde_json::Value;

use crate::command_context::CommandContext;
use crate::failure::Result;
use crate::object_kinds::Columns;
use crate::output::cell;
use crate::untyped::string;

const COLUMNS: Columns = &[
    ("TIME", "time"),
    ("EVENT", "event"),
    ("VHOST", "vhost"),
    ("OBJECT", "object"),
    ("USER", "user"),
    ("ADDRESS", "address"),
    ("INTERFACE", "interface"),
];

/// Show who changed, purged or closed what, and failed logins, newest first.
#[derive(Args, Debug)]
pub(crate) struct Audit {
    /// Show only events whose name starts with this prefix: queue, queue.purged, user, …
    #[arg(long = "type", value_name = "PREFIX")]
    kind: Option<String>,
    /// Show only what this user did.
    #[arg(long, value_name = "USER")]
    by: Option<String>,
    /// Show only records about the object with this name.
    #[arg(long, value_name = "NAME")]
    object: Option<String>,
    /// Maximum number of records to show.
    #[arg(long, value_name = "COUNT", default_value_t = 100)]
    limit: usize,
}

impl Audit {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let path = api_path(["audit"].into_iter().chain(context.explicit_vhost()));
        let records: Vec<Value> = serde_json::from_value(context.client()?.get(&path)?)?;
        let mut rows = Vec::new();
        for record in records {
            if record["event"] == AUDIT_INCOMPLETE {
                context.print_status(cell(record.get("object")));
            } else if self.matches(&record) && rows.len() < self.limit {
                rows.push(record);
            }
        }
        context.print_rows(&rows, COLUMNS, "event")
    }

    fn matches(&self, record: &Value) -> bool {
        let is =
            |field: &str, wanted: Option<&str>| wanted.is_none_or(|text| record[field] == text);
        let event = string(record, "event");
        event.starts_with(self.kind.as_deref().unwrap_or_default())
            && is("user", self.by.as_deref())
            && is("object", self.object.as_deref())
    }
}
