//! `sluicectl queue convert`: turns classic queues into quorum queues while they run.
//!
//! The broker does the work, a few queues at a time. The command requests it, and then follows it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::Args;
use indicatif::ProgressBar;
use management_api::risk_checks::queue_command;
use management_api::{Client, ClientError, Conversion, ConversionReport, api_path};
use serde::Deserialize;
use serde_json::json;

use super::consent::preview_lines;
use super::list::compile_pattern;
use super::queue_changes::Consent;
use crate::command_context::CommandContext;
use crate::failure::{EX_DATAERR, EX_UNAVAILABLE, Failure, Result, is_not_found};
use crate::output::count_of;
use crate::{escape, progress};

const POLL_EVERY: Duration = Duration::from_millis(250);
/// Without a terminal, the progress is printed at this interval.
const LINE_EVERY: Duration = Duration::from_secs(5);
/// The steps of the progress bar that stand for one queue.
const STEPS_PER_QUEUE: u64 = 1_000;
/// The number of queues that are named in one line or one error. JSON has all of them.
const NAMED_MAX: usize = 10;

#[derive(Args, Debug)]
pub(crate) struct Convert {
    /// Name of the queue.
    #[arg(required_unless_present = "pattern", conflicts_with = "pattern")]
    queue: Option<String>,
    /// Convert all classic queues whose names match this regular expression.
    #[arg(long, value_name = "REGEX")]
    pattern: Option<String>,
    /// Cancel a conversion that has not finished. The queue stays a classic queue.
    #[arg(long, conflicts_with_all = ["dry_run", "accept_loss"])]
    cancel: bool,
    #[command(flatten)]
    consent: Consent,
}

impl Convert {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        if self.cancel {
            return self.cancel(context);
        }
        let (method, path, body) = match &self.queue {
            Some(queue) => ("PUT", path_of(context, queue), None),
            None => {
                let body = json!({"pattern": self.pattern});
                ("POST", list_path(context), Some(body))
            }
        };
        let what = format!("convert {}", self.subject());
        let answer = (self.consent).request(context, method, &path, body.as_ref(), &what)?;
        let report = ConversionReport::deserialize(&answer)?;
        let is_dry_run = self.consent.dry_run;
        context.print_result(&answer, || plan_text(&what, &report, is_dry_run))?;
        if is_dry_run {
            return Ok(());
        }
        let names = Vec::from_iter(report.queues.iter().map(|queue| queue.name.as_str()));
        let mut reasons = follow(context, &names).map_err(|failure| {
            failure
                .while_doing("follow the conversion, which goes on in the broker")
                .next_step("repeat the command to follow it again")
        })?;
        let code = if reasons.is_empty() {
            EX_DATAERR
        } else {
            EX_UNAVAILABLE
        };
        reasons.extend(report.refused.iter().map(|queue| queue.reason.clone()));
        if reasons.is_empty() {
            return Ok(());
        }
        let all = count_of(report.queues.len() + report.refused.len(), "queues");
        let what = format!("failed to convert {} of {all}", reasons.len());
        Err(Failure::new(code, what)
            .why_each(shortened(reasons))
            .next_step("remove the causes, and repeat the command"))
    }

    fn subject(&self) -> String {
        match (&self.queue, &self.pattern) {
            (Some(queue), _) => format!("queue '{queue}'"),
            (None, pattern) => {
                let pattern = pattern.as_deref().unwrap_or_default();
                format!("the queues that match '{pattern}'")
            }
        }
    }

    fn cancel(&self, context: &CommandContext) -> Result<()> {
        let client = context.client()?;
        let names = match &self.pattern {
            Some(pattern) => matching_conversions(context, pattern)?,
            None => Vec::from_iter(self.queue.clone()),
        };
        if names.is_empty() {
            context.print_status(format!(
                "none of {} is being converted",
                escape::line(&self.subject())
            ));
        }
        // One that has switched meanwhile must not keep the others from being cancelled.
        let mut failures = Vec::new();
        for name in &names {
            match client.delete(&path_of(context, name)) {
                Ok(()) => context.print_status(format!(
                    "queue '{}': conversion cancelled",
                    escape::line(name)
                )),
                Err(error) => failures.push(Failure::from(error).while_doing(&format!(
                    "cancel the conversion of queue '{name}' in vhost '{}'",
                    context.vhost()
                ))),
            }
        }
        match &failures[..] {
            [first, _, ..] => {
                let what = format!("failed to cancel {} conversions", failures.len());
                let reasons = failures.iter().map(Failure::summary).collect();
                Err(Failure::new(first.code, what).why_each(shortened(reasons)))
            }
            _ => failures.pop().map_or(Ok(()), Err),
        }
    }
}

