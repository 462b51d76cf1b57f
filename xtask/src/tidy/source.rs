//! Finds the paths that a Rust file mentions outside `#[cfg(test)]`.
//!
//! The scanner reads tokens instead of a syntax tree, because macro arguments and attributes have no syntax tree.
//! A doc comment is a string token, so its links do not count.

use std::collections::BTreeMap;

use proc_macro2::{Delimiter, Group, LexError, TokenStream, TokenTree};

use super::finding::Place;

/// A path as written, or a module's path from the crate's root.
pub(super) type Segments = Vec<String>;

/// The position of a path in the syntax.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Use,
    /// `pub use`, with any visibility.
    Reexport,
    /// The path follows `impl` or `for`.
    Impl,
    Other,
}

pub(super) struct Mention {
    pub(super) path: Segments,
    pub(super) kind: Kind,
    pub(super) place: Place,
}

#[derive(Default)]
pub(super) struct Module {
    pub(super) file: String,
    pub(super) mentions: Vec<Mention>,
    /// The path behind each name that a `use` introduces.
    pub(super) names: BTreeMap<String, Segments>,
}

/// The modules of one crate.
#[derive(Default)]
pub(super) struct Scanner {
    modules: BTreeMap<Segments, Module>,
    test_modules: Vec<Segments>,
}

impl Scanner {
    pub(super) fn add_file(&mut self, module: &[String], file: &str, text: &str) -> Result<(), LexError> {
        self.module(module).file = file.to_owned();
        self.scan(module, text.parse()?);
        Ok(())
    }

    pub(super) fn finish(mut self) -> BTreeMap<Segments, Module> {
        let is_test = |path: &Segments| self.test_modules.iter().any(|test| path.starts_with(test));
        self.modules.retain(|path, _| !is_test(path));
        self.modules
    }

    fn module(&mut self, path: &[String]) -> &mut Module {
        self.modules.entry(path.to_vec()).or_default()
    }

    fn scan(&mut self, module: &[String], stream: TokenStream) {
        let tokens = lex(stream);
        let mut rest = &tokens[..];
        let mut previous = "";
        while let [first, tail @ ..] = rest {
            rest = match (first.text.as_str(), tail) {
                ("#", [attribute, item @ ..]) if attribute.is_cfg_test() => self.skip_test_item(module, item),
                // `pub(in crate::a)` imports nothing.
                ("pub", [scope, tail @ ..]) if scope.text == "(" => tail,
                (
                    "mod",
                    [
                        name,
                        Token {
                            group: Some(body), ..
                        },
                        tail @ ..,
                    ],
                ) => {
                    let inner = join(module, &name.text);
                    self.module(&inner).file = self.module(module).file.clone();
                    self.scan(&inner, body.stream());
                    tail
                }
                // `use<'a>` is a bound.
                ("use", [next, ..]) if next.text != "<" => {
                    let end = tail
                        .iter()
                        .position(|token| token.text == ";")
                        .unwrap_or(tail.len());
                    let kind = if previous == "pub" {
                        Kind::Reexport
                    } else {
                        Kind::Use
                    };
                    self.use_tree(module, kind, Vec::new(), &tail[..end]);
                    &tail[end..]
                }
                _ if first.is_word && !["mod", "fn", ".", "::"].contains(&previous) => {
                    let (path, tail) = take_path(rest);
                    let kind = if ["impl", "for"].contains(&previous) {
                        Kind::Impl
                    } else {
                        Kind::Other
                    };
                    self.mention(module, kind, path, first.line);
                    tail
                }
                _ => {
                    if let Some(group) = &first.group {
                        self.scan(module, group.stream());
                    }
                    tail
                }
            };
            previous = &first.text;
        }
    }

