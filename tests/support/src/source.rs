//! A parser for the subset of Rust's grammar that imports need.

use std::collections::BTreeMap;

/// A word or a punctuation character. Comments and literals are skipped.
#[derive(Debug)]
pub struct Token {
    pub text: String,
    pub line: usize,
}

/// A path in the source, with all segments.
#[derive(Debug)]
pub struct Path {
    pub segments: Vec<String>,
    alias: Option<String>,
    /// The number of inline modules around it.
    pub depth: usize,
    pub line: usize,
}

impl Path {
    /// The name that an import of this path defines.
    pub fn name(&self) -> Option<&String> {
        self.alias.as_ref().or(self.segments.last())
    }

    /// The segment after the crate's root, if the path goes through it. `depth` is the depth of the file's
    /// module.
    pub fn below_root(&self, depth: usize) -> Option<&str> {
        let segments: Vec<&str> = self.segments.iter().map(String::as_str).collect();
        let rest = match segments.as_slice() {
            ["crate", rest @ ..] => rest,
            ["self", rest @ ..] | rest => {
                let ups = rest.iter().take_while(|segment| **segment == "super").count();
                if ups == 0 || ups < depth + self.depth {
                    return None;
                }
                &rest[ups..]
            }
        };
        rest.first().copied()
    }
}

/// The exports of the crate's root: each name, with its module or crate.
pub fn exports(root: &[Token]) -> BTreeMap<String, String> {
    let mut names = BTreeMap::new();
    for (_, path) in uses(root).filter(|(exported, _)| *exported) {
        let home =
            path.segments.iter().find(|segment| !matches!(segment.as_str(), "crate" | "self"));
        if let (Some(name), Some(home)) = (path.name(), home) {
            names.insert(name.clone(), home.clone());
        }
    }
    names
}

/// The lines that export a glob.
pub fn globs(tokens: &[Token]) -> Vec<usize> {
    let exported = uses(tokens).filter(|(exported, _)| *exported);
    let globs = exported.filter(|(_, path)| path.segments.last().is_some_and(|last| last == "*"));
    globs.map(|(_, path)| path.line).collect()
}

/// All paths, in imports and in code.
pub fn paths(tokens: &[Token]) -> Vec<Path> {
    uses(tokens).map(|(_, path)| path).chain(inline_paths(tokens)).collect()
}

/// The paths outside imports that start with `crate`, `super` or `self`.
pub fn inline_paths(tokens: &[Token]) -> Vec<Path> {
    let mut found = Vec::new();
    let mut reader = Reader::new(tokens);
    while let Some(token) = reader.next() {
        match token.text.as_str() {
            // `use<..>` lists the captures of a type.
            "use" if !reader.sees("<") => reader.skip_to(";"),
            "crate" | "super" | "self" if reader.sees("::") => {
                let mut segments = vec![token.text.clone()];
                while reader.takes("::") {
                    match reader.next() {
                        Some(next) => segments.push(next.text.clone()),
                        None => break,
                    }
                }
                let (depth, line) = (reader.depth(), token.line);
                found.push(Path { segments, alias: None, depth, line });
            }
            _ => {}
        }
    }
    found
}

/// The paths of all imports, and whether they are exported.
pub fn uses(tokens: &[Token]) -> impl Iterator<Item = (bool, Path)> {
    let mut found = Vec::new();
    let mut reader = Reader::new(tokens);
    let mut exported = false;
    while let Some(token) = reader.next() {
        match token.text.as_str() {
            "pub" => {
                exported = true;
                if reader.takes("(") {
                    reader.skip_to(")");
                }
            }
            "use" if !reader.sees("<") => {
                let mut paths = Vec::new();
                reader.tree(&[], &mut paths);
                found.extend(paths.into_iter().map(|path| (exported, path)));
                exported = false;
            }
            _ => exported = false,
        }
    }
    found.into_iter()
}

/// Reads tokens, and counts the inline modules around them.
struct Reader<'a> {
    tokens: &'a [Token],
    next: usize,
    /// For each open brace, whether it belongs to a module.
    braces: Vec<bool>,
}

impl<'a> Reader<'a> {
    const fn new(tokens: &'a [Token]) -> Self {
        Self { tokens, next: 0, braces: Vec::new() }
    }

