//! Finds the values that a path matches. Each segment maps a list of values to the next, as in RFC 9535.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use regex_lite::{Regex, RegexBuilder};

use super::node::{Node, Type};
use super::path::{Condition, Operand, Path, Segment, Selector};
use super::work::Work;
use crate::error::{Done, Failure, Stop};

/// The most values in a list of matches, together with the lists of the paths in whose filters it is.
const MATCHES_MAX: usize = 1 << 20;
const PATTERN_BYTES_MAX: usize = 1024;
/// About the size of one state of a compiled expression.
const STATE_BYTES: usize = 32;
const COMPILED_BYTES_MAX: usize = STATE_BYTES * PATTERN_BYTES_MAX;
const COMPILED_KEPT: usize = 16;

pub(crate) fn select<'a>(
    path: &Path<'_>,
    document: &'a [u8],
    work: &mut Work<'_>,
) -> Result<Vec<Node<'a>>, Stop> {
    let root = Node::root(document);
    let mut search = Search {
        root,
        work,
        held: 0,
        compiled: BTreeMap::new(),
        from_root: BTreeMap::new(),
    };
    search.follow(&path.segments, root)
}

struct Search<'a, 's, 'w> {
    root: Node<'a>,
    work: &'s mut Work<'w>,
    /// The number of values in the lists that are in memory.
    held: usize,
    /// Each with the most states that it may have.
    compiled: BTreeMap<String, (Regex, usize)>,
    /// The values of the operands that begin with `$`, which are the same for each element of a filter.
    from_root: BTreeMap<*const Operand, Option<Node<'a>>>,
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
        if self.held > MATCHES_MAX {
            return Err(Failure::new("ERR the path matches more than 1048576 values").into());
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
        let (mut indexes, mut step) = (0..i64::MAX, 1);
        match (selector, parent.kind()) {
            // Unlike in the RFC, a filter on a scalar tests the scalar itself.
            (Selector::Filter(filter), _) if !parent.is_container() && self.holds(&filter.0, parent)? => {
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
        Ok(array.children().count() as i64)
    }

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
            Condition::Exists(operand) => return Ok(self.value(operand, current)?.is_some()),
            Condition::Equals(left, right)
            | Condition::Ordered(left, _, right)
            | Condition::Matches(left, right) => (left, right),
        };
        let (Some(left), Some(right)) = (self.value(left, current)?, self.value(right, current)?) else {
            return Ok(false);
        };
        self.work.visit(left.text.len() + right.text.len())?;
        match condition {
            _ if left.kind() != right.kind() => Ok(false),
            Condition::Matches(..) => {
                Ok(left.kind() == Type::String && self.is_match(&left.string(), &right.string())?)
            }
            Condition::Ordered(_, wanted, _) => {
                Ok(order(left, right).is_some_and(|order| wanted.contains(&order)))
            }
            _ if left.is_container() => left.equals(right, self.work),
            _ => Ok(order(left, right) == Some(Ordering::Equal)),
        }
    }

    /// A path has a value only if it has exactly one match.
    fn value<'o>(&mut self, operand: &'o Operand, current: Node<'a>) -> Result<Option<Node<'o>>, Stop>
    where
        'a: 'o,
    {
        let only = |matches: Vec<Node<'a>>| (matches.len() == 1).then(|| matches[0]);
        match operand {
            Operand::Literal(text) => Ok(Some(Node::root(text))),
            Operand::FromCurrent(segments) => self.follow(segments, current).map(only),
            Operand::FromRoot(segments) => {
                let key = std::ptr::from_ref(operand);
                if let Some(value) = self.from_root.get(&key) {
                    return Ok(*value);
                }
                let value = only(self.follow(segments, self.root)?);
                self.from_root.insert(key, value);
                Ok(value)
            }
        }
    }

    fn is_match(&mut self, string: &str, pattern: &str) -> Result<bool, Stop> {
        if !self.compiled.contains_key(pattern) {
            if pattern.len() > PATTERN_BYTES_MAX {
                return Err(Failure::new("ERR the regular expression is longer than 1024 bytes").into());
            }
            if self.compiled.len() == COMPILED_KEPT {
                self.compiled.pop_last();
            }
            self.work.spend(COMPILED_BYTES_MAX)?;
            let build = |states| {
                RegexBuilder::new(pattern)
                    .size_limit(states * STATE_BYTES)
                    .build()
            };
            let regex = build(PATTERN_BYTES_MAX)
                .map_err(|error| Failure::from(format!("ERR invalid regular expression: {error}")))?;
            // Only counted repetitions make more states than the pattern has bytes.
            let mut states = pattern.len();
            while pattern.contains('{') && build(states).is_err() {
                self.work.spend(COMPILED_BYTES_MAX)?;
                states *= 2;
            }
            // The first match fills tables with an entry for each state and group.
            self.work.spend(regex.captures_len() * 8 * PATTERN_BYTES_MAX)?;
            self.compiled.insert(pattern.to_owned(), (regex, states));
        }
        let (regex, states) = &self.compiled[pattern];
        // At worst each byte visits each state.
        self.work.spend(string.len() * (16 + states))?;
        Ok(regex.is_match(string))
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
