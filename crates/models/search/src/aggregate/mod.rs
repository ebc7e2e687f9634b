//! The stages of a pipeline. A stage transforms or drops each row on its own, and then collects the rows in a *sink*, which
//! sorts, limits or groups them. The sinks of several shards can be merged.

mod memory;
mod reducers;
mod table;

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use serde::{Deserialize, Serialize};

pub(crate) use self::memory::Memory;
use self::reducers::Accumulator;
pub(crate) use self::reducers::Reducer;
pub use self::table::Page;
pub(crate) use self::table::{Table, write_results};
use crate::error::Refusal;
use crate::expression::{Expression, Work};
use crate::plan::Plan;
use crate::value::Value;

/// The memory of a group or a row besides its values.
const ROW_BYTES: usize = 64;
/// The [`Work`] of finding a group, or of adding to one of its reducers.
const GROUP_WORK: usize = 128;

pub(crate) type Row = Vec<Value>;

#[derive(Debug)]
pub(crate) struct Stage {
    pub(crate) transforms: Vec<Transform>,
    pub(crate) end: End,
}

#[derive(Debug)]
pub(crate) enum Transform {
    /// With the column of its result.
    Apply(Expression, usize),
    Filter(Expression),
}

#[derive(Debug)]
pub(crate) enum End {
    Arrange(Arrangement),
    Group(Grouping),
}

/// SORTBY and LIMIT.
#[derive(Debug)]
pub(crate) struct Arrangement {
    /// Columns, each with whether it descends. Rows that are equal in all keep their order.
    pub(crate) order: Vec<(usize, bool)>,
    pub(crate) offset: usize,
    pub(crate) count: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Grouping {
    pub(crate) by: Vec<usize>,
    /// Each with the column of its result.
    pub(crate) reducers: Vec<(Reducer, usize)>,
}

/// What a sink has collected.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Collected {
    /// How many rows have reached it.
    pub(crate) seen: u64,
    rows: Vec<Row>,
    groups: BTreeMap<Row, Vec<Accumulator>>,
}

pub(crate) struct Sink<'a> {
    stage: &'a Stage,
    memory: &'a Memory,
    collected: Collected,
    bytes: usize,
    /// Once the rows were cut to their limit: the place of the last one. No row that sorts after it is needed.
    last: Option<usize>,
}

impl Stage {
    /// Whether it only counts the rows.
    pub(crate) fn only_counts(&self) -> bool {
        self.transforms.is_empty() && matches!(self.end, End::Arrange(Arrangement { count: 0, .. }))
    }

    /// If it takes the first rows as they come, how many.
    pub(crate) fn first_rows(&self) -> Option<usize> {
        match &self.end {
            End::Arrange(arrangement) if arrangement.order.is_empty() && arrangement.count > 0 => {
                Some(arrangement.end())
            }
            _ => None,
        }
    }

    fn changes_count(&self) -> bool {
        matches!(self.end, End::Group(_))
            || self
                .transforms
                .iter()
                .any(|step| matches!(step, Transform::Filter(_)))
    }
}

impl Arrangement {
    pub(crate) fn first(count: usize) -> Self {
        Self {
            order: Vec::new(),
            offset: 0,
            count,
        }
    }

    pub(crate) fn end(&self) -> usize {
        self.offset.saturating_add(self.count)
    }

    fn compare(&self, one: &[Value], other: &[Value]) -> Ordering {
        let mut orders = self
            .order
            .iter()
            .map(|(column, descends)| one[*column].sort_order(&other[*column], *descends));
        orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    }
}

impl Collected {
    pub(crate) fn of_count(seen: u64) -> Self {
        Self {
            seen,
            ..Self::default()
        }
    }
}

impl<'a> Sink<'a> {
    pub(crate) fn new(stage: &'a Stage, memory: &'a Memory) -> Self {
        Self {
            stage,
            memory,
            collected: Collected::default(),
            bytes: 0,
            last: None,
        }
    }

    /// Passes a row through the stage. Returns whether further rows can change the result.
    pub(crate) fn offer(&mut self, row: &mut [Value], work: &mut Work) -> Result<bool, Refusal> {
        let mut computed = 0;
        for transform in &self.stage.transforms {
            match transform {
                Transform::Apply(expression, column) => {
                    row[*column] = expression.evaluate(row, work)?;
                    computed += row[*column].bytes();
                    self.memory.check(self.bytes + computed)?;
                }
                Transform::Filter(expression) if expression.evaluate(row, work)?.is_true() => {}
                Transform::Filter(_) => return Ok(true),
            }
        }
        self.collected.seen += 1;
        match &self.stage.end {
            End::Arrange(arrangement) => self.keep(arrangement, row)?,
            End::Group(grouping) => self.add_to_groups(grouping, row, &mut Vec::new(), work)?,
        }
        Ok(self
            .stage
            .first_rows()
            .is_none_or(|most| self.collected.rows.len() < most))
    }

    fn keep(&mut self, arrangement: &Arrangement, row: &[Value]) -> Result<(), Refusal> {
        let rows = &mut self.collected.rows;
        if arrangement.count == 0
            || self
                .last
                .is_some_and(|last| arrangement.compare(row, &rows[last]).is_ge())
        {
            return Ok(());
        }
        self.bytes += bytes_of(rows.push_mut(row.iter().map(Value::detached).collect()));
        if rows.len() / 2 >= arrangement.end() {
            self.cut(arrangement);
        }
        self.memory.check(self.bytes)
    }

    fn cut(&mut self, arrangement: &Arrangement) {
        let rows = &mut self.collected.rows;
        rows.sort_by(|one, other| arrangement.compare(one, other));
        let dropped = rows.drain(arrangement.end().min(rows.len())..);
        self.bytes -= dropped.map(|row| bytes_of(&row)).sum::<usize>();
        self.last = rows.len().checked_sub(1);
    }

