//! SQL expressions in a query plan: constants, columns and functions. They are checked once when the plan is
//! decoded, and then evaluated for each row.

mod arithmetic;
mod function;

use bytes::Bytes;

use self::function::Function;
use crate::codec::datum;
use crate::context::Context;
use crate::error::{Error, Limit};
use crate::messages::{Decoder, Expr};
use crate::value::Value;

pub(crate) enum Expression {
    Constant(Value<'static>),
    /// The column at this position in the executor's input.
    Column(usize),
    /// A `CHAR` column, padded with spaces to its declared length.
    PaddedColumn {
        position: usize,
        length: usize,
    },
    Call(Box<(Function, Vec<Expression>)>),
}

/// Makes the expressions of one executor.
pub(crate) struct Compiler<'a> {
    pub(crate) decoder: &'a mut Decoder,
    /// For each column of the executor's input, the length to which functions see it padded, if any.
    pub(crate) columns: Vec<Option<usize>>,
}

impl Compiler<'_> {
    pub(crate) fn compile(&mut self, message: Bytes) -> Result<Expression, Error> {
        self.nested(message, 1)
    }

    pub(crate) fn compile_all(&mut self, messages: Vec<Bytes>) -> Result<Vec<Expression>, Error> {
        messages
            .into_iter()
            .map(|message| self.compile(message))
            .collect()
    }

    fn nested(&mut self, message: Bytes, depth: usize) -> Result<Expression, Error> {
        const COLUMN: i32 = 201;
        const FUNCTION: i32 = 10_000;
        Limit::Depth.check(depth)?;
        let expr: Expr = self.decoder.decode(message)?;
        match expr.tp {
            COLUMN => self.column(&expr.val, depth),
            FUNCTION => {
                let mut function = Function::new(&expr)?;
                let mut arguments = Vec::with_capacity(expr.children.len());
                for child in expr.children {
                    arguments.push(self.nested(child, depth + 1)?);
                }
                function.absorb_constants(&mut arguments);
                Ok(Expression::Call(Box::new((function, arguments))))
            }
            _ => constant(&expr)
                .map(Expression::Constant)
                .map_err(Error::in_request),
        }
    }

    fn column(&self, position: &[u8], depth: usize) -> Result<Expression, Error> {
        let position = datum::int(position).map_err(Error::in_request)? as usize;
        match self.columns.get(position) {
            Some(&Some(length)) if depth > 1 => Ok(Expression::PaddedColumn { position, length }),
            Some(_) => Ok(Expression::Column(position)),
            None => Err(Error::request(
                "an expression names a column that its input lacks",
            )),
        }
    }
}

fn constant(expr: &Expr) -> Result<Value<'static>, Error> {
    Ok(match expr.tp {
        0 => Value::Null,
        1 => Value::Int(datum::int(&expr.val)?.into()),
        2 => Value::Int(datum::uint(&expr.val)?.into()),
        3 | 4 => Value::Real(datum::real(&expr.val)?),
        5 | 6 => Value::Bytes(expr.val.to_vec().into()),
        other => return Err(Error::unsupported("expression type", other)),
    })
}

impl Expression {
    /// The expression's value for a row, which must have the columns that it was compiled for.
    pub(crate) fn evaluate<'a>(
        &'a self,
        row: &'a [Value<'_>],
        context: &mut Context,
    ) -> Result<Value<'a>, Error> {
        match self {
            Self::Constant(value) => Ok(value.borrowed()),
            Self::Column(position) => Ok(row[*position].borrowed()),
            Self::PaddedColumn { position, length } => Ok(padded(row[*position].borrowed(), *length)),
            Self::Call(call) => call.0.evaluate(&call.1, row, context),
        }
    }

    /// Whether the expression is true for a row. `None` if it is NULL.
    pub(crate) fn truth(&self, row: &[Value<'_>], context: &mut Context) -> Result<Option<bool>, Error> {
        self.evaluate(row, context)?.truth(context)
    }
}

fn padded(mut value: Value<'_>, length: usize) -> Value<'_> {
    if let Value::Bytes(text) = &mut value
        // A character has at most four bytes, so a longer string needs no counting.
        && text.len() < 4 * length
    {
        let characters = String::from_utf8_lossy(text).chars().count();
        text.to_mut()
            .extend(std::iter::repeat_n(b' ', length.saturating_sub(characters)));
    }
    value
}