    fn next(&mut self) -> Option<&'a Token> {
        let token = self.tokens.get(self.next)?;
        match token.text.as_str() {
            "{" => {
                let before = self.next.checked_sub(2).and_then(|index| self.tokens.get(index));
                self.braces.push(before.is_some_and(|token| token.text == "mod"));
            }
            "}" => drop(self.braces.pop()),
            _ => {}
        }
        self.next += 1;
        Some(token)
    }

    fn depth(&self) -> usize {
        self.braces.iter().filter(|module| **module).count()
    }

    fn sees(&self, text: &str) -> bool {
        self.tokens.get(self.next).is_some_and(|token| token.text == text)
    }

    fn takes(&mut self, text: &str) -> bool {
        let sees = self.sees(text);
        if sees {
            self.next();
        }
        sees
    }

    fn skip_to(&mut self, text: &str) {
        while self.next().is_some_and(|token| token.text != text) {}
    }

    /// Expands a tree of imports, such as `a::{b, c::d as e}`, into paths.
    fn tree(&mut self, prefix: &[String], found: &mut Vec<Path>) {
        let mut segments = prefix.to_vec();
        let mut line = self.tokens.get(self.next).map_or(0, |token| token.line);
        loop {
            if self.takes("::") {
                continue;
            }
            if self.takes("{") {
                while !self.takes("}") && self.next < self.tokens.len() {
                    self.tree(&segments, found);
                    self.takes(",");
                }
                return;
            }
            if self.sees(",") || self.sees("}") || self.sees(";") || self.sees("as") {
                break;
            }
            let Some(token) = self.next() else { break };
            line = token.line;
            segments.push(token.text.clone());
        }
        let alias = self.takes("as").then(|| self.next().map(|token| token.text.clone())).flatten();
        found.push(Path { segments, alias, depth: self.depth(), line });
    }
}

/// Splits a source into tokens. A raw identifier loses its `r#`.
pub fn tokens(source: &str) -> Vec<Token> {
    let mut found = Vec::new();
    let mut line = 1;
    let mut rest = source;
    while !rest.is_empty() {
        let blank = blank(rest);
        let (text, after) = rest.split_at(blank.unwrap_or_else(|| word_or_sign(rest)));
        if blank.is_none() {
            found.push(Token { text: text.to_owned(), line });
        }
        line += text.matches('\n').count();
        rest = after;
    }
    found
}

/// The length of white space, a comment or a literal at the beginning of the text.
fn blank(text: &str) -> Option<usize> {
    let first = text.chars().next()?;
    match first {
        '"' => Some(1 + quoted(&text[1..], '"')),
        '\'' => Some(char_or_lifetime(text)),
        _ if first.is_whitespace() => Some(first.len_utf8()),
        _ if text.starts_with("//") => Some(text.find('\n').unwrap_or(text.len())),
        _ if text.starts_with("/*") => Some(block_comment(text)),
        _ if text.starts_with("r#") && text[2..].starts_with(is_word) => Some(2),
        _ => raw_string(text),
    }
}

fn word_or_sign(text: &str) -> usize {
    match text.find(|c| !is_word(c)) {
        Some(0) if text.starts_with("::") => 2,
        Some(0) => text.chars().next().map_or(0, char::len_utf8),
        Some(end) => end,
        None => text.len(),
    }
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// The length of a block comment, which may contain others.
fn block_comment(text: &str) -> usize {
    let (mut open, mut at) = (0_usize, 0);
    loop {
        let rest = &text[at..];
        if rest.starts_with("/*") {
            open += 1;
            at += 2;
        } else if rest.starts_with("*/") {
            open -= 1;
            at += 2;
        } else {
            at += rest.chars().next().map_or(0, char::len_utf8);
        }
        if open == 0 || at >= text.len() {
            return at.min(text.len());
        }
    }
}

/// The length of a raw string at the beginning of the text, such as `r"..."` or `br#"..."#`.
fn raw_string(text: &str) -> Option<usize> {
    let marks = text.strip_prefix("br").or(text.strip_prefix("cr")).or(text.strip_prefix('r'))?;
    let inside = marks.trim_start_matches('#');
    let end = format!("\"{}", "#".repeat(marks.len() - inside.len()));
    let inside = inside.strip_prefix('"')?;
    let length = inside.find(&end).map_or(inside.len(), |at| at + end.len());
    Some(text.len() - inside.len() + length)
}

/// The length up to and including the closing `quote`.
fn quoted(text: &str, quote: char) -> usize {
    let mut escaped = false;
    for (at, c) in text.char_indices() {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            _ if c == quote => return at + c.len_utf8(),
            _ => {}
        }
    }
    text.len()
}

/// The length of a character literal, or of the quote of a lifetime.
fn char_or_lifetime(text: &str) -> usize {
    let inside = &text[1..];
    let mut chars = inside.chars();
    match (chars.next(), chars.next()) {
        (Some('\\'), _) => 1 + quoted(inside, '\''),
        (Some(c), Some('\'')) => 2 + c.len_utf8(),
        _ => 1,
    }
}
