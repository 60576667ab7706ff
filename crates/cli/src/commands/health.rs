//! Health checks, with an exit code that scripts can use.

use clap::Args;
use management_api::{Client, ClientError};
use serde_json::{Value, json};

use crate::command_context::CommandContext;
use crate::failure::{EX_UNAVAILABLE, Failure, Result};

/// Run a health check.
#[derive(Args, Debug)]
pub(crate) struct HealthCheck {
    /// Check to run: alarms, local-alarms, virtual-hosts, port-listener/5672,
    /// protocol-listener/amqp, node-is-quorum-critical, is-in-service, ready-to-serve-clients, …
    /// The checks live and ready need no login. They ask the node of the URL, or without one the
    /// local metrics port [env: SLUICECTL_HEALTH_URL].
    #[arg(default_value = "alarms")]
    check: String,
}

impl HealthCheck {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let check = self.check.replace('_', "-");
        let ok = match check.as_str() {
            "live" | "ready" => {
                probe(&context.health_client()?, &check)?;
                json!({"status": "ok"})
            }
            _ => api_check(context.client()?, &check)?,
        };
        context.print_result(&ok, || format!("{check}: ok\n"))
    }
}

fn api_check(client: &Client, check: &str) -> Result<Value> {
    let response = client.get(&format!("/api/health/checks/{check}"));
    response.map_err(|error| match error {
        ClientError::Refused { status: 404, .. } => {
            Failure::usage(format!("unknown health check '{check}'"))
                .next_step("sluicectl health --help")
        }
        error => failure_of(check, error),
    })
}

/// Runs the probe `live` or `ready`. An address that serves no probes is a usage error.
pub(crate) fn probe(client: &Client, check: &str) -> Result<()> {
    let response = client.probe(&format!("/healthz/{check}"));
    response.map_err(|error| match error {
        ClientError::Refused { status: 404, .. } => {
            let url = client.url();
            Failure::usage(format!("cannot check whether the node at {url} is {check}"))
                .why(format!("that address does not serve /healthz/{check}"))
                .next_step(format!(
                    "ask the node's metrics port: sluicectl --url http://HOST:15692 health {check}"
                ))
        }
        error => failure_of(check, error),
    })
}

fn failure_of(check: &str, error: ClientError) -> Failure {
    match error {
        ClientError::Refused {
            status: 503,
            reason,
            ..
        } => Failure::new(EX_UNAVAILABLE, format!("{check}: failed"))
            .why(reason)
            .next_step("sluicectl doctor"),
        error => error.into(),
    }
}
