//! Derives a linear-time prefilter, a size estimate and whether every name matches from the syntax
//! tree of a pattern.

use fancy_regex::{Assertion, Expr};
use regex_automata::meta;

use super::program::PART_BYTES_MAX;

/// The maximum size of a compiled prefilter. A pattern that needs a larger one runs without it.
const PREFILTER_BYTES_MAX: usize = 256 * 1024;

/// A set of the places that every name has.
type Places = u8;
const START: Places = 1;
const AFTER_FIRST: Places = 2;
const END: Places = 4;

/// Returns whether the pattern is certain to be found in every name that is not empty.
pub(super) fn matches_every_name(text: &str) -> bool {
    Expr::parse_tree(text).is_ok_and(|tree| certain_ends(&tree.expr, START | END) != 0)
}

/// Returns where a match that begins at one of these places can end, whatever the name is.
fn certain_ends(expr: &Expr, from: Places) -> Places {
    let only_from = |places: Places, to: Places| if from & places == 0 { 0 } else { to };
    match expr {
        Expr::Empty => from,
        Expr::Assertion(Assertion::StartText | Assertion::StartLine { .. }) => from & START,
        Expr::Assertion(Assertion::EndText | Assertion::EndLine { .. }) => from & END,
        Expr::Concat(_) | Expr::Group(_) => expr
            .children_iter()
            .fold(from, |at, child| certain_ends(child, at)),
        Expr::Alt(children) => children
            .iter()
            .fold(0, |ends, child| ends | certain_ends(child, from)),
        Expr::Repeat { child, lo, hi, .. } => {
            let takes_rest = *hi == usize::MAX && is_any_character(child);
            match (*lo, takes_rest) {
                (0, true) => from | only_from(from, END),
                (1, true) => only_from(START, AFTER_FIRST | END),
                (0, false) if *hi == 0 => from,
                (0, false) => from | certain_ends(child, from),
                (1, false) => certain_ends(child, from),
                _ => 0,
            }
        }
        _ if is_any_character(expr) => only_from(START, AFTER_FIRST),
        _ => 0,
    }
}

fn is_any_character(expr: &Expr) -> bool {
    match expr {
        Expr::Any { .. } => true,
        Expr::Group(child) => is_any_character(child),
        Expr::Delegate { inner, .. } => [r"[\s\S]", r"[\S\s]"].contains(&inner.as_str()),
        _ => false,
    }
}

/// Returns whether the expression runs in linear time, without the backtracking engine.
pub(super) fn is_regular(expr: &Expr) -> bool {
    match expr {
        Expr::Empty | Expr::Any { .. } | Expr::Literal { .. } | Expr::Delegate { .. } => true,
        Expr::Assertion(assertion) => matches!(
            assertion,
            Assertion::StartText
                | Assertion::EndText
                | Assertion::StartLine { .. }
                | Assertion::EndLine { .. }
                | Assertion::WordBoundary
                | Assertion::NotWordBoundary
        ),
        Expr::Concat(_) | Expr::Alt(_) | Expr::Group(_) | Expr::Repeat { .. } => {
            expr.children_iter().all(is_regular)
        }
        _ => false,
    }
}

/// Returns a linear-time expression that matches at least every name that `expr` matches.
pub(super) fn prefilter(expr: &Expr) -> Option<meta::Regex> {
    let config = meta::Config::new().nfa_size_limit(Some(PREFILTER_BYTES_MAX));
    meta::Builder::new()
        .configure(config)
        .build(&relaxed(expr)?)
        .ok()
}

/// Returns the source of the expression without the conditions that need backtracking, or `None` if
/// it has a construct for which that is not known to be safe.
fn relaxed(expr: &Expr) -> Option<String> {
    let children = || {
        expr.children_iter()
            .map(relaxed)
            .collect::<Option<Vec<String>>>()
    };
    Some(match expr {
        Expr::Any { .. }
        | Expr::Literal { .. }
        | Expr::Delegate { .. }
        | Expr::Assertion(Assertion::StartText | Assertion::EndText) => regex_source(expr),
        Expr::Empty | Expr::Assertion(_) | Expr::LookAround(..) => String::new(),
        Expr::Backref { .. } => "(?s:.*)".to_owned(),
        Expr::Concat(_) | Expr::Group(_) | Expr::AtomicGroup(_) => children()?.concat(),
        Expr::Alt(_) => format!("(?:{})", children()?.join("|")),
        Expr::Repeat { child, lo, hi, .. } if *hi == usize::MAX => {
            format!("(?:{}){{{lo},}}", relaxed(child)?)
        }
        Expr::Repeat { child, lo, hi, .. } => format!("(?:{}){{{lo},{hi}}}", relaxed(child)?),
        _ => return None,
    })
}

/// Returns whether the regular parts of the expression, which the backtracking engine compiles
/// separately, take more than `limit` bytes together. It stops compiling at the limit.
pub(super) fn compiled_bytes_exceed(expr: &Expr, limit: usize) -> bool {
    let mut total = 0_usize;
    let mut pending = vec![expr];
    while let Some(next) = pending.pop() {
        match next {
            Expr::Literal { .. } | Expr::Assertion(_) => {}
            _ if is_regular(next) => total = total.saturating_add(compiled_bytes(next)),
            _ => pending.extend(next.children_iter()),
        }
        if total > limit {
            return true;
        }
    }
    false
}

fn compiled_bytes(regular: &Expr) -> usize {
    let config = meta::Config::new()
        .nfa_size_limit(Some(PART_BYTES_MAX))
        .auto_prefilter(false);
    match meta::Builder::new()
        .configure(config)
        .build(&regex_source(regular))
    {
        Ok(regex) => regex.memory_usage(),
        Err(error) if error.size_limit().is_some() => usize::MAX,
        // Compiling the whole pattern reports syntax errors.
        Err(_) => 0,
    }
}

/// Returns the source of an expression for which [`is_regular`] holds. `to_str` panics on others.
fn regex_source(regular: &Expr) -> String {
    let mut text = String::new();
    regular.to_str(&mut text, 0);
    text
}
