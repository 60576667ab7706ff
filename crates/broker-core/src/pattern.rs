//! The regular expressions of policies and permissions. They are unanchored, and are compiled once,
//! when they are set.
//!
//! A [`Pattern`] holds both the text and the compiled form, so its users need no cache. Only the
//! text is stored. An empty pattern matches everything in a policy and nothing in a permission.

mod analysis;
mod program;

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use program::CompiledRegex;
pub use program::{BACKTRACK_STEPS_MAX, SLOW_MATCH_STEPS, WHOLE_PATTERN_BYTES_MAX, on_step_limit};
pub(crate) use program::{backtracks, check_size, is_slow_on};

/// The maximum length of a pattern, in bytes.
pub const PATTERN_BYTES_MAX: usize = 4096;

#[cfg(test)]
thread_local! {
    /// Counts the patterns that this thread has compiled.
    pub(crate) static PATTERNS_COMPILED: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
    /// Counts the comparisons of a name with a pattern that this thread has made.
    pub(crate) static MATCHES_TRIED: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// A compiled regular expression with its text.
#[derive(Clone)]
pub struct Pattern {
    text: Arc<str>,
    matcher: Matcher,
    /// What every matching name begins with. A vhost's policies are tried on each of its queues, and
    /// this rules out most of them without their regex.
    prefix: Option<Arc<str>>,
}

/// How a pattern is matched. The two most common cases need no regex engine.
#[derive(Clone)]
enum Matcher {
    Everything,
    Nothing,
    Regex(Arc<CompiledRegex>),
}

/// The reason why a pattern is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{problem}")]
pub struct PatternError {
    /// A human-readable description of the problem.
    pub problem: Box<str>,
    /// The byte offset of the problem, or 0 if it is unknown.
    pub position: usize,
}

impl Pattern {
    /// Compiles a pattern. The empty pattern matches everything, as in policies.
    pub fn compile(text: &str) -> Result<Self, PatternError> {
        #[cfg(test)]
        PATTERNS_COMPILED.set(PATTERNS_COMPILED.get() + 1);
        let matcher = match text {
            "" | ".*" | "^.*" | "^.*$" | ".*$" => Matcher::Everything,
            _ => Matcher::Regex(Arc::new(CompiledRegex::compile(text)?)),
        };
        Ok(Self {
            text: text.into(),
            matcher,
            prefix: literal_prefix(text),
        })
    }

    /// Compiles a pattern that is not stored yet, such as the filter of a request. Unlike
    /// [`Pattern::compile`], this also limits the size of the whole compiled pattern.
    ///
    /// # Errors
    /// The pattern is invalid or too large.
    pub fn compile_bounded(text: &str) -> Result<Self, PatternError> {
        check_size(text)?;
        Self::compile(text)
    }

    /// Compiles a permission pattern. The empty pattern matches nothing.
    // rabbitmq docs: access control, how permissions are evaluated
    pub fn compile_permission(text: &str) -> Result<Self, PatternError> {
        match text {
            "" | "^$" => Ok(Self {
                text: text.into(),
                matcher: Matcher::Nothing,
                prefix: None,
            }),
            _ => Self::compile(text),
        }
    }

    /// Returns the pattern as it was written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns a text with which every matching name begins. It may be empty.
    pub(crate) fn prefix(&self) -> &str {
        self.prefix.as_deref().unwrap_or_default()
    }

    /// Returns a pattern that matches like `expanded` but keeps this pattern's text.
    pub(crate) fn with_expanded(&self, expanded: &str) -> Result<Self, PatternError> {
        let program = Self::compile_permission(expanded)?;
        Ok(Self {
            text: self.text.clone(),
            ..program
        })
    }

    /// Returns whether the form of the pattern shows that it matches every name, as `.*`, `^.+$` and
    /// `^(jobs|.*)$` do. Names are taken to be not empty, and to have no line break.
    pub fn matches_every_name(&self) -> bool {
        match self.matcher {
            Matcher::Everything => true,
            Matcher::Nothing => false,
            Matcher::Regex(_) => analysis::matches_every_name(&translate_pcre(&self.text)),
        }
    }

    /// Returns whether the pattern is found anywhere in the name. A search that reaches
    /// [`BACKTRACK_STEPS_MAX`] is no match, and is reported to [`on_step_limit`].
    pub fn matches(&self, name: &str) -> bool {
        let found = self.try_match(name);
        if let (None, Matcher::Regex(program)) = (found, &self.matcher) {
            program.report_step_limit(&self.text, name);
        }
        found.unwrap_or(false)
    }

    /// Returns whether the pattern is found anywhere in the name, or `None` if the search reached
    /// [`BACKTRACK_STEPS_MAX`].
    pub fn try_match(&self, name: &str) -> Option<bool> {
        #[cfg(test)]
        MATCHES_TRIED.set(MATCHES_TRIED.get() + 1);
        match &self.matcher {
            Matcher::Everything => Some(true),
            Matcher::Nothing => Some(false),
            _ if self
                .prefix
                .as_ref()
                .is_some_and(|own| !name.starts_with(&**own)) =>
            {
                Some(false)
            }
            Matcher::Regex(program) => program.search(name),
        }
    }
}

/// Returns the plain characters after the `^` of a pattern without alternatives.
fn literal_prefix(text: &str) -> Option<Arc<str>> {
    let mut rest = text.strip_prefix('^').filter(|_| !text.contains('|'))?;
    let mut prefix = String::new();
    loop {
        let is_plain = |letter: &char| letter.is_ascii_alphanumeric() || "_-/:".contains(*letter);
        if let Some(after) = rest.strip_prefix(r"\.") {
            prefix.push('.');
            rest = after;
        } else if let Some(letter) = rest.chars().next().filter(is_plain) {
            prefix.push(letter);
            rest = &rest[1..];
        } else {
            break;
        }
    }
    // Anything else may be, or lead to, a quantifier that makes the last character optional.
    if !(rest.is_empty() || rest.starts_with(['$', '.', '['])) {
        prefix.pop();
    }
    (!prefix.is_empty()).then(|| prefix.into())
}

/// Returns the engine's equivalent of a PCRE class escape such as `\w`, if the engine would
/// interpret the escape differently. The result is also valid inside a character class. Letters and
/// digits are ASCII only, because a permission would otherwise allow more than it does in RabbitMQ.
fn translate_class_escape(letter: u8) -> Option<&'static str> {
    Some(match letter {
        b'h' => r"[\t\p{Zs}]",
        b'H' => r"[^\t\p{Zs}]",
        b'w' => "[0-9A-Za-z_]",
        b'W' => "[^0-9A-Za-z_]",
        b'd' => "[0-9]",
        b'D' => "[^0-9]",
        _ => return None,
    })
}

