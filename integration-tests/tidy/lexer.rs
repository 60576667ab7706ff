//! Splits Rust source into tokens, so that comments and literals are never mistaken for code.

/// A word, a literal, `::`, `->`, or one other character.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Token<'a> {
    pub(crate) text: &'a str,
    pub(crate) line: usize,
}

impl Token<'_> {
    pub(crate) fn is_word(&self) -> bool {
        self.text.chars().all(is_word_char)
    }
}

/// Returns the tokens of a file, without its comments.
pub(crate) fn tokens(source: &str) -> Vec<Token<'_>> {
    let (mut rest, mut line, mut tokens) = (source, 1, Vec::new());
    while let Some(first) = rest.chars().next() {
        let (text, after) = rest.split_at(token_len(rest, first));
        if !first.is_whitespace() && !text.starts_with("//") && !text.starts_with("/*") {
            tokens.push(Token { text, line });
        }
        line += text.matches('\n').count();
        rest = after;
    }
    tokens
}

fn is_word_char(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

fn token_len(text: &str, first: char) -> usize {
    let len = match first {
        '/' if text.starts_with("//") => text.find('\n'),
        '/' if text.starts_with("/*") => block_comment_len(text),
        '"' => quoted_len(text, b'"'),
        // Otherwise the quote begins a lifetime or a label.
        '\'' if text.starts_with("'\\") || text.chars().nth(2) == Some('\'') => {
            quoted_len(text, b'\'')
        }
        _ if text.starts_with("::") || text.starts_with("->") => Some(2),
        _ if is_word_char(first) => {
            raw_string_len(text).or_else(|| text.find(|c| !is_word_char(c)))
        }
        _ => Some(first.len_utf8()),
    };
    len.unwrap_or(text.len())
}

fn block_comment_len(text: &str) -> Option<usize> {
    let (mut at, mut depth) = (2, 1);
    while depth > 0 {
        match text.as_bytes().get(at..at + 2)? {
            b"/*" => (at, depth) = (at + 2, depth + 1),
            b"*/" => (at, depth) = (at + 2, depth - 1),
            _ => at += 1,
        }
    }
    Some(at)
}

fn quoted_len(text: &str, quote: u8) -> Option<usize> {
    let mut at = 1;
    loop {
        match *text.as_bytes().get(at)? {
            b'\\' => at += 2,
            byte if byte == quote => return Some(at + 1),
            _ => at += 1,
        }
    }
}

fn raw_string_len(text: &str) -> Option<usize> {
    let unprefixed = text
        .strip_prefix(['b', 'c'])
        .unwrap_or(text)
        .strip_prefix('r')?;
    let quoted = unprefixed.trim_start_matches('#');
    let end = format!("\"{}", &unprefixed[..unprefixed.len() - quoted.len()]);
    let content = quoted.strip_prefix('"')?;
    Some(text.len() - content.len() + content.find(&end)? + end.len())
}

#[test]
fn comments_are_dropped_and_literals_stay_whole() {
    let source = "a // b\n/* c /* d */ e */ \"f \\\" g\" r#\"h \" i\"# '\"' '\\'' &'j k::l";
    let found = tokens(source);
    let texts = Vec::from_iter(found.iter().map(|token| token.text));
    let literals = ["\"f \\\" g\"", "r#\"h \" i\"#", "'\"'", "'\\''"];
    assert_eq!(
        texts,
        [&["a"][..], &literals, &["&", "'", "j", "k", "::", "l"]].concat()
    );
    assert_eq!((found[0].line, found[1].line), (1, 2));
}