    /// Returns the tokens after the item, field, match arm or statement at the start of `tokens`.
    fn skip_test_item<'a>(&mut self, module: &[String], tokens: &'a [Token]) -> &'a [Token] {
        let words: Vec<_> = tokens
            .iter()
            .filter(|token| token.is_word && token.text != "pub")
            .take(2)
            .collect();
        let keyword = words.first().map_or("", |word| &word.text);
        if let ("mod", [_, name]) = (keyword, &words[..]) {
            self.test_modules.push(join(module, &name.text));
        }
        // A comma ends a field or an arm, but not an item with generic parameters.
        let is_item = ["async", "const", "enum", "fn", "impl", "let", "struct", "type"].contains(&keyword);
        let is_end = |token: &Token| token.text == ";" || token.text == "{" || token.text == "," && !is_item;
        tokens
            .iter()
            .position(is_end)
            .map_or(&[], |end| &tokens[end + 1..])
    }

    fn use_tree(&mut self, module: &[String], kind: Kind, mut path: Segments, tokens: &[Token]) {
        let Some(first) = tokens.first() else { return };
        let (segments, rest) = take_path(tokens);
        path.extend(segments);
        if let Some(group) = rest.last().and_then(|token| token.group.as_ref()) {
            for branch in lex(group.stream()).split(|token| token.text == ",") {
                self.use_tree(module, kind, path.clone(), branch);
            }
            return;
        }
        path.pop_if(|last| last == "self");
        // The remaining tokens are `as name`, `::*` or nothing.
        match rest.last().map(|token| &token.text).or(path.last()).cloned() {
            Some(name) if name == "*" => path.push(name),
            Some(name) => drop(self.module(module).names.insert(name, path.clone())),
            None => {}
        }
        self.mention(module, kind, path, first.line);
    }

    fn mention(&mut self, module: &[String], kind: Kind, path: Segments, line: usize) {
        let module = self.module(module);
        let place = Place::new(&module.file, line);
        module.mentions.push(Mention { path, kind, place });
    }
}

pub(super) fn join(path: &[String], name: &str) -> Segments {
    [path, &[name.to_owned()]].concat()
}

/// A token in a form that slice patterns can match. The text of a group is its opening bracket.
struct Token {
    text: String,
    is_word: bool,
    line: usize,
    group: Option<Group>,
}

impl Token {
    fn is_cfg_test(&self) -> bool {
        let text = self
            .group
            .as_ref()
            .map(|group| group.to_string().replace(' ', ""));
        text.is_some_and(|text| text == "[cfg(test)]" || text.starts_with("[cfg(all(test,"))
    }
}

/// Joins `::` and `..` into single tokens.
fn lex(stream: TokenStream) -> Vec<Token> {
    let mut tokens: Vec<Token> = Vec::new();
    let mut is_joint = false;
    for tree in stream {
        let (text, group) = match &tree {
            TokenTree::Group(group) if group.delimiter() == Delimiter::Brace => {
                ("{".into(), Some(group.clone()))
            }
            TokenTree::Group(group) if group.delimiter() == Delimiter::Bracket => {
                ("[".into(), Some(group.clone()))
            }
            TokenTree::Group(group) => ("(".into(), Some(group.clone())),
            other => (other.to_string(), None),
        };
        match tokens.last_mut() {
            Some(last) if is_joint && last.text == text && (text == ":" || text == ".") => last.text += &text,
            _ => tokens.push(Token {
                text,
                is_word: matches!(tree, TokenTree::Ident(_)),
                line: tree.span().start().line,
                group,
            }),
        }
        is_joint = matches!(tree, TokenTree::Punct(punct) if punct.spacing() == proc_macro2::Spacing::Joint);
    }
    tokens
}

/// Splits `a::b::c` off the start of `tokens`.
fn take_path(mut tokens: &[Token]) -> (Segments, &[Token]) {
    let mut path = Vec::new();
    while let [word @ Token { is_word: true, .. }, rest @ ..] = tokens {
        path.push(word.text.clone());
        match rest {
            [colons, Token { is_word: true, .. }, ..] if colons.text == "::" => tokens = &rest[1..],
            _ => return (path, rest),
        }
    }
    (path, tokens)
}