    /// Completes the key of a group. A row with a list belongs to the group of each element.
    fn add_to_groups(
        &mut self,
        grouping: &Grouping,
        row: &[Value],
        key: &mut Row,
        work: &mut Work,
    ) -> Result<(), Refusal> {
        let (start, mut rest) = (
            key.len(),
            grouping.by[key.len()..].iter().map(|column| &row[*column]),
        );
        let list = rest.find(|value| {
            let is_list = matches!(value, Value::List(_));
            key.extend((!is_list).then(|| {
                if value.is_absent() {
                    Value::Null
                } else {
                    (*value).clone()
                }
            }));
            is_list
        });
        if let Some(list) = list {
            work.add(list.bytes())?;
            let mut elements = list.elements().to_vec();
            elements.sort_unstable();
            elements.dedup();
            for element in elements {
                key.push(element);
                self.add_to_groups(grouping, row, key, work)?;
                key.pop();
            }
        } else {
            work.add(GROUP_WORK * (1 + grouping.reducers.len()) + bytes_of(key))?;
            let own = grouping
                .reducers
                .iter()
                .map(|(reducer, _)| reducer.accumulate(row));
            self.merge_group(grouping, key, own)?;
        }
        key.truncate(start);
        Ok(())
    }

    fn merge_group(
        &mut self,
        grouping: &Grouping,
        key: &Row,
        others: impl Iterator<Item = Accumulator>,
    ) -> Result<(), Refusal> {
        let reducers = grouping.reducers.iter().map(|(reducer, _)| reducer);
        let group = match self.collected.groups.get_mut(key) {
            Some(group) => group,
            None => match self
                .collected
                .groups
                .entry(key.iter().map(Value::detached).collect())
            {
                Entry::Occupied(_) => unreachable!("it was just looked up"),
                Entry::Vacant(entry) => {
                    self.bytes += bytes_of(key) + grouping.reducers.len() * size_of::<Accumulator>();
                    entry.insert(reducers.clone().map(|_| Accumulator::Empty).collect())
                }
            },
        };
        for ((reducer, own), other) in reducers.zip(group).zip(others) {
            self.bytes = self.bytes.saturating_add_signed(reducer.merge(own, other));
        }
        self.memory.check(self.bytes)
    }

    /// Adds what the sink of the next shard has collected.
    fn merge(&mut self, other: Collected) -> Result<(), Refusal> {
        self.collected.seen += other.seen;
        match &self.stage.end {
            End::Arrange(arrangement) => other.rows.iter().try_for_each(|row| self.keep(arrangement, row)),
            End::Group(grouping) => (other.groups.into_iter())
                .try_for_each(|(key, group)| self.merge_group(grouping, &key, group.into_iter())),
        }
    }

    pub(crate) fn into_collected(mut self) -> Collected {
        if let End::Arrange(arrangement) = &self.stage.end {
            self.cut(arrangement);
        }
        self.collected
    }

    /// The rows that leave the stage, and how many there are without its limit.
    fn finish(self, columns: usize) -> Result<(u64, Vec<Row>), Refusal> {
        let (stage, memory, bytes) = (self.stage, self.memory, self.bytes);
        let mut collected = self.into_collected();
        match &stage.end {
            End::Arrange(arrangement) => {
                // A stage that stops early has seen a number of rows that depends on the shards.
                let total = collected
                    .seen
                    .min(stage.first_rows().map_or(u64::MAX, |most| most as u64));
                collected
                    .rows
                    .drain(..arrangement.offset.min(collected.rows.len()));
                Ok((total, collected.rows))
            }
            End::Group(grouping) => {
                memory.check(bytes + collected.groups.len() * columns * size_of::<Value>())?;
                let row_of = |(key, group): (Row, Vec<Accumulator>)| {
                    let mut row = vec![Value::Missing; columns];
                    grouping
                        .by
                        .iter()
                        .zip(key)
                        .for_each(|(column, value)| row[*column] = value);
                    for ((reducer, column), accumulator) in grouping.reducers.iter().zip(group) {
                        row[*column] = reducer.finish(accumulator);
                    }
                    row
                };
                Ok((
                    collected.groups.len() as u64,
                    collected.groups.into_iter().map(row_of).collect(),
                ))
            }
        }
    }
}

impl Plan {
    /// Merges the results of the first stage, in the order of their shards, and runs the other stages. Returns the rows, and
    /// how many there would be without any limit.
    pub(crate) fn finish(&self, shards: Vec<Collected>, memory: &Memory) -> Result<(u64, Vec<Row>), Refusal> {
        let mut sink = Sink::new(&self.stages[0], memory);
        shards
            .into_iter()
            .try_for_each(|collected| sink.merge(collected))?;
        let (mut total, mut rows) = sink.finish(self.columns.len())?;
        if self.query.nearest.is_some() {
            total = rows.len() as u64;
        }
        for stage in &self.stages[1..] {
            let mut sink = Sink::new(stage, memory);
            for mut row in rows {
                let mut work = Work(size_of_val(&*row));
                let wants_more = sink.offer(&mut row, &mut work)?;
                memory.spend_work(work.0)?;
                if !wants_more {
                    break;
                }
            }
            let count;
            (count, rows) = sink.finish(self.columns.len())?;
            total = if stage.changes_count() { count } else { total };
        }
        Ok((total, rows))
    }
}

fn bytes_of(row: &[Value]) -> usize {
    ROW_BYTES + row.iter().map(Value::bytes).sum::<usize>()
}
