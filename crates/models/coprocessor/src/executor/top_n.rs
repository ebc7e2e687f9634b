//! `ORDER BY … LIMIT`: keeps the first rows of an order in a heap. Among equal rows, the earlier input wins.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::context::Context;
use crate::error::{Error, Limit};
use crate::expression::{Compiler, Expression};
use crate::messages::{self, ByItem};
use crate::value::Value;

pub(super) struct TopN {
    /// Each sort key, and whether it is descending.
    order_by: Vec<(Expression, bool)>,
    limit: u64,
    rows_seen: u64,
    /// The best rows so far, with the worst of them on top.
    heap: BinaryHeap<Entry>,
    /// After the last input: the rows that have not been passed on yet, in order.
    sorted: std::vec::IntoIter<Entry>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    keys: Vec<SortKey<'static>>,
    /// The row's position in the input.
    position: u64,
    row: Vec<Value<'static>>,
    memory_bytes: usize,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum SortKey<'a> {
    Ascending(Value<'a>),
    Descending(Reverse<Value<'a>>),
}

impl SortKey<'_> {
    fn into_owned(self) -> SortKey<'static> {
        match self {
            Self::Ascending(value) => SortKey::Ascending(value.into_owned()),
            Self::Descending(Reverse(value)) => SortKey::Descending(Reverse(value.into_owned())),
        }
    }
}

impl TopN {
    pub(super) fn new(message: messages::TopN, compiler: &mut Compiler<'_>) -> Result<Self, Error> {
        Limit::Columns.check(message.order_by.len())?;
        let mut order_by = Vec::new();
        for item in message.order_by {
            let ByItem { expr, desc } = compiler.decoder.decode(item)?;
            order_by.push((compiler.compile(expr)?, desc));
        }
        Ok(Self {
            order_by,
            limit: message.limit,
            rows_seen: 0,
            heap: BinaryHeap::new(),
            sorted: Default::default(),
        })
    }

    pub(super) fn push(&mut self, row: &[Value<'_>], context: &mut Context) -> Result<(), Error> {
        self.rows_seen += 1;
        let (mut keys, mut keys_bytes) = (Vec::with_capacity(self.order_by.len()), 0);
        for (expression, is_descending) in &self.order_by {
            let value = expression.evaluate(row, context)?;
            keys_bytes += size_of::<SortKey<'_>>() + value.string_bytes();
            keys.push(if *is_descending {
                SortKey::Descending(Reverse(value))
            } else {
                SortKey::Ascending(value)
            });
        }
        context.work(keys_bytes)?;
        if self.heap.len() as u64 == self.limit {
            if self.heap.peek().is_none_or(|worst| keys >= worst.keys) {
                return Ok(());
            }
            context.release(self.heap.pop().map_or(0, |worst| worst.memory_bytes));
        }
        let row_bytes = size_of_val(row) + row.iter().map(Value::string_bytes).sum::<usize>();
        // The heap's array may be twice as long as its entries need.
        let memory_bytes = 2 * size_of::<Entry>() + keys_bytes + row_bytes;
        context.reserve(memory_bytes)?;
        self.heap.push(Entry {
            keys: keys.into_iter().map(SortKey::into_owned).collect(),
            position: self.rows_seen,
            row: row.iter().map(|value| value.borrowed().into_owned()).collect(),
            memory_bytes,
        });
        Ok(())
    }

    /// Removes the first row in the order.
    pub(super) fn pop(&mut self) -> Option<Vec<Value<'static>>> {
        if !self.heap.is_empty() {
            let mut entries = std::mem::take(&mut self.heap).into_vec();
            entries.sort_unstable();
            self.sorted = entries.into_iter();
        }
        self.sorted.next().map(|entry| entry.row)
    }
}
