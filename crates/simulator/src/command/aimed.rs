//! Runs the aimed faults.

use std::collections::BTreeMap;

use super::totals::Totals;
use super::{Options, run_all, run_named};
use crate::enumeration::Enumeration;
use crate::plan::aimed::AimedRun;
use crate::plan::operations;

/// The number of seeds with which an aimed run is tried, if what it must show depends on a race.
const ATTEMPTS: u64 = 16;

/// Runs the chosen operations without a fault, and then with each fault at each of their messages.
pub(super) fn run(chosen: &str, options: &Options, totals: &mut Totals) {
    if chosen
        .parse::<AimedRun>()
        .is_ok_and(|run| run.aim.is_some() || chosen.contains('@'))
    {
        return totals.add(chosen, &run_named(chosen, options), options);
    }
    let mut names = Vec::from_iter(
        operations::all()
            .iter()
            .map(|operation| operation.name.to_owned()),
    );
    names.retain(|name| chosen.is_empty() || chosen.split('/').next() == Some(name));
    let mut sent = BTreeMap::new();
    run_all(names.iter().cloned(), options, |name, outcome| {
        totals.add(name, &outcome, options);
        sent.insert(name.to_owned(), outcome.summary.unwrap_or_default().sent);
    });
    let mut enumeration = Enumeration::default();
    let runs = names
        .iter()
        .flat_map(|name| enumeration.runs_of(name, &sent[name], options.quick));
    let is_chosen =
        |name: &str| chosen.is_empty() || format!("{name}/").starts_with(&format!("{chosen}/"));
    let mut runs = Vec::from_iter(runs.filter(|name| is_chosen(name)));
    if runs.is_empty() {
        totals.fail(&format!(
            "no aimed run is named {chosen}; `--aimed --verbose` lists them"
        ));
    }
    if chosen.is_empty() {
        runs.extend(runs_for_missing_kinds(&mut enumeration, options, totals));
    }
    run_all(runs.into_iter(), options, |name, outcome| {
        totals.add(name, &outcome, options)
    });
}

/// Tries other seeds for the kinds of messages that no operation has sent yet. Some depend on which
/// node is elected or asked.
fn runs_for_missing_kinds(
    enumeration: &mut Enumeration,
    options: &Options,
    totals: &mut Totals,
) -> Vec<String> {
    let mut runs = Vec::new();
    for seed in 1..ATTEMPTS {
        for operation in operations::all().iter().rev() {
            let missing = enumeration.missing_kinds();
            if missing.is_empty() {
                return runs;
            }
            let outcome = run_named(&format!("{}@{seed}", operation.name), options);
            let mut sent = outcome.summary.unwrap_or_default().sent;
            sent.retain(|message| {
                missing
                    .iter()
                    .any(|kind| message.starts_with(&format!("{kind}.")))
            });
            if !sent.is_empty() {
                let names = enumeration.runs_of(operation.name, &sent, options.quick);
                runs.extend(names.iter().map(|name| format!("{name}@{seed}")));
            }
        }
    }
    for kind in enumeration.missing_kinds() {
        totals.fail(&format!(
            "no operation sends {kind}; add one to plan/operations.rs"
        ));
    }
    runs
}