fn path_of(context: &CommandContext, queue: &str) -> String {
    api_path(["queues", context.vhost(), queue, "conversion"])
}

fn list_path(context: &CommandContext) -> String {
    api_path(["conversions", context.vhost()])
}

/// Returns those that wait first, so that none of them begins in place of a cancelled one.
fn matching_conversions(context: &CommandContext, pattern: &str) -> Result<Vec<String>> {
    let regex = compile_pattern(pattern)?;
    let listed = context.client()?.get_as(&list_path(context));
    let mut all: Vec<Conversion> =
        listed.map_err(|error| Failure::of_list(error, Some(context.vhost())))?;
    all.retain(|found| regex.is_match(&found.name).unwrap_or(false));
    all.sort_by_key(|found| !found.is_waiting());
    Ok(all.into_iter().map(|found| found.name).collect())
}

/// Describes the plan. The queues that have the same differences are listed together.
fn plan_text(what: &str, report: &ConversionReport, is_dry_run: bool) -> String {
    let outcome = match (is_dry_run, report.queues.is_empty()) {
        (true, _) => "dry run, nothing was changed",
        (false, true) => "nothing to convert",
        (false, false) => "started",
    };
    let mut groups = BTreeMap::<Vec<&str>, Vec<String>>::new();
    for queue in &report.queues {
        let texts = queue.differences.iter().map(|found| found.text.as_str());
        let names = groups.entry(texts.collect()).or_default();
        names.push(format!("'{}'", queue.name));
    }
    let mut groups = Vec::from_iter(groups);
    groups.sort_by(|(_, left), (_, right)| left.cmp(right));
    let mut lines = Vec::new();
    for (differences, names) in groups {
        let noun = if names.len() == 1 { "queue" } else { "queues" };
        let names = shortened(names).join(", ");
        lines.push(format!("{noun} {names}: type classic -> quorum"));
        lines.extend(differences.iter().map(|text| format!("  {text}")));
    }
    let refused = report.refused.iter();
    lines.extend(shortened(
        refused
            .map(|queue| format!("refused: {}", queue.reason))
            .collect(),
    ));
    let lines = lines.iter().map(|line| escape::line(line));
    let lines = lines.chain(preview_lines(&report.preview));
    let details = String::from_iter(lines.map(|line| format!("  {line}\n")));
    format!("{}: {outcome}\n{details}", escape::line(what))
}

fn shortened(mut lines: Vec<String>) -> Vec<String> {
    let more = lines.len().saturating_sub(NAMED_MAX);
    if more > 0 {
        lines.truncate(NAMED_MAX);
        lines.push(format!("and {more} more"));
    }
    lines
}

/// Waits until the conversions of these queues have ended. Returns a reason for each one that has left
/// no quorum queue.
fn follow(context: &CommandContext, names: &[&str]) -> Result<Vec<String>> {
    let client = context.client()?;
    let mut display = ProgressDisplay::new(context, names.len());
    let (mut pending, mut reasons) = (names.to_vec(), Vec::new());
    while !pending.is_empty() {
        let listed: Vec<Conversion> = client.get_as(&list_path(context))?;
        let listed = listed.into_iter().map(|found| (found.name.clone(), found));
        let mut listed = BTreeMap::from_iter(listed);
        let mut under_way = Vec::new();
        for name in std::mem::take(&mut pending) {
            let found = match listed.remove(name) {
                Some(found) => Some(found),
                None => read_one(client, &path_of(context, name))?,
            };
            match found {
                Some(found) if found.is_under_way() => {
                    pending.push(name);
                    under_way.push(found);
                }
                Some(found) if found.kind == "quorum" => {
                    display.say(&format!("queue '{name}': converted"));
                }
                ended => {
                    let reason = why_not_converted(name, ended.as_ref(), context.vhost());
                    display.say(&reason);
                    reasons.push(reason);
                }
            }
        }
        if !pending.is_empty() {
            display.show(&under_way);
            std::thread::sleep(POLL_EVERY);
        }
    }
    Ok(reasons)
}

/// Returns `None` if the queue does not exist.
fn read_one(client: &Client, path: &str) -> Result<Option<Conversion>, ClientError> {
    match client.get_as(path) {
        Err(error) if is_not_found(&error) => Ok(None),
        other => other.map(Some),
    }
}

