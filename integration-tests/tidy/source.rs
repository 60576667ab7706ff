//! Reads a crate from its root along its `mod` declarations, and collects its paths, type definitions
//! and `impl` blocks.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::lexer::{self, Token};

/// The segments of a path or of a module's name.
pub(crate) type Segments = Vec<String>;

/// Returns the text of a file, if it exists.
pub(crate) type ReadFile<'a> = &'a dyn Fn(&Path) -> Option<String>;

/// A path where it is written.
pub(crate) struct Mention {
    /// `file:line`.
    pub(crate) location: String,
    pub(crate) module: Segments,
    pub(crate) path: Segments,
    /// The name that a `use` gives to the path.
    pub(crate) alias: Option<String>,
}

/// What the checks need to know of a crate.
#[derive(Default)]
pub(crate) struct Crate {
    modules: BTreeSet<Segments>,
    /// Every `use`, and every other path that begins with `crate`, `self` or `super`.
    pub(crate) paths: Vec<Mention>,
    /// The names of structs and enums where they are defined.
    pub(crate) types: Vec<Mention>,
    /// The types that `impl` blocks are for.
    pub(crate) impls: Vec<Mention>,
}

impl Crate {
    pub(crate) fn load(root: &Path, read: ReadFile<'_>) -> Self {
        let mut found = Self::default();
        found.read_module(root, &root.with_file_name(""), Vec::new(), read);
        found
    }

    pub(crate) fn top_level_modules(&self) -> BTreeSet<&str> {
        let names = self.modules.iter().filter_map(|module| module.first());
        names.map(String::as_str).collect()
    }

    /// Returns a path as seen from the crate root, or `None` if it does not begin in this crate.
    pub(crate) fn absolute(&self, module: &[String], path: &[String]) -> Option<Segments> {
        let first = path.first()?;
        let is_child = self.modules.contains(&[module, &path[..1]].concat());
        if !is_child && !matches!(first.as_str(), "crate" | "self" | "super") {
            return None;
        }
        let mut absolute = module.to_vec();
        for segment in path {
            match segment.as_str() {
                "crate" => absolute.clear(),
                "super" => drop(absolute.pop()),
                "self" => {}
                _ => absolute.push(segment.clone()),
            }
        }
        Some(absolute)
    }

    /// Returns the top-level modules that a path leads to, following the imports of the crate root.
    /// A path that names the root itself, or everything in it, leads to all of them.
    pub(crate) fn targets(&self, module: &[String], path: &[String]) -> BTreeSet<String> {
        let Some(absolute) = self.absolute(module, path) else {
            return BTreeSet::new();
        };
        let Some(name) = absolute.first().filter(|name| *name != "*") else {
            return self
                .top_level_modules()
                .into_iter()
                .map(str::to_owned)
                .collect();
        };
        if self.modules.contains(&absolute[..1]) {
            return BTreeSet::from([name.clone()]);
        }
        let import = self.import(&[], name).or_else(|| self.import(&[], "*"));
        let origin = import.and_then(|import| self.absolute(&[], &import.path));
        origin.into_iter().flatten().take(1).collect()
    }

    /// Returns the `use` that brings a name into a module.
    pub(crate) fn import(&self, module: &[String], name: &str) -> Option<&Mention> {
        let mut paths = self.paths.iter();
        paths.find(|found| found.alias.as_deref() == Some(name) && found.module == module)
    }

