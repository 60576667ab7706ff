//! The subcommands of `sluicectl queue` that change an existing queue: its overrides and its arguments.

use clap::Args;
use management_api::{PolicyPlan, api_path};
use serde_json::{Value, json};
use settings::TimeSpan;

use super::consent::{self, AcceptLoss};
use super::policy::plan_lines;
use crate::arguments::settings_object;
use crate::command_context::CommandContext;
use crate::failure::{EX_DATAERR, Failure, Result};

/// The options of every change.
#[derive(Args, Debug)]
pub(crate) struct Consent {
    /// Show what would change, and what that does to messages, without changing anything.
    #[arg(long)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    accept_loss: AcceptLoss,
}

#[derive(Args, Debug)]
pub(crate) struct Override {
    /// Name of the queue.
    queue: String,
    /// The policy key and its value, such as capacity=2GiB. The value null unsets the key.
    #[arg(value_name = "KEY=VALUE")]
    setting: String,
    /// End the override after this time, such as 2h.
    #[arg(long = "for", value_name = "DURATION", value_parser = duration)]
    duration_ms: Option<u64>,
    #[command(flatten)]
    consent: Consent,
}

#[derive(Args, Debug)]
pub(crate) struct EndOverride {
    /// Name of the queue.
    queue: String,
    /// The policy key.
    key: String,
    #[command(flatten)]
    consent: Consent,
}

#[derive(Args, Debug)]
pub(crate) struct SetArguments {
    /// Name of the queue.
    queue: String,
    /// An argument to add or replace (repeatable), such as x-message-ttl=10m.
    #[arg(
        long = "arg",
        short = 'a',
        value_name = "KEY=VALUE",
        required_unless_present = "remove"
    )]
    args: Vec<String>,
    /// An argument to remove (repeatable).
    #[arg(long, value_name = "KEY")]
    remove: Vec<String>,
    #[command(flatten)]
    consent: Consent,
}

#[derive(Args, Debug)]
pub(crate) struct EndEarlierArguments {
    /// Name of the queue.
    queue: String,
    /// Show what would change without changing anything.
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn duration(text: &str) -> std::result::Result<u64, String> {
    if text.parse::<u64>().is_ok() {
        return Err(format!("add a unit, as in {text}m or {text}h"));
    }
    let parsed = text.parse().map(TimeSpan::as_ms);
    parsed.map_err(|error| error.to_string())
}

impl Override {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let setting = settings_object(None, std::slice::from_ref(&self.setting))?;
        let (key, value) = setting.into_iter().next().expect("one pair has one key");
        let path = api_path(["queues", context.vhost(), &self.queue, "overrides", &key]);
        let body = json!({"value": value, "duration_ms": self.duration_ms});
        let what = format!("override {key} of queue '{}'", self.queue);
        self.consent.send(context, "PUT", &path, Some(&body), &what)
    }
}

impl EndOverride {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let Self {
            queue,
            key,
            consent,
        } = self;
        let path = api_path(["queues", context.vhost(), queue, "overrides", key]);
        let what = format!("end the override of {key} of queue '{queue}'");
        consent.send(context, "DELETE", &path, None, &what)
    }
}

impl SetArguments {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let what = format!("change the arguments of queue '{}'", self.queue);
        let path = api_path(["queues", context.vhost(), &self.queue]);
        let queue = context.client()?.get(&format!("{path}?disable_stats=true"));
        let queue = queue.map_err(|error| Failure::from(error).while_doing(&what))?;
        let mut arguments = queue["arguments"].as_object().cloned().unwrap_or_default();
        for name in &self.remove {
            if arguments.remove(name).is_none() {
                return Err(Failure::new(EX_DATAERR, format!("cannot {what}"))
                    .why(format!("it has no argument {name}"))
                    .next_step("sluicectl show queue NAME"));
            }
        }
        arguments.extend(settings_object(None, &self.args)?);
        let (path, body) = (format!("{path}/arguments"), json!({"arguments": arguments}));
        self.consent.send(context, "PUT", &path, Some(&body), &what)
    }
}

impl EndEarlierArguments {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let path = api_path(["queues", context.vhost(), &self.queue, "earlier-arguments"]);
        let what = format!(
            "stop accepting the earlier arguments of queue '{}'",
            self.queue
        );
        let consent = Consent {
            dry_run: self.dry_run,
            accept_loss: AcceptLoss::default(),
        };
        consent.send(context, "DELETE", &path, None, &what)
    }
}

impl Consent {
    /// Sends a change, and returns its plan. `what` describes it, starting with a verb.
    pub(super) fn request(
        &self,
        context: &CommandContext,
        method: &str,
        path: &str,
        body: Option<&Value>,
        what: &str,
    ) -> Result<Value> {
        let path = format!("{path}?dry_run={}", self.dry_run);
        let path = self.accept_loss.add_to(context, &path);
        let answer = context.client()?.send(method, &path, body);
        let answer = answer.map_err(|error| {
            consent::refusal(&error, what).unwrap_or_else(|| {
                Failure::from(error).while_doing(&format!("{what} in vhost '{}'", context.vhost()))
            })
        })?;
        Ok(answer.json)
    }

    /// Like [`Self::request`], and prints the plan.
    fn send(
        &self,
        context: &CommandContext,
        method: &str,
        path: &str,
        body: Option<&Value>,
        what: &str,
    ) -> Result<()> {
        let answer = self.request(context, method, path, body, what)?;
        let outcome = if self.dry_run {
            "dry run, nothing was changed"
        } else {
            "done"
        };
        context.print_response(&answer, |plan: &PolicyPlan| {
            let lines = plan_lines(plan)
                .into_iter()
                .map(|line| format!("  {line}\n"));
            format!(
                "{}: {outcome}\n{}",
                crate::escape::line(what),
                String::from_iter(lines)
            )
        })
    }
}
