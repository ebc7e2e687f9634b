//! Parses a query, and resolves its fields and parameters. The value of a parameter is only ever a term, a number or a vector.
//!
//! The dialects differ in how tightly operators bind. In the second and later ones, `-`, `~` and `@field:` take one operand,
//! and an intersection binds more tightly than `|`. In the first, `-` and `~` take all that follows, `@field:` takes a union,
//! and `|` binds more tightly than any intersection except a run of bare words.
//!
//! A function returns `None` for a part that consists of stop words, which the query then does without.

use std::borrow::Cow;

use bytes::Bytes;
use wildmatch::WildMatch;

use super::pattern::{self, Shape};
use super::{Node, Pattern, Proximity, Query, Scope};
use crate::error::{Refusal, refuse, shown};
use crate::number::{self, float};
use crate::rows::{STEM, WORD, term};
use crate::scanner::Scanner;
use crate::schema::{Field, Kind, Schema};
use crate::text::{folded, is_word_byte, normalized, stem, unescaped, word_length, words};

/// From so many opening parentheses in a row, they are parsed without recursion.
const CHAIN_MIN: usize = 16;

/// The options of a command that decide what its query means.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Syntax<'a> {
    pub(crate) dialect: u8,
    /// Names, each followed by its value.
    pub(crate) parameters: &'a [Bytes],
    /// Whether a word matches only itself, and no other with its stem.
    pub(crate) is_verbatim: bool,
    pub(crate) keeps_stop_words: bool,
    /// INFIELDS.
    pub(crate) fields: Option<&'a [Bytes]>,
    /// SLOP and INORDER.
    pub(crate) proximity: Option<Proximity>,
}

pub(super) struct Parser<'a> {
    pub(super) text: Scanner<'a>,
    pub(super) schema: &'a Schema,
    pub(super) syntax: Syntax<'a>,
    pub(super) distances: Vec<Bytes>,
    /// How often VECTOR_RANGE has occurred.
    pub(super) ranges: usize,
    pub(super) scope: Scope,
    /// Whether the current operand follows `@field:`.
    pub(super) is_in_field: bool,
    /// An operand that is parsed already, and with which the next expression begins.
    first_operand: Option<Option<Node>>,
}

pub(super) type Parsed = Result<Option<Node>, Refusal>;

impl Query {
    pub(crate) fn parse(text: &[u8], syntax: Syntax<'_>, schema: &Schema) -> Result<Self, Refusal> {
        let mut parser = Parser {
            text: Scanner::new(text),
            schema,
            syntax,
            distances: Vec::new(),
            ranges: 0,
            scope: None,
            is_in_field: false,
            first_operand: None,
        };
        if let Some(names) = syntax.fields.filter(|names| !names.is_empty()) {
            parser.scope = parser.scope_of(&Vec::from_iter(
                names.iter().filter_map(|name| schema.field(name)),
            ));
        }
        parser.skip_separators();
        let root = if parser.text.rest().is_empty() {
            None
        } else {
            parser.expression()?
        };
        let nearest = if syntax.dialect > 1 && parser.text.eat("=>") {
            Some(parser.nearest()?)
        } else {
            None
        };
        parser.skip_separators();
        if !parser.text.rest().is_empty() {
            return Err(parser.text.syntax_error());
        }
        Ok(Self {
            root: root.unwrap_or(Node::Nothing),
            nearest,
            distances: parser.distances,
            width: parser.text.width,
        })
    }
}

impl Node {
    /// Merges a union or an intersection with its first part, if that is of the same kind.
    fn flatten(&mut self) -> bool {
        let is_union = matches!(self, Self::Any(_));
        let (Self::Any(parts) | Self::All(parts, None)) = self else {
            return false;
        };
        let mut merged = match (parts.first_mut(), is_union) {
            (Some(Self::Any(inner)), true) | (Some(Self::All(inner, None)), false) => std::mem::take(inner),
            _ => return false,
        };
        merged.extend(parts.drain(1..));
        *parts = merged;
        true
    }
}

/// The one part, or else what `join` makes of all.
pub(super) fn joined(mut parts: Vec<Node>, join: impl FnOnce(Vec<Node>) -> Node) -> Option<Node> {
    if parts.len() > 1 {
        Some(join(parts))
    } else {
        parts.pop()
    }
}

impl<'a> Parser<'a> {
    fn expression(&mut self) -> Parsed {
        self.text.descend()?;
        let node = match self.syntax.dialect {
            1 => self.intersection(|parser| parser.union(Self::operand), Self::has_operand),
            _ => self.union(|parser| parser.intersection(Self::operand, Self::has_operand)),
        };
        self.text.ascend();
        node
    }

