//! `sluicectl auth test`: explains a login.

use clap::{Args, Subcommand};
use management_api::{LOGIN_TEST_ROUTE, LoginReport, LoginTest};
use serde_json::json;

use crate::command_context::CommandContext;
use crate::escape;
use crate::failure::{EX_DATAERR, EX_SOFTWARE, Failure, Result};
use crate::input::read_secret;

/// Diagnose logins.
#[derive(Debug, Subcommand)]
pub(crate) enum Auth {
    /// Try a login, and show which back ends answered and what the user may do.
    Test(Test),
}

/// A login to try, and the objects to check its permissions on.
#[derive(Args, Debug)]
pub(crate) struct Test {
    /// User to test. Without --secret, only the user's permissions are looked up.
    #[arg(required_unless_present = "tested_token")]
    name: Option<String>,
    /// The user's password; use `-` to read it from standard input.
    #[arg(long, value_name = "PASSWORD", requires = "name")]
    secret: Option<String>,
    /// Access token to test; use `-` to read it from standard input.
    #[arg(long = "jwt", value_name = "TOKEN", conflicts_with = "secret")]
    tested_token: Option<String>,
    /// IP address that the user connects from; by default this machine's.
    #[arg(long = "from", value_name = "ADDRESS")]
    address: Option<String>,
    /// Check the permissions on this queue.
    #[arg(long)]
    queue: Option<String>,
    /// Check the permissions on this exchange.
    #[arg(short = 'x', long)]
    exchange: Option<String>,
    /// Check this routing key on a topic exchange.
    #[arg(short, long, alias = "routing-key", requires = "exchange")]
    key: Option<String>,
}

impl Auth {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let Self::Test(test) = self;
        let request = json!(test.request(context)?);
        let path = format!("/api{LOGIN_TEST_ROUTE}");
        let response = context
            .client()?
            .post(&path, &request)
            .map_err(|error| Failure::from(error).while_doing("test the login"))?;
        let report: LoginReport = serde_json::from_value(response.clone()).map_err(|error| {
            Failure::new(EX_SOFTWARE, "cannot read the broker's answer").why(error.to_string())
        })?;
        context.print_result(&response, || describe(&report))?;
        match report.reason {
            Some(reason) => Err(Failure::new(EX_DATAERR, "the login is refused").why(reason)),
            None => Ok(()),
        }
    }
}

impl Test {
    fn request(&self, context: &CommandContext) -> Result<LoginTest> {
        Ok(LoginTest {
            username: self.name.clone(),
            password: self.secret.as_deref().map(read_secret).transpose()?,
            token: self.tested_token.as_deref().map(read_secret).transpose()?,
            address: self.address.clone(),
            vhost: context.explicit_vhost().map(str::to_owned),
            queue: self.queue.clone(),
            exchange: self.exchange.clone(),
            routing_key: self.key.clone(),
        })
    }
}

fn describe(report: &LoginReport) -> String {
    let mut lines = Vec::new();
    for step in &report.steps {
        lines.push(format!(
            "{} ({}): {}",
            step.backend, step.role, step.outcome
        ));
        lines.extend(step.details.iter().map(|detail| format!("  {detail}")));
    }
    if let Some(user) = &report.user {
        let listed = |items: &[String]| {
            if items.is_empty() {
                "none".to_owned()
            } else {
                items.join(", ")
            }
        };
        lines.push(String::new());
        lines.push(format!("user: {user}"));
        lines.push(format!("tags: {}", listed(&report.tags)));
        lines.extend(report.expires_at.iter().map(|at| format!("expires: {at}")));
        lines.push(format!("virtual hosts: {}", listed(&report.vhosts)));
        lines.push(if report.permissions.is_empty() {
            "permissions: none".to_owned()
        } else {
            "permissions:".to_owned()
        });
        lines.extend(report.permissions.iter().map(|line| format!("  {line}")));
    }
    for check in &report.checks {
        let outcome = if check.allowed { "allowed" } else { "refused" };
        lines.push(format!("{}: {outcome}", check.check));
    }
    lines.iter().map(|line| escape::line(line) + "\n").collect()
}
