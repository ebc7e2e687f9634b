//! Parses KNN and VECTOR_RANGE.

use bytes::Bytes;

use super::parse::Parser;
use super::{Knn, Node, Within};
use crate::args::keyword;
use crate::error::{Refusal, refuse, shown};
use crate::number::{self, float};
use crate::schema::{Field, Kind};
use crate::vector::Probe;

/// Each takes memory in proportion to its dimensions, however short its text is.
const RANGES_MAX: usize = 64;

impl Parser<'_> {
    /// What follows the `=>` of `[KNN count @field $vector ...]`.
    pub(super) fn nearest(&mut self) -> Result<Knn, Refusal> {
        self.text.expect("[")?;
        self.text.expect("KNN")?;
        let count = self.value()?;
        let Some(count) = number::parse(count) else {
            refuse!("Invalid numeric value ({}) for the count of KNN", shown(count));
        };
        self.text.expect("@")?;
        let field = self.field()?;
        let probe = self.probe(field)?;
        let mut attributes = Vec::new();
        while !self.text.eat("]") {
            self.text.widen()?;
            attributes.push([self.value()?, self.value()?]);
        }
        attributes.extend(self.attributes()?);
        let default_name = [
            &b"__"[..],
            field.map_or(&[][..], |(_, field)| &field.name),
            b"_score",
        ]
        .concat();
        let (mut name, mut effort) = (&default_name[..], None);
        for [attribute, value] in attributes {
            match &*keyword(attribute) {
                "AS" | "YIELD_DISTANCE_AS" => name = value,
                "EF_RUNTIME" if probe.is_graph() => {
                    effort = Some(number::parse(value).ok_or_else(|| invalid(attribute))?)
                }
                // These choose how Redis combines its graph with a filter. A scan has no such choice.
                "HYBRID_POLICY" if matches!(&*keyword(value), "BATCHES" | "ADHOC_BF") => {}
                "BATCH_SIZE" if number::parse::<u64>(value).is_some() => {}
                _ => return Err(invalid(attribute)),
            }
        }
        Ok(Knn {
            probe,
            count,
            effort,
            distance: self.add_distance(name)?,
        })
    }

    /// What follows `@field:[VECTOR_RANGE`, without the bracket.
    pub(super) fn within(&mut self, field: Option<(u16, &Field)>) -> Result<Node, Refusal> {
        self.ranges += 1;
        if self.ranges > RANGES_MAX {
            return Err(self
                .text
                .error(&format!("More than {RANGES_MAX} ranges of vectors")));
        }
        let radius = self.value()?;
        let radius = match float(radius) {
            Some(radius @ 0.0..) => radius,
            Some(_) => refuse!(
                "Error parsing vector similarity query: negative radius ({}) given in a range query",
                shown(radius)
            ),
            None => refuse!(
                "Invalid numeric value ({}) for the radius of VECTOR_RANGE",
                shown(radius)
            ),
        };
        Ok(Node::Within(Box::new(Within {
            probe: self.probe(field)?,
            radius,
            distance: None,
        })))
    }

    pub(super) fn set_range_attribute(
        &mut self,
        within: &mut Within,
        name: &[u8],
        value: &[u8],
    ) -> Result<(), Refusal> {
        match &*keyword(name) {
            "YIELD_DISTANCE_AS" => within.distance = Some(self.add_distance(value)?),
            // How far Redis walks its graph beyond the radius. A scan sees all vectors anyway.
            "EPSILON" if within.probe.is_graph() && float(value).is_some_and(|epsilon| epsilon > 0.0) => {}
            _ => return Err(invalid(name)),
        }
        Ok(())
    }

    fn probe(&mut self, field: Option<(u16, &Field)>) -> Result<Probe, Refusal> {
        match field.map(|(number, field)| (number, &field.kind)) {
            Some((number, Kind::Vector(field))) => Probe::new(number, *field, self.parameter()?),
            _ => Err(self.text.error("Expected a VECTOR field")),
        }
    }

    fn add_distance(&mut self, name: &[u8]) -> Result<usize, Refusal> {
        if self.schema.field(name).is_some() {
            refuse!("Property `{}` already exists in schema", shown(name));
        }
        if self.distances.iter().any(|other| other == name) {
            refuse!("Property `{}` specified more than once", shown(name));
        }
        self.distances.push(Bytes::copy_from_slice(name));
        Ok(self.distances.len() - 1)
    }
}

fn invalid(attribute: &[u8]) -> Refusal {
    Refusal(format!(
        "Invalid option (Error parsing vector similarity parameters): {}",
        shown(attribute)
    ))
}
