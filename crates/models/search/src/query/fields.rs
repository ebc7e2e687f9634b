//! Parses the conditions that name a field: `@field:...`, comparisons, ranges of numbers, circles and `ismissing`.

use super::parse::{Parsed, Parser, is_list_separator};
use super::{Node, Scope};
use crate::error::{Refusal, refuse, shown};
use crate::geo::Circle;
use crate::number::float;
use crate::rows::{MISSING, item_name};
use crate::schema::{Field, Kind};
use crate::text::unescaped;

impl Node {
    /// The numbers between two bounds, each of which may be excluded.
    pub(crate) fn between(
        field: u16,
        (low, is_low_out): (f64, bool),
        (high, is_high_out): (f64, bool),
    ) -> Self {
        match (
            if is_low_out { low.next_up() } else { low },
            if is_high_out { high.next_down() } else { high },
        ) {
            (first, last) if first > last || is_low_out && first == low || is_high_out && last == high => {
                Self::Nothing
            }
            (first, last) => Self::Numbers(field, first..=last),
        }
    }
}

impl<'a> Parser<'a> {
    pub(super) fn missing(&mut self) -> Result<Node, Refusal> {
        self.text.expect("@")?;
        let field = self.field()?;
        self.text.expect(")")?;
        match field {
            Some((number, field)) if field.indexes_missing => {
                Ok(Node::Item(item_name(MISSING, number, &[]), None))
            }
            Some((_, field)) => {
                refuse!(
                    "'ismissing' requires field '{}' to be defined with 'INDEXMISSING'",
                    shown(&field.name)
                )
            }
            None => Ok(Node::Nothing),
        }
    }

    /// The name after an `@`. In the first dialect, an unknown field matches nothing.
    pub(super) fn field(&mut self) -> Result<Option<(u16, &'a Field)>, Refusal> {
        let (start, name) = (self.text.at, self.text.word());
        let field = self.schema.field(&unescaped(name));
        if name.is_empty() || field.is_none() && self.syntax.dialect > 1 {
            self.text.at = start;
            return Err(self.text.error(if name.is_empty() {
                "Syntax error"
            } else {
                "Unknown field"
            }));
        }
        Ok(field.filter(|(_, field)| field.is_indexed))
    }

    /// A condition that begins with `@`. One that does not suit the type of its field matches nothing.
    pub(super) fn on_fields(&mut self) -> Parsed {
        self.text.take(1);
        let mut fields = Vec::from_iter(self.field()?);
        while self.text.eat("|") {
            self.text.widen()?;
            fields.extend(self.field()?);
        }
        let first = fields.first().copied();
        if self.syntax.dialect > 1 && !self.text.rest().starts_with(b":") {
            return self.comparison(first).map(Some);
        }
        self.text.expect(":")?;
        if self.text.eat("{") {
            return self.tags(first).map(Some);
        }
        if self.text.eat("[") {
            return self.range(first).map(Some);
        }
        let scope = self.scope_of(&fields);
        let outer = (
            std::mem::replace(&mut self.scope, scope),
            std::mem::replace(&mut self.is_in_field, true),
        );
        let node = self.nested(|parser| match parser.syntax.dialect {
            1 => parser.union(Self::operand),
            _ => parser.operand(),
        });
        (self.scope, self.is_in_field) = outer;
        node
    }

    pub(super) fn scope_of(&self, fields: &[(u16, &Field)]) -> Scope {
        let is_text = |field: &Field| field.is_indexed && matches!(field.kind, Kind::Text { .. });
        let mut numbers = Vec::from_iter(
            fields
                .iter()
                .filter(|(_, field)| is_text(field))
                .map(|(number, _)| *number),
        );
        numbers.sort_unstable();
        numbers.dedup();
        (numbers.len() < self.schema.fields.iter().filter(|field| is_text(field)).count())
            .then(|| numbers.into())
    }

    fn comparison(&mut self, field: Option<(u16, &Field)>) -> Result<Node, Refusal> {
        let operator = ["==", "!=", "<=", ">=", "<", ">"]
            .into_iter()
            .find(|operator| self.text.eat(operator));
        let operator = operator.ok_or_else(|| self.text.syntax_error())?;
        let (value, _) = self.bound("number")?;
        let Some((number, _)) = field else {
            return Ok(Node::Nothing);
        };
        let (bound, equal) = ((value, operator.len() == 1), Node::Numbers(number, value..=value));
        Ok(match operator {
            "==" => equal,
            "!=" => Node::Not(Box::new(equal)),
            "<" | "<=" => Node::between(number, (f64::NEG_INFINITY, false), bound),
            _ => Node::between(number, bound, (f64::INFINITY, false)),
        })
    }

    /// What follows `@field:[`.
    fn range(&mut self, field: Option<(u16, &Field)>) -> Result<Node, Refusal> {
        let inside = self
            .text
            .rest()
            .split(|byte| *byte == b']')
            .next()
            .unwrap_or_default();
        let count = inside
            .split(|byte| is_list_separator(*byte))
            .filter(|part| !matches!(part, [] | [b'(']))
            .count();
        let node = if self.syntax.dialect > 1 && self.text.eat("VECTOR_RANGE") {
            self.within(field)?
        } else if count == 4 {
            let circle = Circle::parse([self.value()?, self.value()?, self.value()?, self.value()?])?;
            field.map_or(Node::Nothing, |(number, _)| Node::Near(number, circle))
        } else {
            let low = self.bound("lower range")?;
            let high = if count == 1 {
                low
            } else {
                self.bound("upper range")?
            };
            field.map_or(Node::Nothing, |(number, _)| Node::between(number, low, high))
        };
        self.text.expect("]")?;
        Ok(node)
    }

    /// A number, and whether a `(` excludes it.
    fn bound(&mut self, what: &str) -> Result<(f64, bool), Refusal> {
        self.text.take_while(is_list_separator);
        let is_excluded = self.text.eat("(");
        let is_negated = self.text.rest().starts_with(b"-$") && self.text.eat_here("-");
        self.text.at += usize::from(self.text.rest().starts_with(b"+$"));
        let (start, text) = (self.text.at, self.value()?);
        let Some(number) = float(text) else {
            self.text.at = start;
            return Err(self.text.error(&format!("Bad {what}: {}", shown(text))));
        };
        Ok((if is_negated { -number } else { number }, is_excluded))
    }
}