/// Translates a pattern from RabbitMQ's PCRE syntax to the syntax of the regex engine. Text between
/// `\Q` and `\E` is escaped, and classes that the engine interprets differently are spelled out. A
/// `\Q` without `\E` quotes the rest of the pattern.
// pcre2pattern: backslash
pub fn translate_pcre(text: &str) -> Cow<'_, str> {
    if !text.contains(['\\', '[']) {
        return text.into();
    }
    let mut plain = String::with_capacity(text.len());
    let mut is_in_class = false;
    let mut rest = text;
    while let Some(letter) = rest.chars().next() {
        let (taken, after) = rest.split_at(letter.len_utf8());
        rest = after;
        match letter {
            '\\' => rest = translate_escape(after, &mut plain),
            '[' if !is_in_class => {
                is_in_class = true;
                let negation = if after.starts_with('^') { "^" } else { "" };
                plain.extend(["[", negation]);
                rest = &after[negation.len()..];
                // A `]` at the start of a class is a literal.
                if let Some(after) = rest.strip_prefix(']') {
                    plain.push_str(r"\]");
                    rest = after;
                }
            }
            '[' if let Some((name, after)) = named_class(after) => {
                plain.extend(["[:", name, ":]"]);
                rest = after;
            }
            // PCRE has no nested classes and no set operations on classes, so these are literals.
            '[' | '&' | '~' if is_in_class => plain.extend(["\\", taken]),
            _ => {
                is_in_class &= letter != ']';
                plain.push_str(taken);
            }
        }
    }
    plain.into()
}

/// Parses a POSIX class such as `[:alpha:]`, starting after the bracket. Returns its name and the
/// remaining text.
fn named_class(behind_bracket: &str) -> Option<(&str, &str)> {
    let (name, after) = behind_bracket.strip_prefix(':')?.split_once(":]")?;
    let is_name = name
        .bytes()
        .all(|letter| letter.is_ascii_alphabetic() || letter == b'^');
    is_name.then_some((name, after))
}

/// Translates the escape sequence that follows a backslash and appends it to `plain`. Returns the
/// remaining text.
fn translate_escape<'a>(behind: &'a str, plain: &mut String) -> &'a str {
    let Some(letter) = behind.chars().next() else {
        plain.push('\\');
        return behind;
    };
    let (taken, after) = behind.split_at(letter.len_utf8());
    let class = u8::try_from(letter).ok().and_then(translate_class_escape);
    match (letter, class) {
        (_, Some(class)) => plain.push_str(class),
        ('Q', _) => {
            let (quoted, after) = after.split_once("\\E").unwrap_or((after, ""));
            plain.push_str(&fancy_regex::escape(quoted));
            return after;
        }
        // A `\E` without a `\Q` is ignored.
        ('E', _) => {}
        ('<' | '>', _) => plain.push_str(taken),
        _ => plain.extend(["\\", taken]),
    }
    after
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Pattern {}

