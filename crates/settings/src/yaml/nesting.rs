//! Finds, in linear time, where the brackets of a YAML text are nested too deep.
//!
//! The scanner follows YAML's tokens just enough to skip brackets in scalars and comments. It never
//! refuses a text: the parser confirms the finding on the prefix that is returned.

/// Twice the parser's limit of 128 levels, so that the parser reaches its limit within the prefix.
const OPEN_BRACKETS_MAX: usize = 256;

/// Returns the text up to the first bracket that is nested too deep, if there is one.
pub(super) fn too_deep_prefix(text: &str) -> Option<&str> {
    let mut scanner = Scanner {
        rest: text.trim_start_matches('\u{feff}'),
        column: 0,
        depth: 0,
        indents: Vec::new(),
        key_column: None,
    };
    while scanner.depth <= OPEN_BRACKETS_MAX {
        scanner.token()?;
    }
    Some(&text[..text.len() - scanner.rest.len()])
}

struct Scanner<'a> {
    rest: &'a str,
    column: usize,
    /// The number of open `[` and `{`.
    depth: usize,
    /// The columns of the open block collections. They decide where multi-line scalars end.
    indents: Vec<usize>,
    /// The column of the node on this line that a following `:` would make a key.
    key_column: Option<usize>,
}

impl Scanner<'_> {
    /// Skips one token or comment. Returns `None` at the end of the text.
    fn token(&mut self) -> Option<()> {
        self.skip_while(is_space);
        let (column, in_flow) = (self.column, self.depth > 0);
        if column == 0 && self.rest.starts_with("---") && self.is_space_at(3) {
            self.skip_while(|letter| letter == '-');
            return Some(());
        }
        let letter = self.advance()?;
        if letter == '#' {
            self.skip_while(|letter| !is_break(letter));
            return Some(());
        }
        while !in_flow && self.indents.last().is_some_and(|indent| *indent > column) {
            self.indents.pop();
        }
        let node_column = *self.key_column.get_or_insert(column);
        match letter {
            '[' | '{' => self.depth += 1,
            ']' | '}' => self.depth = self.depth.saturating_sub(1),
            ',' | '?' | ':' if in_flow => {}
            '-' | '?' | ':' if self.is_space_at(0) => {
                self.key_column = None;
                if !in_flow && self.is_indented(node_column) {
                    self.indents.push(node_column);
                }
            }
            '&' | '*' => {
                self.skip_while(|letter| letter.is_ascii_alphanumeric() || "-_".contains(letter))
            }
            '!' if self.rest.starts_with('<') => self.skip_while(|letter| !is_space(letter)),
            '!' => self.skip_while(|letter| !is_space(letter) && letter != ','),
            '|' | '>' if !in_flow => self.skip_block_scalar(),
            '\'' | '"' => self.skip_quoted(letter)?,
            _ => self.skip_plain(),
        }
        Some(())
    }

    /// A doubled single quote is read as two adjacent scalars, which has the same effect.
    fn skip_quoted(&mut self, quote: char) -> Option<()> {
        loop {
            let letter = self.advance()?;
            if letter == quote {
                return Some(());
            }
            if letter == '\\' && quote == '"' {
                self.advance()?;
            }
        }
    }

    fn skip_block_scalar(&mut self) {
        loop {
            self.skip_while(|letter| !is_break(letter));
            self.skip_while(is_space);
            if self.rest.is_empty() || !self.is_indented(self.column) {
                return;
            }
        }
    }

    fn skip_plain(&mut self) {
        let in_flow = self.depth > 0;
        while let Some(letter) = self.rest.chars().next() {
            if is_space(letter) {
                self.skip_while(is_space);
                if self.rest.starts_with('#') || !(in_flow || self.is_indented(self.column)) {
                    return;
                }
            } else if (letter == ':' && self.is_space_at(1))
                || (in_flow && ",[]{}".contains(letter))
            {
                return;
            } else {
                self.advance();
            }
        }
    }

    /// Returns whether the column is to the right of the innermost block collection.
    fn is_indented(&self, column: usize) -> bool {
        self.indents.last().is_none_or(|indent| column > *indent)
    }

    fn is_space_at(&self, offset: usize) -> bool {
        self.rest.chars().nth(offset).is_none_or(is_space)
    }

    fn skip_while(&mut self, test: impl Fn(char) -> bool) {
        while self.rest.chars().next().is_some_and(&test) {
            self.advance();
        }
    }

    fn advance(&mut self) -> Option<char> {
        let mut letters = self.rest.chars();
        let letter = letters.next()?;
        self.rest = letters.as_str();
        self.column += 1;
        if is_break(letter) {
            self.column = 0;
            self.key_column = None;
        }
        Some(letter)
    }
}

fn is_break(letter: char) -> bool {
    matches!(letter, '\n' | '\r' | '\u{85}' | '\u{2028}' | '\u{2029}')
}

fn is_space(letter: char) -> bool {
    letter == ' ' || letter == '\t' || is_break(letter)
}