    pub(super) fn union(&mut self, part: impl Fn(&mut Self) -> Parsed) -> Parsed {
        let mut parts = Vec::from_iter(part(self)?);
        while self.eat("|") {
            parts.extend(part(self)?);
        }
        Ok(joined(parts, Node::Any))
    }

    fn intersection(
        &mut self,
        part: impl Fn(&mut Self) -> Parsed,
        has_more: fn(&mut Self) -> bool,
    ) -> Parsed {
        let mut parts = Vec::from_iter(part(self)?);
        while has_more(self) {
            parts.extend(part(self)?);
        }
        Ok(joined(parts, |parts| Node::All(parts, self.syntax.proximity)))
    }

    fn has_operand(&mut self) -> bool {
        self.skip_separators();
        !matches!(self.text.rest(), [] | [b'|' | b')' | b'=', ..])
    }

    /// Whether a word comes next that is neither a pattern nor followed by attributes.
    fn has_bare_word(&mut self) -> bool {
        self.skip_separators();
        let (word, after) = self.text.rest().split_at(word_length(self.text.rest()));
        !word.is_empty() && !after.starts_with(b"*") && !after.trim_ascii_start().starts_with(b"=>")
    }

    pub(super) fn operand(&mut self) -> Parsed {
        if let Some(node) = self.first_operand.take() {
            return self.with_attributes(node);
        }
        self.skip_separators();
        let wrap = match self.text.rest() {
            [b'-', after @ ..] if number::length_at_start(after) < word_length(after).max(1) => Node::Not,
            [b'~', ..] => Node::Optional,
            _ if self.syntax.dialect == 1 && self.has_bare_word() => {
                return self.intersection(Self::word, Self::has_bare_word);
            }
            _ => {
                let node = self.atom()?;
                return self.with_attributes(node);
            }
        };
        self.text.take(1);
        let inner = if self.syntax.dialect == 1 {
            self.expression()?
        } else {
            self.nested(Self::operand)?
        };
        Ok(inner.map(|inner| wrap(Box::new(inner))))
    }

    pub(super) fn nested(&mut self, part: impl FnOnce(&mut Self) -> Parsed) -> Parsed {
        self.text.descend()?;
        let node = part(self);
        self.text.ascend();
        node
    }

    fn atom(&mut self) -> Parsed {
        self.text.widen()?;
        let is_later = self.syntax.dialect > 1;
        match self.text.rest() {
            rest if rest.starts_with(&[b'('; CHAIN_MIN]) => self.chain(),
            [b'(', ..] => {
                self.text.take(1);
                let node = self.expression()?;
                self.text.expect(")")?;
                Ok(node)
            }
            [b'@', ..] if is_later && self.is_in_field => Err(self.text.syntax_error()),
            [b'@', ..] => self.on_fields(),
            [b'"' | b'\'', ..] => self.phrase(),
            [b'%', ..] => self.fuzzy(),
            [b'w', b'\'', ..] if is_later => self.wildcard(vec![WORD], true).map(Some),
            [b'*', after @ ..] if word_length(after) == 0 && !after.starts_with(b"$") => {
                if !is_later && self.text.depth() > 1 {
                    return Err(self.text.syntax_error());
                }
                self.text.take(1);
                Ok(Some(Node::Everything))
            }
            _ if is_later && self.text.eat_here("ismissing(") => self.missing().map(Some),
            _ => self.word(),
        }
    }

    /// `(((a | b) | c) | d)`, which libraries make of a list of conditions. It becomes a flat list, and so may be long.
    fn chain(&mut self) -> Parsed {
        let mut node = None;
        for step in 0..self.text.take_while(|byte| byte == b'(').len() {
            self.text.widen()?;
            self.first_operand = (step > 0).then_some(node);
            node = self.expression()?;
            self.text.expect(")")?;
            // Any other step makes the tree deeper, and so counts for the rest of the query.
            if !node.as_mut().is_some_and(Node::flatten) {
                self.text.descend()?;
            }
        }
        Ok(node)
    }

    /// A word, a number or a parameter, which may have a `*` on either side.
    fn word(&mut self) -> Parsed {
        self.text.widen()?;
        let is_open_before = self.text.eat_here("*");
        let is_parameter = self.text.rest().starts_with(b"$");
        let word = self.text_of_word()?;
        match (is_open_before, self.text.eat_here("*")) {
            (false, false) if word.is_empty() => self.empty_text().map(Some),
            (false, false) if !is_parameter && self.is_dropped(&word) => Ok(None),
            (false, false) => Ok(Some(self.with_stems(&word))),
            (before, after) => self
                .affix(vec![WORD], word.into_owned(), (before, after))
                .map(Some),
        }
    }

