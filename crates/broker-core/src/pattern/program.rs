//! Compiles and runs a regular expression within limits of size and steps.
//!
//! Patterns with look-around or back-references run on a backtracking engine, whose time can be
//! exponential in the length of the name. All other patterns take linear time.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use fancy_regex::{CompileError, Error, Expr, Regex, RegexBuilder};
use regex_automata::meta;

use super::{PATTERN_BYTES_MAX, PatternError, analysis, translate_pcre};

/// The maximum number of steps that a backtracking pattern may take on one name. A search that
/// needs more does not match.
///
/// Logged changes are replayed with this value, so changing it could change their results.
pub const BACKTRACK_STEPS_MAX: usize = 100_000;

/// A search that takes more backtracking steps than this counts as slow.
pub const SLOW_MATCH_STEPS: usize = 5_000;

/// The maximum total size of the compiled parts of a new backtracking pattern.
pub const WHOLE_PATTERN_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The maximum size of one compiled part. A pattern that does not backtrack has only one part.
pub(super) const PART_BYTES_MAX: usize = 1024 * 1024;

/// The maximum number of instructions of a new backtracking pattern. Subroutine calls are inlined,
/// which multiplies the instructions.
const INSTRUCTIONS_MAX: usize = 20_000;

static STEP_LIMIT_OBSERVER: OnceLock<fn(&str, &str)> = OnceLock::new();

/// Installs the function that receives the pattern and the name when a compiled pattern first
/// reaches [`BACKTRACK_STEPS_MAX`]. It cannot affect any result. Later calls are ignored.
pub fn on_step_limit(observer: fn(&str, &str)) {
    STEP_LIMIT_OBSERVER.get_or_init(|| observer);
}

/// A compiled regular expression.
pub(super) struct CompiledRegex {
    regex: Regex,
    /// Rules out names in linear time, before `regex` backtracks on them.
    prefilter: Option<meta::Regex>,
    step_limit_reported: AtomicBool,
}

impl CompiledRegex {
    pub(super) fn compile(text: &str) -> Result<Self, PatternError> {
        Self::with_step_limit(text, BACKTRACK_STEPS_MAX)
    }

    fn with_step_limit(text: &str, steps: usize) -> Result<Self, PatternError> {
        if text.len() > PATTERN_BYTES_MAX {
            return Err(PatternError {
                problem: "regular expression is too large".into(),
                position: 0,
            });
        }
        let regex = builder(text).backtrack_limit(steps).build();
        Ok(Self {
            regex: regex.map_err(pattern_error)?,
            prefilter: backtracking_tree(text)
                .as_ref()
                .and_then(analysis::prefilter),
            step_limit_reported: AtomicBool::new(false),
        })
    }

    /// Returns whether the expression is found in the name, or `None` at the step limit.
    pub(super) fn search(&self, name: &str) -> Option<bool> {
        match &self.prefilter {
            Some(prefilter) if !prefilter.is_match(name) => Some(false),
            _ => self.regex.is_match(name).ok(),
        }
    }

    /// Notifies the observer, only once so that clients cannot flood the log.
    pub(super) fn report_step_limit(&self, text: &str, name: &str) {
        if let Some(observer) = STEP_LIMIT_OBSERVER.get()
            && !self.step_limit_reported.swap(true, Ordering::Relaxed)
        {
            observer(text, name);
        }
    }
}

/// Returns whether the text is a pattern that may need the backtracking engine.
pub(crate) fn backtracks(text: &str) -> bool {
    backtracking_tree(text).is_some()
}

/// Refuses a backtracking pattern whose compiled form is too large, without building all of it.
/// Other errors are left to compilation.
pub(crate) fn check_size(text: &str) -> Result<(), PatternError> {
    let Some(tree) = backtracking_tree(text) else {
        return Ok(());
    };
    if analysis::compiled_bytes_exceed(&tree, WHOLE_PATTERN_BYTES_MAX) {
        let limit = format!(
            "{} MiB, or {} MiB for one part",
            WHOLE_PATTERN_BYTES_MAX >> 20,
            PART_BYTES_MAX >> 20
        );
        return Err(too_large(&limit));
    }
    match builder(text).max_prog_size(INSTRUCTIONS_MAX).build() {
        Err(Error::CompileError(error)) if matches!(*error, CompileError::PatternTooComplex) => {
            Err(too_large(&format!("{INSTRUCTIONS_MAX} instructions")))
        }
        _ => Ok(()),
    }
}

/// Returns whether the pattern takes more than [`SLOW_MATCH_STEPS`] on more than `allowed` names.
pub(crate) fn is_slow_on<'a>(
    text: &str,
    names: impl Iterator<Item = &'a str>,
    allowed: usize,
) -> bool {
    let Ok(program) = CompiledRegex::with_step_limit(text, SLOW_MATCH_STEPS) else {
        return false;
    };
    let mut slow = names.filter(|name| program.search(name).is_none());
    slow.nth(allowed).is_some()
}

