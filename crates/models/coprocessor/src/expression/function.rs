//! The scalar functions that TinySQL, the SQL server, has its store evaluate. Their logic is three-valued: NULL
//! stands for unknown.

use std::cmp::Ordering;

use super::Expression;
use super::arithmetic::{self, Operator};
use crate::context::Context;
use crate::error::Error;
use crate::messages::{Expr, UNSIGNED_FLAG};
use crate::value::{Type, Value};

pub(crate) enum Function {
    /// The operands' own types decide how they are compared, so the signatures for all types are the same function.
    Compare(fn(Ordering) -> bool),
    IntArithmetic {
        operator: Operator,
        is_unsigned: bool,
    },
    RealArithmetic(Operator),
    Divide,
    And,
    Or,
    Not,
    IsNull,
    /// The constants of the list that have one type, sorted. The other items remain arguments.
    In(Vec<Value<'static>>),
    IfNull(Type),
    If(Type),
    Length,
}

impl Function {
    /// The function with the expression's signature, if it has the right number of arguments.
    pub(super) fn new(expr: &Expr) -> Result<Self, Error> {
        let is_unsigned = expr
            .field_type
            .as_ref()
            .is_some_and(|result| result.flag & UNSIGNED_FLAG != 0);
        let int = |operator, is_unsigned| Self::IntArithmetic {
            operator,
            is_unsigned,
        };
        let function = match expr.sig {
            100 | 101 | 103 => Self::Compare(Ordering::is_lt),
            110 | 111 | 113 => Self::Compare(Ordering::is_le),
            120 | 121 | 123 => Self::Compare(Ordering::is_gt),
            130 | 131 | 133 => Self::Compare(Ordering::is_ge),
            140 | 141 | 143 => Self::Compare(Ordering::is_eq),
            150 | 151 | 153 => Self::Compare(Ordering::is_ne),
            200 => Self::RealArithmetic(Operator::Add),
            203 => int(Operator::Add, is_unsigned),
            204 => Self::RealArithmetic(Operator::Subtract),
            207 => int(Operator::Subtract, is_unsigned),
            208 => Self::RealArithmetic(Operator::Multiply),
            210 => int(Operator::Multiply, false),
            211 => Self::Divide,
            218 => int(Operator::Multiply, true),
            3101 => Self::And,
            3102 => Self::Or,
            3104 | 3106 => Self::Not,
            3113 | 3114 | 3116 => Self::IsNull,
            4001 | 4002 | 4004 => Self::In(Vec::new()),
            4101 => Self::IfNull(Type::Int),
            4102 => Self::IfNull(Type::Real),
            4104 => Self::IfNull(Type::Bytes),
            4107 => Self::If(Type::Int),
            4108 => Self::If(Type::Real),
            4110 => Self::If(Type::Bytes),
            7029 => Self::Length,
            other => return Err(Error::unsupported("function", other)),
        };
        let count = expr.children.len();
        let is_right_count = match function {
            Self::Not | Self::IsNull | Self::Length => count == 1,
            Self::If(_) => count == 3,
            Self::In(_) => count >= 1,
            _ => count == 2,
        };
        if !is_right_count {
            return Err(Error::request(format_args!(
                "function {} cannot have {count} arguments",
                expr.sig
            )));
        }
        Ok(function)
    }

    /// Moves the constants of an `IN` list into the function, so that a long list costs a binary search for each row.
    pub(super) fn absorb_constants(&mut self, arguments: &mut Vec<Expression>) {
        let Self::In(sorted) = self else { return };
        for item in arguments.split_off(1) {
            match item {
                Expression::Constant(value)
                    if !value.is_null()
                        && sorted.first().unwrap_or(&value).value_type() == value.value_type() =>
                {
                    sorted.push(value);
                }
                other => arguments.push(other),
            }
        }
        sorted.sort_unstable();
    }

    /// Evaluates only the arguments that the result depends on, so that the others cause no errors or warnings.
    pub(super) fn evaluate<'a>(
        &self,
        arguments: &'a [Expression],
        row: &'a [Value<'_>],
        context: &mut Context,
    ) -> Result<Value<'a>, Error> {
        let first = arguments[0].evaluate(row, context)?;
        let argument = |at: usize, context: &mut Context| arguments[at].evaluate(row, context);
        match *self {
            Self::IsNull => Ok(Value::from_truth(Some(first.is_null()))),
            Self::And | Self::Or => {
                let decisive = Some(matches!(self, Self::Or));
                connect(decisive, &first, &arguments[1], row, context).map(Value::from_truth)
            }
            Self::IfNull(result) if first.is_null() => argument(1, context)?.convert(result, context),
            Self::IfNull(result) => first.convert(result, context),
            Self::If(result) => {
                let branch = if first.truth(context)? == Some(true) { 1 } else { 2 };
                argument(branch, context)?.convert(result, context)
            }
            _ if first.is_null() => Ok(Value::Null),
            Self::Compare(holds) => {
                let order = first.compare(&argument(1, context)?, context)?;
                Ok(Value::from_truth(order.map(holds)))
            }
            Self::IntArithmetic {
                operator,
                is_unsigned,
            } => operator.on_ints(&first, &argument(1, context)?, is_unsigned, context),
            Self::RealArithmetic(operator) => operator.on_reals(&first, &argument(1, context)?, context),
            Self::Divide => arithmetic::divide(&first, &argument(1, context)?, context),
            Self::Not => Ok(Value::from_truth(first.truth(context)?.map(|truth| !truth))),
            Self::In(ref sorted) => {
                is_in(&first, sorted, &arguments[1..], row, context).map(Value::from_truth)
            }
            Self::Length => Ok(first
                .into_bytes()
                .map_or(Value::Null, |text| Value::Int(text.len() as i128))),
        }
    }
}

/// `AND`, for which a false operand is decisive, or `OR`, for which a true one is.
fn connect(
    decisive: Option<bool>,
    left: &Value<'_>,
    right: &Expression,
    row: &[Value<'_>],
    context: &mut Context,
) -> Result<Option<bool>, Error> {
    let left = left.truth(context)?;
    if left == decisive {
        return Ok(decisive);
    }
    let right = right.truth(row, context)?;
    Ok(if right == decisive {
        decisive
    } else {
        left.and(right)
    })
}

fn is_in(
    wanted: &Value<'_>,
    sorted: &[Value<'_>],
    others: &[Expression],
    row: &[Value<'_>],
    context: &mut Context,
) -> Result<Option<bool>, Error> {
    // The order of the constants only helps to find a value of their own type.
    let candidates = if sorted
        .first()
        .is_some_and(|item| item.value_type() == wanted.value_type())
    {
        sorted
            .binary_search(wanted)
            .map_or(&[][..], |at| &sorted[at..=at])
    } else {
        sorted
    };
    for item in candidates {
        if wanted.compare(item, context)? == Some(Ordering::Equal) {
            return Ok(Some(true));
        }
    }
    let mut found = Some(false);
    for item in others {
        match wanted.compare(&item.evaluate(row, context)?, context)? {
            Some(Ordering::Equal) => return Ok(Some(true)),
            Some(_) => {}
            None => found = None,
        }
    }
    Ok(found)
}
