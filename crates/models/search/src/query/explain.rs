//! Prints a parsed query for FT.EXPLAIN, in the notation of Redis.

use super::pattern::Shape;
use super::{Node, Query, Scope};
use crate::rows::{MISSING, STEM, TAG};
use crate::schema::Schema;

struct Printer<'a> {
    schema: &'a Schema,
    lines: Vec<String>,
    depth: usize,
}

impl Query {
    pub(crate) fn explain(&self, schema: &Schema) -> Vec<String> {
        let mut printer = Printer {
            schema,
            lines: Vec::new(),
            depth: 0,
        };
        match &self.nearest {
            None => printer.node(&self.root),
            Some(nearest) => {
                printer.block("VECTOR {", |printer| printer.node(&self.root));
                let (field, name) = (
                    printer.field(nearest.probe.number),
                    text(&self.distances[nearest.distance]),
                );
                let count = nearest.count;
                printer.line(format!(
                    "=> {{K={count} nearest vectors in @{field}, yields distance as `{name}`}}"
                ));
            }
        }
        printer.lines
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).replace(char::is_control, " ")
}

impl Printer<'_> {
    fn node(&mut self, node: &Node) {
        let title = match node {
            Node::All(_, Some(proximity)) if proximity.slop == 0 && proximity.is_ordered => "EXACT {",
            Node::All(..) => "INTERSECT {",
            Node::Any(_) => "UNION {",
            Node::Not(_) => "NOT{",
            Node::Optional(_) => "OPTIONAL{",
            Node::Weighted(weight, _) => &format!("WEIGHT {weight} {{"),
            leaf => return self.line(self.leaf(leaf)),
        };
        self.block(title, |printer| {
            node.parts().iter().for_each(|part| printer.node(part))
        });
    }

    fn leaf(&self, node: &Node) -> String {
        match node {
            Node::Item(name, scope) => match name[..] {
                [STEM, ref stem @ ..] => self.term(name, scope, format!("+{}(expanded)", text(stem))),
                [MISSING, high, low] => {
                    format!("ISMISSING{{{}}}", self.field(u16::from_be_bytes([high, low])))
                }
                [TAG, _, _, ref own @ ..] | [_, ref own @ ..] => self.term(name, scope, text(own)),
                [] => unreachable!("a name begins with its kind"),
            },
            Node::Pattern(pattern, scope) => {
                let own = text(&pattern.text);
                let own = match pattern.shape {
                    Shape::Prefix => format!("PREFIX{{{own}*}}"),
                    Shape::Suffix => format!("SUFFIX{{*{own}}}"),
                    Shape::Infix => format!("INFIX{{*{own}*}}"),
                    Shape::Wildcard(_) => format!("WILDCARD{{{own}}}"),
                    Shape::Fuzzy(_) => format!("FUZZY{{{own}}}"),
                };
                self.term(&pattern.prefix, scope, own)
            }
            Node::Numbers(field, range) => {
                format!(
                    "NUMERIC {{{:.6} <= @{} <= {:.6}}}",
                    range.start(),
                    self.field(*field),
                    range.end()
                )
            }
            Node::Near(field, circle) => {
                let (field, center) = (self.field(*field), circle.center);
                format!(
                    "GEO {field}:{{{:.6},{:.6} --> {:.6} m}}",
                    center.longitude, center.latitude, circle.metres
                )
            }
            Node::Within(within) => {
                format!(
                    "VECTOR {{within a distance of {} in @{}}}",
                    within.radius,
                    self.field(within.probe.number)
                )
            }
            Node::Everything => "<WILDCARD>".to_owned(),
            _ => "<empty>".to_owned(),
        }
    }

    /// A word or a tag, with the fields in which it counts.
    fn term(&self, name: &[u8], scope: &Scope, own: String) -> String {
        match (name, scope) {
            ([TAG, high, low, ..], _) => format!(
                "TAG:@{} {{ {own} }}",
                self.field(u16::from_be_bytes([*high, *low]))
            ),
            (_, Some(fields)) => format!(
                "@{}:{own}",
                Vec::from_iter(fields.iter().map(|field| self.field(*field))).join("|")
            ),
            (_, None) => own,
        }
    }

    fn field(&self, number: u16) -> String {
        text(&self.schema.fields[usize::from(number)].name)
    }

    fn block(&mut self, title: &str, inside: impl FnOnce(&mut Self)) {
        self.line(title.to_owned());
        self.depth += 1;
        inside(self);
        self.depth -= 1;
        self.line("}".to_owned());
    }

    fn line(&mut self, line: String) {
        self.lines.push("  ".repeat(self.depth) + &line);
    }
}