fn builder(text: &str) -> RegexBuilder {
    let mut builder = RegexBuilder::new(&translate_pcre(text));
    builder.delegate_size_limit(PART_BYTES_MAX);
    builder
}

/// Returns the syntax tree, or `None` if the pattern is invalid or runs in linear time.
fn backtracking_tree(text: &str) -> Option<Expr> {
    if text.len() > PATTERN_BYTES_MAX {
        return None;
    }
    let tree = Expr::parse_tree(&translate_pcre(text)).ok()?.expr;
    (!analysis::is_regular(&tree)).then_some(tree)
}

fn too_large(limit: &str) -> PatternError {
    let problem = format!(
        "the compiled regular expression exceeds the limit of {limit}; use fewer or smaller repetitions"
    );
    PatternError {
        problem: problem.into(),
        position: 0,
    }
}

fn pattern_error(error: Error) -> PatternError {
    match error {
        Error::ParseError(position, problem) => PatternError {
            problem: problem.to_string().into(),
            position,
        },
        other => PatternError {
            problem: last_line(&other.to_string()),
            position: 0,
        },
    }
}

/// Returns the last line of an engine error, which names the problem. The lines before it quote the
/// expression.
fn last_line(text: &str) -> Box<str> {
    text.lines().last().unwrap_or_default().trim().into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::pattern::Pattern;

    #[test]
    fn a_name_that_cannot_match_is_ruled_out_without_backtracking() {
        let pattern = Pattern::compile(r"^(\w+(?!tmp)_?)+$").unwrap();
        let name = "a".repeat(40);
        assert_eq!(pattern.try_match(&name), Some(true));
        assert_eq!(pattern.try_match(&format!("{name}.1")), Some(false));
    }

    #[test]
    fn the_step_limit_is_reported_once_for_a_pattern() {
        thread_local! {
            static REPORTS: std::cell::RefCell<Vec<String>> = const { std::cell::RefCell::new(Vec::new()) };
        }
        on_step_limit(|pattern, name| {
            REPORTS.with_borrow_mut(|reports| reports.push(format!("{pattern} {name}")));
        });
        let (text, name) = (r"^(\w+(?!tmp)_?)+(?<!a)$", "a".repeat(40));
        let pattern = Pattern::compile(text).unwrap();
        assert!(pattern.matches("b"));
        assert_eq!(pattern.try_match(&name), None);
        assert!(!pattern.matches(&name) && !pattern.clone().matches(&name));
        assert_eq!(REPORTS.take(), [format!("{text} {name}")]);
    }

    #[test]
    fn a_new_pattern_is_limited_as_a_whole() {
        let parts = (0..20).map(|nth| format!(r"(?=\p{{L}}{{20}}{nth})"));
        for text in [parts.collect(), r"(a\g<1>?\g<1>?\g<1>?)".to_owned()] {
            let error = Pattern::compile_bounded(&text).unwrap_err();
            assert!(error.problem.contains("exceeds the limit"), "{error}");
        }
        for text in [
            r"^(?!amq\.).*",
            r"^(?!tmp)\p{L}+\.\d{1,9}(?<!\.dlq)$",
            r"^(\w+)\.\1$",
        ] {
            assert!(Pattern::compile_bounded(text).is_ok(), "{text}");
        }
    }

    fn expression() -> impl Strategy<Value = String> {
        let atoms = vec![
            "a", "b", "(?i:B)", ".", "[^a]", "^", "$", r"\b", r"\Z", "(?m:$)", r"\1",
        ];
        let atom = prop::sample::select(atoms).prop_map(str::to_owned);
        atom.prop_recursive(3, 16, 3, |inner| {
            let opening =
                prop::sample::select(vec!["(", "(?:", "(?=", "(?!", "(?<=", "(?<!", "(?>"]);
            let count = prop::sample::select(vec!["", "", "?", "*", "+?", "{2}"]);
            let between = prop::sample::select(vec!["", "|"]);
            (opening, inner.clone(), between, inner, count).prop_map(
                |(opening, one, between, other, count)| {
                    format!("{opening}{one}{between}{other}){count}")
                },
            )
        })
    }

    proptest! {
        #[test]
        fn the_prefilter_changes_no_result(
            one in expression(),
            other in expression(),
            names in prop::collection::vec("[abB.\n]{0,5}", 20),
        ) {
            let text = format!("(a?){one}{other}");
            if let Ok(program) = CompiledRegex::compile(&text) {
                for name in &names {
                    let plain = program.regex.is_match(name.as_str()).unwrap_or(false);
                    prop_assert_eq!(program.search(name).unwrap_or(false), plain, "{} on {:?}", text, name);
                }
            }
        }
    }
}