fn why_not_converted(name: &str, ended: Option<&Conversion>, vhost: &str) -> String {
    match ended.map(|found| &found.failure) {
        None => format!("queue '{name}' has been deleted"),
        Some(None) => format!("queue '{name}' stays classic, because its conversion was cancelled"),
        Some(Some(failure)) => format!(
            "queue '{name}' stays classic: {failure} (`{}` forgets this attempt)",
            queue_command("sluicectl queue convert --cancel", name, vhost)
        ),
    }
}

/// Shows the progress as a bar on a terminal, and otherwise as lines.
struct ProgressDisplay<'a> {
    context: &'a CommandContext,
    bar: ProgressBar,
    total: usize,
    last_line_at: Option<Instant>,
}

impl<'a> ProgressDisplay<'a> {
    fn new(context: &'a CommandContext, total: usize) -> Self {
        Self {
            context,
            bar: progress::share(total as u64 * STEPS_PER_QUEUE, context.quiet()),
            total,
            last_line_at: None,
        }
    }

    fn say(&self, line: &str) {
        self.bar
            .suspend(|| self.context.print_status(escape::line(line)));
    }

    fn show(&mut self, under_way: &[Conversion]) {
        let ended = self.total - under_way.len();
        let steps: u64 = under_way.iter().map(steps_of).sum();
        let text = progress_text(ended, under_way);
        self.bar
            .set_position(ended as u64 * STEPS_PER_QUEUE + steps);
        self.bar.set_message(escape::line(&text));
        if self.bar.is_hidden()
            && self
                .last_line_at
                .is_none_or(|at| at.elapsed() >= LINE_EVERY)
        {
            self.say(&text);
            self.last_line_at = Some(Instant::now());
        }
    }
}

impl Drop for ProgressDisplay<'_> {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

fn steps_of(conversion: &Conversion) -> u64 {
    let counts = conversion.copied.zip(conversion.messages);
    let steps = counts.and_then(|(copied, messages)| {
        copied.saturating_mul(STEPS_PER_QUEUE).checked_div(messages)
    });
    steps.unwrap_or(0)
}

fn progress_text(ended: usize, under_way: &[Conversion]) -> String {
    let total = ended + under_way.len();
    let running = under_way.iter();
    let running = running.filter(|found| total == 1 || !found.is_waiting());
    let described = running.map(|found| {
        let phase = found.phase.as_deref().unwrap_or_default();
        match found.copied.zip(found.messages) {
            Some((copied, messages)) => format!(
                "queue '{}': {phase}, {copied} of {} copied",
                found.name,
                count_of(messages, "messages")
            ),
            None => format!("queue '{}': {phase}", found.name),
        }
    });
    let count = (total > 1).then(|| format!("{ended} of {total} queues done"));
    Vec::from_iter(count.into_iter().chain(described)).join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plan_lists_queues_with_the_same_differences_together() {
        let queue = |name: &str, text: &str| json!({"name": name, "differences": [{"text": text}]});
        let report = json!({
            "queues": [queue("a", "Y."), queue("b\n", "X."), queue("c", "Y.")],
            "refused": [{"name": "d", "reason": "queue 'd' is exclusive"}],
            "consequences": [{"text": "queue 'a' drops 2 messages", "is_loss": true}],
            "consequence_count": 1,
        });
        let report = ConversionReport::deserialize(&report).unwrap();
        insta::assert_snapshot!(plan_text("convert all", &report, true), @r"
        convert all: dry run, nothing was changed
          queues 'a', 'c': type classic -> quorum
            Y.
          queue 'b\n': type classic -> quorum
            X.
          refused: queue 'd' is exclusive
          LOSS: queue 'a' drops 2 messages
        ");
    }

    #[test]
    fn the_progress_counts_the_queues_and_names_those_that_run() {
        let all = json!([
            {"name": "a", "phase": "copying", "messages": 200, "copied": 50},
            {"name": "b", "phase": "sealed", "messages": 0, "copied": 0},
            {"name": "c", "phase": "waiting"},
        ]);
        let all = Vec::<Conversion>::deserialize(&all).unwrap();
        assert_eq!(Vec::from_iter(all.iter().map(steps_of)), [250, 0, 0]);
        assert_eq!(
            progress_text(4, &all),
            "4 of 7 queues done; queue 'a': copying, 50 of 200 messages copied; \
             queue 'b': sealed, 0 of 0 messages copied"
        );
        assert_eq!(progress_text(0, &all[2..]), "queue 'c': waiting");
    }
}
