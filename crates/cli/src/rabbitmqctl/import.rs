//! Imports definitions as RabbitMQ's tools do: in one request, which needs no consent.

use management_api::{ImportReport, api_path};

use crate::command_context::CommandContext;
use crate::commands::definitions::{print_report, read};
use crate::failure::{Failure, Result};

/// Imports a file, or standard input if it is `-`, into `vhost` or the virtual hosts that it names.
pub(crate) fn import(context: &CommandContext, file: &str, vhost: Option<&str>) -> Result<()> {
    let definitions = read(file)?;
    let path = api_path(["definitions"].into_iter().chain(vhost));
    let client = context.client()?;
    let report = client.post(&format!("{path}?report=true"), &definitions);
    let failed = |error| Failure::from(error).while_doing(&format!("import {file}"));
    // RabbitMQ sends no report.
    if let Some(report) = serde_json::from_value::<Option<ImportReport>>(report.map_err(failed)?)? {
        print_report(context, &report);
    }
    Ok(())
}
