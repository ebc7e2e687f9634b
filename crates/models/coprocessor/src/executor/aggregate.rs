//! SQL's aggregate functions, such as COUNT and SUM, and their state for one group of a `GROUP BY`.

use std::cmp::Ordering;

use bytes::Bytes;

use crate::context::Context;
use crate::error::Error;
use crate::expression::{Compiler, Expression};
use crate::messages::Expr;
use crate::value::Value;

pub(super) struct Aggregate {
    function: Function,
    /// Exactly one, except for `COUNT`.
    arguments: Vec<Expression>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Function {
    Count,
    Sum,
    /// Gives the count and the sum, because averages of regions could not be merged.
    Average,
    Min,
    Max,
    /// The value in the group's first row, even if that is NULL.
    First,
}

#[derive(Clone)]
pub(super) struct State {
    /// The rows that have counted.
    count: u64,
    /// The sum, or the value that was chosen. A sum of integers may exceed 64 bits until it is finished, so that the order
    /// of the rows does not decide whether it overflows.
    value: Value<'static>,
}

impl State {
    pub(super) const EMPTY: Self = Self {
        count: 0,
        value: Value::Null,
    };

    fn add(&mut self, value: &Value<'_>, context: &mut Context) -> Result<(), Error> {
        self.value = match (&self.value, value) {
            (Value::Null, Value::Int(int)) => Value::Int(*int),
            (Value::Int(sum), Value::Int(int)) => Value::Int(sum.saturating_add(*int)),
            (sum, value) => {
                Value::Real(sum.to_real(context)?.unwrap_or(0.0) + value.to_real(context)?.unwrap_or(0.0))
            }
        };
        Ok(())
    }

    fn choose(&mut self, value: Value<'_>, context: &mut Context) -> Result<(), Error> {
        context.release(self.value.string_bytes());
        context.reserve(value.string_bytes())?;
        self.value = value.into_owned();
        Ok(())
    }
}

impl Aggregate {
    pub(super) fn new(message: Bytes, compiler: &mut Compiler<'_>) -> Result<Self, Error> {
        let expr: Expr = compiler.decoder.decode(message)?;
        let function = match expr.tp {
            3001 => Function::Count,
            3002 => Function::Sum,
            3003 => Function::Average,
            3004 => Function::Min,
            3005 => Function::Max,
            3006 => Function::First,
            other => return Err(Error::unsupported("aggregate function", other)),
        };
        if function != Function::Count && expr.children.len() != 1 {
            return Err(Error::request(format_args!(
                "aggregate function {} takes one argument",
                expr.tp
            )));
        }
        let arguments = compiler.compile_all(expr.children)?;
        Ok(Self { function, arguments })
    }

    pub(super) fn columns(&self) -> usize {
        if self.function == Function::Average { 2 } else { 1 }
    }

    pub(super) fn update(
        &self,
        state: &mut State,
        row: &[Value<'_>],
        context: &mut Context,
    ) -> Result<(), Error> {
        if self.function == Function::First && state.count > 0 {
            return Ok(());
        }
        let mut value = Value::Null;
        for argument in &self.arguments {
            value = argument.evaluate(row, context)?;
            if value.is_null() && self.function != Function::First {
                return Ok(());
            }
        }
        state.count += 1;
        match self.function {
            Function::Count => Ok(()),
            Function::Sum | Function::Average => state.add(&value, context),
            Function::Min | Function::Max | Function::First => {
                match (self.function, value.compare(&state.value, context)?) {
                    (_, None)
                    | (Function::Min, Some(Ordering::Less))
                    | (Function::Max, Some(Ordering::Greater)) => state.choose(value, context),
                    _ => Ok(()),
                }
            }
        }
    }

    /// Appends the aggregate's columns to a group's row.
    pub(super) fn finish(&self, state: State, row: &mut Vec<Value<'static>>) -> Result<(), Error> {
        if matches!(self.function, Function::Count | Function::Average) {
            row.push(Value::Int(state.count.into()));
        }
        match (self.function, state.value) {
            (Function::Count, _) => {}
            // TinySQL takes any sum of integers for a signed one.
            (Function::Sum | Function::Average, Value::Int(sum)) if i64::try_from(sum).is_err() => {
                return Err(Error::overflow("BIGINT", format_args!("sum = {sum}")));
            }
            (_, value) => row.push(value),
        }
        Ok(())
    }
}