    /// Reads one file. The files of its submodules are in `directory`.
    fn read_module(
        &mut self,
        file: &Path,
        directory: &Path,
        mut module: Segments,
        read: ReadFile<'_>,
    ) {
        let source = read(file).unwrap_or_else(|| panic!("cannot read {}", file.display()));
        let tokens = lexer::tokens(&source);
        let mut cursor = Cursor {
            tokens: &tokens,
            at: 0,
        };
        let own_len = module.len();
        // For each open brace, whether it is that of an inline module.
        let mut braces = Vec::new();
        let mut path_attribute = None;
        while let Some(token) = tokens.get(cursor.at) {
            let mention = |path, alias| Mention {
                location: format!("{}:{}", file.display(), token.line),
                module: module.clone(),
                path,
                alias,
            };
            let previous = cursor.at.checked_sub(1).map_or(";", |at| tokens[at].text);
            if matches!(token.text, "crate" | "self" | "super") && cursor.peek(1) == "::" {
                self.paths.push(mention(cursor.path(), None));
                continue;
            }
            match cursor.take() {
                "{" => braces.push(false),
                "}" if braces.pop() == Some(true) => drop(module.pop()),
                "path" if previous == "[" && cursor.peek(0) == "=" => {
                    path_attribute = Some(file.with_file_name(cursor.peek(1).trim_matches('"')));
                }
                "use" if cursor.peek(0) != "<" => {
                    let imports = cursor.use_tree(&[]).into_iter();
                    self.paths
                        .extend(imports.map(|(path, alias)| mention(path, Some(alias))));
                }
                "struct" | "enum" => self
                    .types
                    .push(mention(vec![cursor.take().to_owned()], None)),
                // Elsewhere, `impl` begins a type. The copy leaves the paths of the header to this loop.
                "impl" if matches!(previous, ";" | "{" | "}" | "]" | "unsafe") => {
                    self.impls.push(mention(cursor.clone().impl_type(), None));
                }
                "mod" => {
                    let child = [&module[..], &[cursor.take().to_owned()]].concat();
                    self.modules.insert(child.clone());
                    if cursor.take() == "{" {
                        braces.push(true);
                        module = child;
                    } else {
                        let base = directory.join(PathBuf::from_iter(&child[own_len..]));
                        let (file, directory) = module_file(base, path_attribute.take(), read);
                        self.read_module(&file, &directory, child, read);
                    }
                }
                _ => {}
            }
        }
    }
}

/// Returns the file of a module and the directory of its submodules.
fn module_file(
    base: PathBuf,
    path_attribute: Option<PathBuf>,
    read: ReadFile<'_>,
) -> (PathBuf, PathBuf) {
    match path_attribute {
        Some(file) => (file.clone(), file.with_file_name("")),
        None if read(&base.join("mod.rs")).is_some() => (base.join("mod.rs"), base),
        None => (base.with_extension("rs"), base),
    }
}

#[derive(Clone)]
struct Cursor<'a> {
    tokens: &'a [Token<'a>],
    at: usize,
}

impl<'a> Cursor<'a> {
    /// Returns the text of a token ahead; it is empty beyond the end.
    fn peek(&self, ahead: usize) -> &'a str {
        self.tokens
            .get(self.at + ahead)
            .map_or("", |token| token.text)
    }

    fn take(&mut self) -> &'a str {
        let text = self.peek(0);
        self.at += 1;
        text
    }

    fn skip(&mut self, text: &str) -> bool {
        let is_next = self.peek(0) == text;
        self.at += usize::from(is_next);
        is_next
    }

    /// Reads words that are joined by `::`.
    fn path(&mut self) -> Segments {
        let mut path = Vec::new();
        while self.tokens.get(self.at).is_some_and(Token::is_word) {
            path.push(self.take().to_owned());
            if !self.skip("::") {
                break;
            }
        }
        path
    }

    /// Reads what follows `use`. Returns each imported path with its name, which is `*` for a glob.
    fn use_tree(&mut self, prefix: &[String]) -> Vec<(Segments, String)> {
        let mut path = [prefix, &self.path()].concat();
        if self.skip("{") {
            let mut imports = Vec::new();
            while self.peek(0) != "}" {
                imports.extend(self.use_tree(&path));
                if !self.skip(",") {
                    break;
                }
            }
            self.skip("}");
            return imports;
        }
        if self.skip("*") {
            path.push("*".to_owned());
        }
        path.pop_if(|last| last == "self");
        let alias = if self.skip("as") {
            self.take().to_owned()
        } else {
            path.last().cloned().unwrap_or_default()
        };
        vec![(path, alias)]
    }

    /// Reads what follows `impl`. Returns the type that the block is for.
    fn impl_type(&mut self) -> Segments {
        let (mut found, mut depth) = (Vec::new(), 0);
        while depth > 0 || !matches!(self.peek(0), "{" | "where") {
            match self.peek(0) {
                "" => break,
                "<" => depth += 1,
                ">" => depth -= 1,
                // The last path outside of angle brackets is the type, after the trait if there is one.
                _ if depth == 0 && self.tokens[self.at].is_word() => {
                    found = self.path();
                    continue;
                }
                _ => {}
            }
            self.at += 1;
        }
        found
    }
}
