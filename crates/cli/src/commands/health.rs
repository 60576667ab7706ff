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
    /// The checks live and ready need no login and use the metrics port [env:
    /// SLUICECTL_HEALTH_URL].
    #[arg(default_value = "alarms")]
    check: String,
}

impl HealthCheck {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let check = self.check.replace('_', "-");
        let answer = match check.as_str() {
            "live" | "ready" => probe(&context.health_client()?, &check),
            _ => context
                .client()?
                .get(&format!("/api/health/checks/{check}")),
        };
        match answer {
            Ok(ok) => context.print_result(&ok, || format!("{check}: ok\n")),
            Err(ClientError::Refused {
                status: 503,
                reason,
                ..
            }) => Err(Failure::new(EX_UNAVAILABLE, format!("{check}: failed"))
                .why(reason)
                .next_step("sluicectl doctor")),
            Err(ClientError::Refused { status: 404, .. }) => {
                Err(Failure::usage(format!("unknown health check '{check}'"))
                    .next_step("sluicectl health --help"))
            }
            Err(error) => Err(error.into()),
        }
    }
}

fn probe(client: &Client, check: &str) -> std::result::Result<Value, ClientError> {
    client.probe(&format!("/healthz/{check}"))?;
    Ok(json!({"status": "ok"}))
}
