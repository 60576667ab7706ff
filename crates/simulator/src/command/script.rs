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
    /// Parses `NAME`, `NAME.SCHEDULE`, or an empty text for all scripts.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let first_runs = if text.is_empty() {
            let scripts = script::all().into_iter();
            Vec::from_iter(scripts.map(|script| ScriptRun {
                script,
                schedule: 0,
            }))
        } else {
            vec![text.parse()?]
        };
        Ok(Self {
            first_runs,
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
