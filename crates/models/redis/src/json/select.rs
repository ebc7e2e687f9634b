//! Finds the values that a JSONPath matches. Each segment maps a list of values to the next, as in RFC 9535.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_storage::claims;

use super::child_index::ChildIndex;
use super::node::{Node, Type};
use super::path::{Condition, Operand, Path, Segment, Selector};
use super::patterns::Patterns;
use super::work::Work;
use crate::error::{Done, Failure, Stop};
use crate::keys::Revision;

/// The most values in a list of matches, together with the lists of the paths in whose filters it is.
const MATCHES_MAX: usize = 1 << 20;
/// The memory of a match, and of what a command makes of it.
const MATCH_BYTES: u64 = 64;

/// Evaluates several paths on one document. They share an index of its large values.
pub(crate) struct Selection<'a> {
    root: Node<'a>,
    index: ChildIndex<'a>,
}

impl<'a> Selection<'a> {
    pub(crate) fn new(document: &'a [u8]) -> Self {
        Self {
            root: Node::root(document),
            index: ChildIndex::default(),
        }
    }

    pub(crate) fn select(&mut self, path: &Path<'_>, work: &mut Work<'_>) -> Result<Vec<Node<'a>>, Stop> {
        let mut search = Search {
            root: self.root,
            index: &mut self.index,
            work,
            follows_redis_8_8: path.revision >= Revision::Redis88,
            held: 0,
            held_from_root: 0,
            patterns: Patterns::new(path.revision),
            from_root: BTreeMap::new(),
        };
        search.follow(&path.segments, self.root)
    }
}

struct Search<'a, 's, 'w> {
    root: Node<'a>,
    index: &'s mut ChildIndex<'a>,
    work: &'s mut Work<'w>,
    /// Otherwise a filter on a scalar tests the scalar itself, an operand with several matches has no value, `[1]`
    /// differs from `[1.0]`, and the index is not used.
    follows_redis_8_8: bool,
    /// The number of values in the lists that are in memory, apart from those in `from_root`.
    held: usize,
    held_from_root: usize,
    patterns: Patterns,
    /// The values of the operands that begin with `$`, which are the same for each element of a filter.
    from_root: BTreeMap<*const Operand, Values<'a>>,
}

