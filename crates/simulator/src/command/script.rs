//! Runs the scripts.

use super::totals::Totals;
use super::{Options, run_all};
use crate::plan::script::{self, ScriptRun};

/// The number of schedules of each script, unless the command line has one.
const SCHEDULES: u32 = 3;

/// The runs that the argument of `--script` selects.
#[derive(Clone)]
pub(super) struct Selection {
    /// The first run of each script.
    first_runs: Vec<ScriptRun>,
    /// How many schedules each script gets without `--schedules`.
    schedules: u32,
}

impl Selection {
    pub(super) fn all() -> Self {
        let first_runs = script::all().into_iter().map(|script| ScriptRun {
            script,
            schedule: 0,
        });
        Self {
            first_runs: first_runs.collect(),
            schedules: SCHEDULES,
        }
    }

    /// Parses `NAME`, `NAME.SCHEDULE`, or an empty text for all scripts.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        if text.is_empty() {
            return Ok(Self::all());
        }
        Ok(Self {
            first_runs: vec![text.parse()?],
            schedules: if text.contains('.') { 1 } else { SCHEDULES },
        })
    }
}

/// Runs each selected script with consecutive schedules.
pub(super) fn run(selection: &Selection, options: &Options, totals: &mut Totals) {
    let schedules = options.schedules.unwrap_or(selection.schedules);
    let names = selection.first_runs.iter().flat_map(|first| {
        (0..schedules).map(move |offset| {
            let (script, schedule) = (first.script.clone(), first.schedule.wrapping_add(offset));
            ScriptRun { script, schedule }.to_string()
        })
    });
    run_all(names, options, |name, outcome| {
        totals.add(name, &outcome, options)
    });
}
