//! The expressions of APPLY and FILTER. They are computed from the *columns* of one row of a result.
//!
//! Arithmetic on an absent value gives an absent one, and such a value is neither less nor greater than another. So a document
//! that lacks a field does not fail a whole aggregation.

mod functions;

use std::cmp::Ordering;

use self::functions::Function;
use crate::error::{Refusal, refuse, shown};
use crate::number::{self, float};
use crate::scanner::Scanner;
use crate::text::unescaped;
use crate::value::Value;

/// The binary operators, from those that bind least. All group from the left.
const LEVELS: [&[&str]; 6] = [
    &["||"],
    &["&&"],
    &["==", "!=", "<=", ">=", "<", ">"],
    &["+", "-"],
    &["*", "/", "%"],
    &["^"],
];
/// `!` applies to an expression of this level.
const COMPARISONS: usize = 2;

#[derive(Debug)]
pub(crate) enum Expression {
    Constant(Value),
    Column(usize),
    Not(Box<Expression>),
    /// Operands of one level, each but the first with its operator. A long sum is so no deep tree.
    Chain(Box<Expression>, Vec<(&'static str, Expression)>),
    Call(&'static Function, Vec<Expression>),
}

/// What has been computed for one row, as the bytes of all values, also intermediate ones.
#[derive(Debug, Default)]
pub(crate) struct Work(pub(crate) usize);

impl Work {
    /// Nothing can interrupt the work on a row.
    const MAX: usize = 32 << 20;

    pub(crate) fn add(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.0 += bytes;
        if self.0 > Self::MAX {
            refuse!(
                "ERR the expressions and groups of one row take more than {} MiB of values",
                Self::MAX >> 20
            );
        }
        Ok(())
    }
}

/// Finds the column of a property.
type ColumnOf<'a> = dyn FnMut(&[u8]) -> Result<usize, Refusal> + 'a;

impl Expression {
    pub(crate) fn parse(text: &[u8], column_of: &mut ColumnOf<'_>) -> Result<Self, Refusal> {
        let mut parser = Parser {
            text: Scanner::new(text),
            column_of,
        };
        let expression = parser.level(0)?;
        parser.text.skip_spaces();
        if parser.text.rest().is_empty() {
            Ok(expression)
        } else {
            Err(parser.text.syntax_error())
        }
    }

    pub(crate) fn evaluate(&self, row: &[Value], work: &mut Work) -> Result<Value, Refusal> {
        let value = match self {
            Self::Constant(value) => Ok(value.clone()),
            Self::Column(column) => Ok(row[*column].clone()),
            Self::Not(inner) => Ok((!inner.evaluate(row, work)?.is_true()).into()),
            Self::Chain(first, rest) => {
                rest.iter()
                    .try_fold(first.evaluate(row, work)?, |left, (operator, right)| {
                        Ok(match *operator {
                            "||" => (left.is_true() || right.evaluate(row, work)?.is_true()).into(),
                            "&&" => (left.is_true() && right.evaluate(row, work)?.is_true()).into(),
                            _ => apply(operator, &left, &right.evaluate(row, work)?)?,
                        })
                    })
            }
            Self::Call(function, arguments) => {
                function.call(arguments.iter().map(|argument| argument.evaluate(row, work)))
            }
        }?;
        work.add(value.bytes())?;
        Ok(value)
    }
}

fn apply(operator: &str, left: &Value, right: &Value) -> Result<Value, Refusal> {
    let holds = |test: fn(Ordering) -> bool| Ok(compare(left, right).is_some_and(test).into());
    let compute = |operation: fn(f64, f64) -> f64| match left.as_number().zip(right.as_number()) {
        Some((left, right)) => Ok(Value::Number(operation(left, right))),
        None if left.is_absent() || right.is_absent() => Ok(Value::Missing),
        None => refuse!("Could not convert value to a number"),
    };
    match operator {
        "==" => holds(Ordering::is_eq),
        "!=" => Ok((compare(left, right) != Some(Ordering::Equal)).into()),
        "<=" => holds(Ordering::is_le),
        ">=" => holds(Ordering::is_ge),
        "<" => holds(Ordering::is_lt),
        ">" => holds(Ordering::is_gt),
        "+" => compute(|left, right| left + right),
        "-" => compute(|left, right| left - right),
        "*" => compute(|left, right| left * right),
        "/" => compute(|left, right| if right == 0.0 { f64::NAN } else { left / right }),
        "%" => compute(|left, right| libm::fmod(left.trunc(), right.trunc())),
        _ => compute(libm::pow),
    }
}

/// A text is compared with a number as a number.
fn compare(left: &Value, right: &Value) -> Option<Ordering> {
    match (left, right) {
        (Value::Number(_), _) | (_, Value::Number(_)) => left.as_number()?.partial_cmp(&right.as_number()?),
        _ if left.is_absent() != right.is_absent() => None,
        _ => Some(left.cmp(right)),
    }
}

struct Parser<'a, 'c> {
    text: Scanner<'a>,
    column_of: &'a mut ColumnOf<'c>,
}

impl Parser<'_, '_> {
    fn level(&mut self, level: usize) -> Result<Expression, Refusal> {
        let Some(operators) = LEVELS.get(level) else {
            return self.operand();
        };
        let (first, mut rest) = (self.level(level + 1)?, Vec::new());
        while let Some(operator) = operators.iter().find(|operator| self.text.eat(operator)) {
            rest.push((*operator, self.level(level + 1)?));
        }
        Ok(if rest.is_empty() {
            first
        } else {
            Expression::Chain(Box::new(first), rest)
        })
    }

    fn nested(&mut self, level: usize) -> Result<Expression, Refusal> {
        self.text.descend()?;
        let inner = self.level(level);
        self.text.ascend();
        inner
    }

    fn operand(&mut self) -> Result<Expression, Refusal> {
        self.text.widen()?;
        self.text.skip_spaces();
        if let Some(sign) = ["-", "+"].into_iter().find(|sign| self.text.eat_here(sign)) {
            let zero = Box::new(Expression::Constant(Value::Number(0.0)));
            return Ok(Expression::Chain(zero, vec![(sign, self.nested(LEVELS.len())?)]));
        }
        if self.text.eat_here("!") {
            return Ok(Expression::Not(Box::new(self.nested(COMPARISONS)?)));
        }
        if self.text.eat_here("(") {
            let inner = self.nested(0)?;
            return self.text.expect(")").map(|()| inner);
        }
        if self.text.eat_here("@") {
            return match self.text.word() {
                [] => Err(self.text.syntax_error()),
                name => (self.column_of)(&unescaped(name)).map(Expression::Column),
            };
        }
        let digits = number::length_at_start(self.text.rest());
        match self.text.rest() {
            [b'"' | b'\'', ..] => Ok(Expression::Constant(Value::from(&*unescaped(
                self.text.quoted()?,
            )))),
            _ if digits > 0 => Ok(Expression::Constant(
                float(self.text.take(digits)).map_or(Value::Null, Value::Number),
            )),
            _ => self.named(),
        }
    }

    /// A call, NULL or INF.
    fn named(&mut self) -> Result<Expression, Refusal> {
        let (start, name) = (self.text.at, self.text.word());
        if name.is_empty() || !self.text.eat("(") {
            return match &*name.to_ascii_lowercase() {
                b"null" => Ok(Expression::Constant(Value::Null)),
                b"inf" => Ok(Expression::Constant(Value::Number(f64::INFINITY))),
                _ => {
                    self.text.at = start;
                    Err(self.text.syntax_error())
                }
            };
        }
        let Some(function) = Function::named(name) else {
            refuse!("Unknown function name '{}'", shown(name));
        };
        let mut arguments = vec![self.nested(0)?];
        while self.text.eat(",") {
            arguments.push(self.nested(0)?);
        }
        self.text.expect(")")?;
        function.check_arity(arguments.len())?;
        Ok(Expression::Call(function, arguments))
    }
}
