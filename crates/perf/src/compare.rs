//! The `compare` command: runs the same scenarios on several brokers, called *targets*.
//!
//! The targets alternate (A, B, A, B), and each round uses new queues. A broker that refuses a
//! scenario or crashes during it stays in the result, with the reason.

mod ratios;
mod table;

use std::time::Duration;

use amqp_client::ClientOptions;
use serde::Serialize;

use crate::clock::NS_PER_SECOND;
use crate::interrupt::Interrupt;
use crate::options::CompareOptions;
use crate::progress::Progress;
use crate::random::Random;
use crate::report::RunReport;
use crate::run::run;
use crate::scenario::{Scenario, ScenarioError};

pub(crate) use table::{markdown, plain};

/// The results of all scenarios.
#[derive(Debug, Serialize)]
pub(crate) struct Comparison {
    pub(crate) rounds: u32,
    pub(crate) targets: Vec<String>,
    pub(crate) scenarios: Vec<ScenarioResult>,
}

/// The results of one scenario on all targets.
#[derive(Debug, Serialize)]
pub(crate) struct ScenarioResult {
    pub(crate) name: String,
    pub(crate) about: String,
    pub(crate) flags: String,
    /// In the order of the targets.
    pub(crate) targets: Vec<TargetResult>,
    pub(crate) figures: Vec<ratios::MetricComparison>,
}

/// The rounds of one scenario on one target.
#[derive(Debug, Serialize)]
pub(crate) struct TargetResult {
    pub(crate) name: String,
    pub(crate) broker: String,
    pub(crate) rounds: Vec<Round>,
}

/// One run: its report, or the reason why there is none. An aborted run has both.
#[derive(Debug, Serialize)]
pub(crate) struct Round {
    pub(crate) report: Option<RunReport>,
    pub(crate) failure: Option<String>,
}

impl TargetResult {
    /// Returns each round's report, with `None` for the rounds that failed.
    pub(crate) fn completed_rounds(&self) -> Vec<Option<&RunReport>> {
        let whole = |round: &'_ Round| round.failure.is_none();
        self.rounds
            .iter()
            .map(|round| round.report.as_ref().filter(|_| whole(round)))
            .collect()
    }

    /// Returns each distinct failure reason, with the number of rounds that it affected.
    pub(crate) fn failures(&self) -> Vec<(String, usize)> {
        let mut failures: Vec<(String, usize)> = Vec::new();
        for reason in self
            .rounds
            .iter()
            .filter_map(|round| round.failure.as_ref())
        {
            match failures.iter_mut().find(|(known, _)| known == reason) {
                Some((_, times)) => *times += 1,
                None => failures.push((reason.clone(), 1)),
            }
        }
        failures
    }
}

impl Comparison {
    pub(crate) fn has_failures(&self) -> bool {
        let results = self.scenarios.iter().flat_map(|result| &result.targets);
        results
            .flat_map(|target| &target.rounds)
            .any(|round| round.failure.is_some())
    }
}

/// Runs every scenario on every target.
///
/// # Errors
/// A scenario is unknown or invalid. This is checked before anything runs.
pub(crate) async fn compare(
    options: &CompareOptions,
    interrupt: &mut Interrupt,
    progress: &mut Progress,
) -> Result<Comparison, ScenarioError> {
    let scenarios: Vec<Scenario> = options
        .scenarios
        .iter()
        .map(|name| Ok(Scenario::find(name)?.with_duration(options.time)))
        .collect::<Result<_, ScenarioError>>()?;
    for scenario in &scenarios {
        scenario.check_targets(&options.targets)?;
    }
    let client = options.broker.client();
    let mut results = Vec::new();
    for scenario in scenarios {
        if interrupt.was_received() {
            break;
        }
        let result = compare_one(options, &client, scenario, interrupt, progress).await;
        results.push(result);
    }
    Ok(Comparison {
        rounds: options.rounds,
        targets: options
            .targets
            .iter()
            .map(|target| target.name.clone())
            .collect(),
        scenarios: results,
    })
}

async fn compare_one(
    options: &CompareOptions,
    client: &ClientOptions,
    scenario: Scenario,
    interrupt: &mut Interrupt,
    progress: &mut Progress,
) -> ScenarioResult {
    let mut results: Vec<TargetResult> = options
        .targets
        .iter()
        .map(|target| TargetResult {
            name: target.name.clone(),
            broker: String::new(),
            rounds: Vec::new(),
        })
        .collect();
    let mut random = Random::from_time();
    for round in 1..=options.rounds {
        for (target, result) in options.targets.iter().zip(&mut results) {
            // Stop, but still report what was measured so far.
            if interrupt.was_received() {
                break;
            }
            let name = &scenario.name;
            progress.label(format!(
                "{name} {} {round}/{}  ",
                target.name, options.rounds
            ));
            let suffix = random.next_u64();
            let spec = scenario.run_spec(target, client.clone(), options.broker.threads, suffix);
            let ran = run(&spec, interrupt, progress).await;
            result.record_round(ran, progress);
            pause(options.pause).await;
        }
    }
    progress.label("");
    let figures = ratios::compare(&results);
    ScenarioResult {
        name: scenario.name,
        about: scenario.about,
        flags: scenario.flags,
        targets: results,
        figures,
    }
}

impl TargetResult {
    fn record_round(
        &mut self,
        ran: Result<RunReport, crate::run::RunError>,
        progress: &mut Progress,
    ) {
        let round = match ran {
            Ok(report) => {
                let identity = &report.broker.identity;
                self.broker = format!("{} {}", identity.product, identity.version);
                let failure = report.fault.clone();
                Round {
                    report: Some(report),
                    failure,
                }
            }
            Err(error) => Round {
                report: None,
                failure: Some(error.to_string()),
            },
        };
        if let Some(failure) = &round.failure {
            progress.print_message(&format!("{}: {failure}", self.name));
        }
        self.rounds.push(round);
    }
}

async fn pause(seconds: f64) {
    let ns = (seconds.max(0.0) * NS_PER_SECOND as f64) as u64;
    tokio::time::sleep(Duration::from_nanos(ns)).await;
}