impl fmt::Debug for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&*self.text, f)
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_prefix_rules_out_no_name_that_the_regex_matches() {
        let parts = [
            "", "a", "b", r"\.", ".", "?", "*", "{0}", "|", "$", "(?i)", "(?#c)", r"\E", "[ab]",
            r"\d",
        ];
        let names = ["", "a", "b", "A", "aa", "ab", "aB", "a.", "a.b", "ba", "a1"];
        for first in parts {
            for text in parts
                .iter()
                .flat_map(|second| parts.map(|third| format!("^a{first}{second}{third}")))
            {
                let Ok(pattern) = Pattern::compile(&text) else {
                    continue;
                };
                let plain = Pattern {
                    prefix: None,
                    ..pattern.clone()
                };
                for name in names {
                    assert_eq!(pattern.matches(name), plain.matches(name), "{text} {name}");
                }
            }
        }
        assert_eq!(
            literal_prefix(r"^orders\.eu$").as_deref(),
            Some("orders.eu")
        );
    }

    #[test]
    fn the_usual_ways_to_permit_everything_match_every_name() {
        let matches_all = |text| {
            let pattern = Pattern::compile_permission(text).unwrap();
            pattern.matches_every_name()
        };
        let all = r".* ^.*$ .+ ^.+$ . ^. ^ $ (.*) ^(.*)$ ^(?:.+?)$ \A.*\z (?s).* ^..*$ x* ^(a\.b|.*)$ ^amq|.+ ^(?=a)|.* ^.{1,}$ ^[\s\S]*$";
        for text in all.split(' ') {
            assert!(matches_all(text), "{text}");
        }
        let some = r"^$ ^(?!payments) ^(?!payments).*$ ^[^p] .. ^.$ ^.?$ ^.{0,9}$ .{2,} ^x*$ ^a.* .*a \w+ .+. $.";
        for text in some.split(' ').chain([""]) {
            assert!(!matches_all(text), "{text}");
        }
    }

    #[test]
    fn a_pattern_that_is_said_to_match_every_name_does() {
        let parts = [
            "", "a", ".", ".*", ".+", "^", "$", "|", "?", "+", "{2}", "(?!a)", "(.|a)", "(^.)",
        ];
        let pairs = parts.map(|first| parts.map(|second| format!("{first}{second}")));
        let pairs = pairs.as_flattened();
        let texts = pairs
            .iter()
            .flat_map(|start| pairs.iter().map(move |end| format!("{start}{end}")));
        for text in texts
            .step_by(101)
            .filter(|text| analysis::matches_every_name(text))
        {
            let Ok(pattern) = Pattern::compile(&text) else {
                continue;
            };
            for name in ["a", "b", "ab", "ba", "čau", "payments.eu"] {
                assert!(pattern.matches(name), "{text} {name}");
            }
        }
    }

    #[test]
    fn classes_of_characters_have_letters() {
        for (pattern, name, matches) in [
            (r"^a\hb$", "a b", true),
            (r"^a\hb$", "afb", false),
            (r"^[x\h]+$", "x \tx", true),
            (r"^\H+$", "a b", false),
            (r"^\\h$", "\\h", true),
            (r"^\w+$", "a_1", true),
            (r"^\w+$", "čau", false),
            (r"^[\w.-]+$", "a.b-c", true),
            (r"^[\w-.]+$", "a.b-c", true),
            (r"^[^\w]$", "a", false),
            (r"^\D\d$", "a1", true),
            (r"^\d$", "٣", false),
            ("^[^[]+$", "a&", true),
            ("^[^[]+$", "a[", false),
            (r"^[\w&&x]+$", "a&", true),
            ("^[]a]+$", "a]", true),
            ("^[^]a]+$", "b", true),
            ("^[[:digit:]x]+$", "1x", true),
            (r"^\<a\>$", "<a>", true),
        ] {
            let compiled = Pattern::compile(pattern).expect(pattern);
            assert_eq!(compiled.matches(name), matches, "{pattern} {name}");
        }
    }

    #[test]
    fn quoted_letters_mean_themselves() {
        for (pattern, name, matches) in [
            (r"^\Qq.v+\E", "q.v+w", true),
            (r"^\Qq.v+\E", "qqv+w", false),
            (r"^a\Q.*", "a.*", true),
            (r"^a\Q.*", "abc", false),
            (r"^\E\Qä\E+$", "ää", true),
            (r"^\\Q", "\\Q", true),
            (r"^\\Q", "Q", false),
        ] {
            let compiled = Pattern::compile(pattern).unwrap();
            assert_eq!(compiled.matches(name), matches, "{pattern} on {name}");
            assert_eq!(compiled.as_str(), pattern);
        }
    }
}
