//! Arithmetic in SQL expressions. A result that its type cannot hold is an SQL error, as in MySQL.

use crate::context::Context;
use crate::error::Error;
use crate::value::Value;

/// An operator that exists for both integers and reals.
#[derive(Clone, Copy)]
pub(crate) enum Operator {
    Add,
    Subtract,
    Multiply,
}

impl Operator {
    /// Each operand has its own signedness, and `is_unsigned` is that of the result.
    pub(super) fn on_ints(
        self,
        left: &Value<'_>,
        right: &Value<'_>,
        is_unsigned: bool,
        context: &mut Context,
    ) -> Result<Value<'static>, Error> {
        let (Some(left), Some(right)) = (left.to_int(context)?, right.to_int(context)?) else {
            return Ok(Value::Null);
        };
        let (result, symbol) = match self {
            Self::Add => (left + right, '+'),
            Self::Subtract => (left - right, '-'),
            Self::Multiply => (left.saturating_mul(right), '*'),
        };
        let (fits, sql_type) = if is_unsigned {
            (u64::try_from(result).is_ok(), "BIGINT UNSIGNED")
        } else {
            (i64::try_from(result).is_ok(), "BIGINT")
        };
        if !fits {
            return Err(Error::overflow(
                sql_type,
                format_args!("({left} {symbol} {right})"),
            ));
        }
        Ok(Value::Int(result))
    }

    pub(super) fn on_reals(
        self,
        left: &Value<'_>,
        right: &Value<'_>,
        context: &mut Context,
    ) -> Result<Value<'static>, Error> {
        let (Some(left), Some(right)) = (left.to_real(context)?, right.to_real(context)?) else {
            return Ok(Value::Null);
        };
        match self {
            Self::Add => finite(left + right, left, '+', right),
            Self::Subtract => finite(left - right, left, '-', right),
            Self::Multiply => finite(left * right, left, '*', right),
        }
    }
}

pub(super) fn divide(
    left: &Value<'_>,
    right: &Value<'_>,
    context: &mut Context,
) -> Result<Value<'static>, Error> {
    let (Some(left), Some(right)) = (left.to_real(context)?, right.to_real(context)?) else {
        return Ok(Value::Null);
    };
    if right == 0.0 {
        context.divided_by_zero();
        return Ok(Value::Null);
    }
    finite(left / right, left, '/', right)
}

fn finite(result: f64, left: f64, symbol: char, right: f64) -> Result<Value<'static>, Error> {
    if !result.is_finite() {
        return Err(Error::overflow(
            "DOUBLE",
            format_args!("({left:?} {symbol} {right:?})"),
        ));
    }
    Ok(Value::Real(result))
}