/// The values of an operand. Most have one, which needs no allocation.
#[derive(Clone)]
enum Values<'a> {
    AtMostOne(Option<Node<'a>>),
    Several(Rc<[Node<'a>]>),
}

impl<'a> Values<'a> {
    fn all(&self) -> &[Node<'a>] {
        match self {
            Self::AtMostOne(value) => value.as_slice(),
            Self::Several(values) => values,
        }
    }

    /// How many of them count towards [`MATCHES_MAX`].
    fn held(&self) -> usize {
        match self {
            Self::AtMostOne(_) => 0,
            Self::Several(values) => values.len(),
        }
    }
}

impl<'a> Search<'a, '_, '_> {
    fn follow(&mut self, segments: &[Segment], from: Node<'a>) -> Result<Vec<Node<'a>>, Stop> {
        let (mut nodes, outer) = (vec![from], self.held);
        for segment in segments {
            self.work.spend(32)?;
            for node in std::mem::take(&mut nodes) {
                match segment {
                    Segment::Descendants => self.descend(node, &mut nodes)?,
                    Segment::Children(selectors) => {
                        selectors
                            .iter()
                            .try_for_each(|selector| self.pick(selector, node, &mut nodes))?;
                    }
                }
            }
            self.held = outer + nodes.len();
        }
        self.held = outer;
        Ok(nodes)
    }

    fn add(&mut self, node: Node<'a>, found: &mut Vec<Node<'a>>) -> Done {
        self.held += 1;
        if self.held + self.held_from_root > MATCHES_MAX {
            return Err(Failure::new("ERR the path matches more than 1048576 values").into());
        }
        if self.held.is_multiple_of(1024) {
            claims::block((self.held + self.held_from_root) as u64 * MATCH_BYTES);
        }
        found.push(node);
        Ok(())
    }

    /// Adds the arrays and objects at and below a value. The next segment would find nothing in other values.
    fn descend(&mut self, node: Node<'a>, found: &mut Vec<Node<'a>>) -> Done {
        self.work.visit(node.entry().len())?;
        if node.is_container() {
            self.add(node, found)?;
        }
        node.children().try_for_each(|child| self.descend(child, found))
    }

    fn pick(&mut self, selector: &Selector, parent: Node<'a>, found: &mut Vec<Node<'a>>) -> Done {
        self.work.visit(0)?;
        if self.follows_redis_8_8
            && let Some(child) = self.index.find(parent, selector, self.work)?
        {
            return child.map_or(Ok(()), |child| self.add(child, found));
        }
        let (mut indexes, mut step) = (0..i64::MAX, 1);
        match (selector, parent.kind()) {
            (Selector::Filter(filter), _)
                if !self.follows_redis_8_8 && !parent.is_container() && self.holds(&filter.0, parent)? =>
            {
                return self.add(parent, found);
            }
            (Selector::Name(_), Type::Object) | (Selector::Wildcard | Selector::Filter(_), _) => {}
            (&Selector::Index(index), Type::Array) => {
                let index = if index < 0 {
                    index + self.length(parent)?
                } else {
                    index
                };
                indexes = index..index.saturating_add(1);
            }
            (&Selector::Slice { start, end, step: by }, Type::Array) if by != 0 => {
                (indexes, step) = (slice(start, end, by, self.length(parent)?), by);
            }
            _ => return Ok(()),
        }
        let (before, first) = (
            found.len(),
            if step > 0 { indexes.start } else { indexes.end - 1 },
        );
        for (index, child) in (0..indexes.end).zip(parent.children()) {
            self.work.visit(child.entry().len())?;
            let is_picked = match selector {
                Selector::Name(name) if name == child.name => return self.add(child, found),
                Selector::Name(_) => false,
                Selector::Filter(filter) => self.holds(&filter.0, child)?,
                _ => index >= indexes.start && (index - first) % step == 0,
            };
            if is_picked {
                self.add(child, found)?;
            }
        }
        if step < 0 {
            found[before..].reverse();
        }
        Ok(())
    }

    fn length(&mut self, array: Node<'a>) -> Result<i64, Stop> {
        self.work.spend(2 * array.text.len())?;
        Ok(array.child_count() as i64)
    }

    /// A comparison holds if it does for any pair of its operands' values. `!=` is the negation of `==`.
    fn holds(&mut self, condition: &Condition, current: Node<'a>) -> Result<bool, Stop> {
        self.work.spend(8)?;
        let (left, right) = match condition {
            Condition::Any(terms) | Condition::All(terms) => {
                let decisive = matches!(condition, Condition::Any(_));
                for term in terms {
                    if self.holds(term, current)? == decisive {
                        return Ok(decisive);
                    }
                }
                return Ok(!decisive);
            }
            Condition::Not(inner) => return Ok(!self.holds(inner, current)?),
            Condition::Exists(operand) => return Ok(!self.values(operand, current)?.all().is_empty()),
            Condition::Equals(left, right)
            | Condition::Ordered(left, _, right)
            | Condition::Matches(left, right) => (left, right),
        };
        let (outer, lefts) = (self.held, self.values(left, current)?);
        if matches!(left, Operand::FromCurrent(_)) {
            self.held += lefts.held();
        }
        let rights = self.values(right, current)?;
        self.held = outer;
        if rights.all().is_empty() {
            return Ok(false);
        }
        for left in lefts.all() {
            for right in rights.all() {
                if self.compare(condition, *left, *right)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn compare(&mut self, condition: &Condition, left: Node<'_>, right: Node<'_>) -> Result<bool, Stop> {
        self.work.visit(left.text.len() + right.text.len())?;
        match condition {
            _ if left.kind() != right.kind() => Ok(false),
            Condition::Matches(..) => Ok(left.kind() == Type::String
                && (self.patterns).is_match(&left.string(), &right.string(), self.work)?),
            Condition::Ordered(_, wanted, _) => {
                Ok(order(left, right).is_some_and(|order| wanted.contains(&order)))
            }
            _ if left.is_container() && self.follows_redis_8_8 => left.has_value_of(right, self.work),
            _ if left.is_container() => left.equals(right, self.work),
            _ => Ok(order(left, right) == Some(Ordering::Equal)),
        }
    }

    fn values<'o>(&mut self, operand: &'o Operand, current: Node<'a>) -> Result<Values<'o>, Stop>
    where
        'a: 'o,
    {
        match operand {
            Operand::Literal(text) => Ok(Values::AtMostOne(Some(Node::root(text)))),
            Operand::FromCurrent(segments) => self.values_at(segments, current),
            Operand::FromRoot(segments) => {
                let key = std::ptr::from_ref(operand);
                if let Some(values) = self.from_root.get(&key) {
                    return Ok(values.clone());
                }
                let values = self.values_at(segments, self.root)?;
                self.held_from_root += values.held();
                self.from_root.insert(key, values.clone());
                Ok(values)
            }
        }
    }

    fn values_at(&mut self, segments: &[Segment], from: Node<'a>) -> Result<Values<'a>, Stop> {
        let matches = self.follow(segments, from)?;
        Ok(match matches[..] {
            [only] => Values::AtMostOne(Some(only)),
            [_, ..] if self.follows_redis_8_8 => Values::Several(matches.into()),
            _ => Values::AtMostOne(None),
        })
    }
}

/// The indexes between the bounds of a slice (RFC 9535, section 2.3.4.2.2).
fn slice(start: Option<i64>, end: Option<i64>, step: i64, length: i64) -> std::ops::Range<i64> {
    let bound = |index: i64| {
        let index = if index < 0 { index + length } else { index };
        index.saturating_add((step < 0).into()).clamp(0, length)
    };
    let (lower, upper) = if step > 0 { (start, end) } else { (end, start) };
    lower.map_or(0, bound)..upper.map_or(length, bound)
}

/// The order of two values of one type. Arrays and objects have none.
fn order(left: Node<'_>, right: Node<'_>) -> Option<Ordering> {
    match left.kind() {
        Type::Number => left.number()?.compare(right.number()?),
        Type::String => Some(left.string().cmp(&right.string())),
        Type::Null | Type::Boolean => Some(left.text.cmp(right.text)),
        Type::Array | Type::Object => None,
    }
}
