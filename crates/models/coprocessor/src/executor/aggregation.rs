//! `GROUP BY` over the rows of one region (shard). The results are partial: TinySQL, the SQL server that sends the
//! query, merges those of all regions.

use std::collections::BTreeMap;

use super::aggregate::{Aggregate, State};
use crate::codec::datum;
use crate::context::Context;
use crate::error::{Error, Limit};
use crate::expression::{Compiler, Expression};
use crate::messages;
use crate::value::Value;

/// A group's share of the map, and the allocator's overhead for its key and its states.
const GROUP_BYTES: usize = 96;

pub(super) struct Aggregation {
    group_by: Vec<Expression>,
    aggregates: Vec<Aggregate>,
    /// The state of each aggregate, by the group's values as datums. Without input there is no group, even if there
    /// is no `GROUP BY`. An ordered map makes the answer deterministic, and cannot be slowed by colliding keys.
    groups: BTreeMap<Box<[u8]>, Box<[State]>>,
    /// The buffer for the current row's key.
    key: Vec<u8>,
}

impl Aggregation {
    pub(super) fn new(message: messages::Aggregation, compiler: &mut Compiler<'_>) -> Result<Self, Error> {
        let aggregates = message
            .agg_func
            .into_iter()
            .map(|message| Aggregate::new(message, compiler));
        let aggregation = Self {
            aggregates: aggregates.collect::<Result<_, _>>()?,
            group_by: compiler.compile_all(message.group_by)?,
            groups: BTreeMap::new(),
            key: Vec::new(),
        };
        Limit::Columns.check(aggregation.columns())?;
        Ok(aggregation)
    }

    /// The columns of a group's row: those of the aggregates, and then the group's values.
    pub(super) fn columns(&self) -> usize {
        self.aggregates.iter().map(Aggregate::columns).sum::<usize>() + self.group_by.len()
    }

    pub(super) fn push(&mut self, row: &[Value<'_>], context: &mut Context) -> Result<(), Error> {
        self.key.clear();
        for expression in &self.group_by {
            datum::encode(&expression.evaluate(row, context)?, &mut self.key);
            Limit::RowBytes.check(self.key.len())?;
        }
        let states = match self.groups.get_mut(&self.key[..]) {
            Some(states) => states,
            None => {
                Limit::Groups.check(self.groups.len() + 1)?;
                context.reserve(GROUP_BYTES + self.key.len() + self.aggregates.len() * size_of::<State>())?;
                let states = vec![State::EMPTY; self.aggregates.len()];
                self.groups.entry(self.key[..].into()).or_insert(states.into())
            }
        };
        for (aggregate, state) in self.aggregates.iter().zip(states) {
            aggregate.update(state, row, context)?;
        }
        Ok(())
    }

    /// Removes a group, and returns its row.
    pub(super) fn pop(&mut self) -> Result<Option<Vec<Value<'static>>>, Error> {
        let Some((key, states)) = self.groups.pop_first() else {
            return Ok(None);
        };
        let mut row = Vec::new();
        for (aggregate, state) in self.aggregates.iter().zip(states) {
            aggregate.finish(state, &mut row)?;
        }
        let mut datums = &key[..];
        while !datums.is_empty() {
            row.push(datum::decode(&mut datums)?.into_owned());
        }
        Ok(Some(row))
    }
}