    fn text_of_word(&mut self) -> Result<Cow<'a, [u8]>, Refusal> {
        let rest = self.text.rest();
        if rest.starts_with(b"$") {
            return self.parameter().map(folded);
        }
        let sign = usize::from(rest.starts_with(b"-"));
        match word_length(rest).max(sign + number::length_at_start(&rest[sign..])) {
            length if length == sign => Err(self.text.syntax_error()),
            length => Ok(normalized(self.text.take(length))),
        }
    }

    fn is_dropped(&self, word: &[u8]) -> bool {
        !self.syntax.keeps_stop_words && self.schema.is_stop_word(word)
    }

    /// Matches the word itself, its stem as a word, and the other words with that stem.
    fn with_stems(&self, word: &[u8]) -> Node {
        let item = |kind, text: &[u8]| Node::Item(term(kind, text), self.scope.clone());
        let has_stems = |field: &Field| matches!(field.kind, Kind::Text { has_stems: true, .. });
        if self.syntax.is_verbatim || !self.is_in_scope(has_stems) {
            return item(WORD, word);
        }
        Node::Any(match stem(word) {
            Some(stem) => vec![item(WORD, word), item(STEM, &stem), item(WORD, &stem)],
            None => vec![item(WORD, word), item(STEM, word)],
        })
    }

    fn is_in_scope(&self, is_wanted: impl Fn(&Field) -> bool) -> bool {
        match &self.scope {
            Some(numbers) => numbers
                .iter()
                .any(|number| is_wanted(&self.schema.fields[usize::from(*number)])),
            None => self.schema.fields.iter().any(is_wanted),
        }
    }

    fn phrase(&mut self) -> Parsed {
        let text = self.text.quoted()?;
        if text.is_empty() {
            return self.empty_text().map(Some);
        }
        let mut parts = Vec::new();
        for word in words(text) {
            self.text.widen()?;
            parts
                .extend((!self.is_dropped(&word)).then(|| Node::Item(term(WORD, &word), self.scope.clone())));
        }
        Ok(joined(parts, |parts| Node::All(parts, Some(Proximity::PHRASE))))
    }

    fn empty_text(&self) -> Result<Node, Refusal> {
        check_indexes_empty(self.is_in_scope(|field| field.indexes_empty))?;
        Ok(Node::Item(vec![WORD], self.scope.clone()))
    }

    fn fuzzy(&mut self) -> Parsed {
        let edits = self.text.take_while(|byte| byte == b'%').len();
        let word = self.text_of_word()?.into_owned();
        if edits > 3 || !self.text.eat_here(&"%".repeat(edits)) {
            return Err(self.text.syntax_error());
        }
        self.pattern(vec![WORD], Shape::Fuzzy(edits), word).map(Some)
    }

    /// A text with a `*` before it, after it, or both.
    pub(super) fn affix(
        &self,
        head: Vec<u8>,
        text: Vec<u8>,
        open_ends: (bool, bool),
    ) -> Result<Node, Refusal> {
        let shape = match open_ends {
            (false, _) => Shape::Prefix,
            (true, false) => Shape::Suffix,
            (true, true) => Shape::Infix,
        };
        self.pattern(head, shape, text)
    }

    /// `w'...'`.
    pub(super) fn wildcard(&mut self, head: Vec<u8>, folds: bool) -> Result<Node, Refusal> {
        self.text.take(1);
        let text = match self.text.quoted()? {
            [b'$', name @ ..] => self.value_of(name)?.into(),
            text => unescaped(text),
        };
        let text = if folds {
            folded(&text).into_owned()
        } else {
            text.into_owned()
        };
        let pattern = WildMatch::new(&String::from_utf8_lossy(
            &text[..text.len().min(pattern::BYTES_MAX)],
        ));
        self.pattern(head, Shape::Wildcard(pattern), text)
    }

    fn pattern(&self, head: Vec<u8>, shape: Shape, text: Vec<u8>) -> Result<Node, Refusal> {
        if text.len() > pattern::BYTES_MAX {
            return Err(self.text.error(&format!(
                "A pattern of more than {} bytes ends",
                pattern::BYTES_MAX
            )));
        }
        let scope = self.scope.clone().filter(|_| head == [WORD]);
        Ok(Node::Pattern(Pattern::new(head, shape, text), scope))
    }

    /// A number, a keyword or a parameter, in brackets or as an attribute.
    pub(super) fn value(&mut self) -> Result<&'a [u8], Refusal> {
        self.text.take_while(is_list_separator);
        if self.text.rest().starts_with(b"$") {
            return self.parameter();
        }
        match self
            .text
            .take_while(|byte| is_word_byte(byte) || b"+-.".contains(&byte))
        {
            [] => Err(self.text.syntax_error()),
            text => Ok(text),
        }
    }

    /// The value of the parameter that comes next, with its `$`.
    pub(super) fn parameter(&mut self) -> Result<&'a [u8], Refusal> {
        if self.syntax.dialect == 1 {
            return Err(self.text.error("Syntax error (parameters need DIALECT 2)"));
        }
        self.text.expect("$")?;
        let name = self.text.word();
        self.value_of(name)
    }

    fn value_of(&self, name: &[u8]) -> Result<&'a [u8], Refusal> {
        match self
            .syntax
            .parameters
            .as_chunks()
            .0
            .iter()
            .find(|[own, _]| own == name)
        {
            Some([_, value]) => Ok(value),
            None => refuse!("No such parameter `{}`", shown(name)),
        }
    }

    /// The names and values in `=> { $name: value; ... }`, if that comes next.
    pub(super) fn attributes(&mut self) -> Result<Vec<[&'a [u8]; 2]>, Refusal> {
        let (start, mut attributes) = (self.text.at, Vec::new());
        if !(self.text.eat("=>") && self.text.eat("{")) {
            self.text.at = start;
            return Ok(attributes);
        }
        while !self.text.eat("}") {
            self.text.widen()?;
            self.text.expect("$")?;
            let name = self.text.word();
            self.text.expect(":")?;
            attributes.push([name, self.value()?]);
            self.text.eat(";");
        }
        Ok(attributes)
    }

    fn with_attributes(&mut self, mut node: Option<Node>) -> Parsed {
        let mut weight = None;
        for [name, value] in self.attributes()? {
            let invalid = || Refusal(format!("Invalid value ({}) for `{}`", shown(value), shown(name)));
            let mut unused = None;
            let proximity = match &mut node {
                Some(Node::All(_, proximity)) => proximity,
                _ => &mut unused,
            };
            match &*name.to_ascii_lowercase() {
                b"weight" => {
                    weight = Some(
                        float(value)
                            .filter(|weight| (0.0..=f64::MAX).contains(weight))
                            .ok_or_else(invalid)?,
                    )
                }
                b"slop" => {
                    let slop: i32 = number::parse(value).ok_or_else(invalid)?;
                    proximity.get_or_insert(Proximity::ANYWHERE).slop = slop.try_into().unwrap_or(u32::MAX);
                }
                b"inorder" => {
                    proximity.get_or_insert(Proximity::ANYWHERE).is_ordered =
                        truth(value).ok_or_else(invalid)?
                }
                b"phonetic" if truth(value) == Some(false) => {}
                _ => match &mut node {
                    Some(Node::Within(within)) => self.set_range_attribute(within, name, value)?,
                    Some(Node::Nothing) => {}
                    _ => refuse!("Invalid attribute {}", shown(name)),
                },
            }
        }
        Ok(node.map(|node| match weight {
            Some(weight) => Node::Weighted(weight, Box::new(node)),
            None => node,
        }))
    }

    fn eat(&mut self, token: &str) -> bool {
        self.skip_separators();
        self.text.eat_here(token)
    }

    /// Skips spaces, and the punctuation that only separates words.
    fn skip_separators(&mut self) {
        loop {
            let is_separator = match self.text.rest() {
                [] | [b'=', b'>', ..] | [b'\\', _, ..] => false,
                // An apostrophe, unless it opens a phrase.
                [b'\'', ..] => {
                    self.syntax.dialect == 1
                        || self.text.previous().is_some_and(is_word_byte)
                        || self.text.quoted_length().is_none()
                }
                [byte, ..] => !is_word_byte(*byte) && !b"\"$%()*-:@[]{|}~".contains(byte),
            };
            if !is_separator {
                return;
            }
            self.text.take(1);
        }
    }
}

pub(super) fn check_indexes_empty(indexes_empty: bool) -> Result<(), Refusal> {
    if !indexes_empty {
        refuse!("Use `INDEXEMPTY` in field creation in order to index and query for empty strings");
    }
    Ok(())
}

pub(super) fn is_list_separator(byte: u8) -> bool {
    byte.is_ascii_whitespace() || byte == b','
}

fn truth(text: &[u8]) -> Option<bool> {
    match &*text.to_ascii_lowercase() {
        b"true" | b"1" => Some(true),
        b"false" | b"0" => Some(false),
        _ => None,
    }
}
