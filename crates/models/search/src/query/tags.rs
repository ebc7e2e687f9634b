//! Parses the tags between the braces of `@field:{...}`. Only `|`, braces and a `*` at either end have a meaning there, so
//! other punctuation may go without a backslash.

use super::Node;
use super::parse::{Parser, check_indexes_empty, joined};
use crate::error::{Refusal, refuse};
use crate::rows::{TAG, item_name};
use crate::schema::{Field, Kind};
use crate::text::{folded, unescaped};

impl Parser<'_> {
    /// What follows `@field:{`.
    pub(super) fn tags(&mut self, field: Option<(u16, &Field)>) -> Result<Node, Refusal> {
        let mut tags = vec![self.tag(field)?];
        while self.text.eat("|") {
            tags.push(self.tag(field)?);
        }
        self.text.expect("}")?;
        Ok(field.and(joined(tags, Node::Any)).unwrap_or(Node::Nothing))
    }

    fn tag(&mut self, field: Option<(u16, &Field)>) -> Result<Node, Refusal> {
        self.text.widen()?;
        self.text.skip_spaces();
        let head = item_name(TAG, field.map_or(0, |(number, _)| number), &[]);
        let folds = !field.is_some_and(|(_, field)| {
            matches!(
                field.kind,
                Kind::Tag {
                    is_case_sensitive: true,
                    ..
                }
            )
        });
        let is_later = self.syntax.dialect > 1;
        if is_later && self.text.rest().starts_with(b"w'") {
            return self.wildcard(head, folds);
        }
        let is_open_before = self.text.eat_here("*");
        let text = match self.text.rest() {
            [b'"' | b'\'', ..] if is_later => unescaped(self.text.quoted()?).into_owned(),
            [b'$', ..] if is_later => self.parameter()?.to_vec(),
            [b'"' | b'\'' | b'$', ..] | [b'w', b'\'', ..] => {
                refuse!(
                    "{}; quotes and parameters need DIALECT 2",
                    self.text.syntax_error().0
                )
            }
            _ => self.bare_tag()?,
        };
        let text = if folds { folded(&text).into_owned() } else { text };
        match (is_open_before, self.text.eat_here("*")) {
            (false, false) => {
                let tag = text.trim_ascii();
                check_indexes_empty(!tag.is_empty() || field.is_none_or(|(_, field)| field.indexes_empty))?;
                Ok(Node::Item([&head, tag].concat(), None))
            }
            open_ends => self.affix(head, text, open_ends),
        }
    }

    /// Takes a tag up to its end, or up to a `*` there. Spaces between its words count as one.
    fn bare_tag(&mut self) -> Result<Vec<u8>, Refusal> {
        let is_end = |rest: &[u8]| matches!(rest.trim_ascii_start(), [] | [b'|' | b'{' | b'}', ..]);
        let mut tag = Vec::new();
        loop {
            match self.text.rest() {
                [b'\\', _, ..] => tag.push(self.text.take(2)[1]),
                [b'*', after @ ..] if is_end(after) => break,
                rest if is_end(rest) => break,
                [byte, ..] if byte.is_ascii_whitespace() => {
                    self.text.skip_spaces();
                    tag.push(b' ');
                }
                _ => tag.push(self.text.take(1)[0]),
            }
        }
        if tag.is_empty() {
            Err(self.text.syntax_error())
        } else {
            Ok(tag)
        }
    }
}
