//! Finds the word that a misspelled one was meant to be.

use strsim::osa_distance;

/// Longer keys get no suggestion. They are not typing errors, and computing the edit distance takes
/// quadratic time.
pub const KEY_LETTERS_MAX: usize = 100;

/// A word counts as a misspelling if it needs at most one edit per this many letters.
pub const LETTERS_PER_EDIT: usize = 3;

/// Returns the item of `words` that a misspelled word was probably meant to be.
pub fn nearest_word<'a>(wrong: &str, words: impl Iterator<Item = &'a str>) -> Option<String> {
    if wrong.len() > KEY_LETTERS_MAX {
        return None;
    }
    words
        .filter(|right| is_near(wrong, right))
        .min_by_key(|right| osa_distance(wrong, right))
        .map(str::to_owned)
}

/// Returns whether `wrong` may be a misspelling of `right`.
pub fn is_near(wrong: &str, right: &str) -> bool {
    osa_distance(wrong, right) <= right.len() / LETTERS_PER_EDIT
}
