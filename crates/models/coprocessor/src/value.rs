//! SQL values, and MySQL's rules for converting and comparing them.
//!
//! TinySQL inserts no casts into its plans, so any function can get an operand of any type.

use std::borrow::Cow;
use std::cmp::Ordering;

use crate::context::Context;
use crate::error::Error;

/// Parsing a byte of a number takes about as long as comparing this many bytes.
const PARSE_WORK: usize = 8;

/// A value. The order is that of `ORDER BY` among values of one type, with NULL first.
#[derive(Clone, Debug)]
pub(crate) enum Value<'a> {
    Null,
    /// A signed or an unsigned integer of 64 bits. The wider type holds both, so mixing them needs no special cases.
    Int(i128),
    Real(f64),
    /// A string. Strings compare as bytes.
    Bytes(Cow<'a, [u8]>),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Type {
    Null,
    Int,
    Real,
    Bytes,
}

impl<'a> Value<'a> {
    /// The value of a condition, where `None` is unknown.
    pub(crate) fn from_truth(truth: Option<bool>) -> Self {
        truth.map_or(Self::Null, |truth| Self::Int(truth.into()))
    }

    pub(crate) fn value_type(&self) -> Type {
        match self {
            Self::Null => Type::Null,
            Self::Int(_) => Type::Int,
            Self::Real(_) => Type::Real,
            Self::Bytes(_) => Type::Bytes,
        }
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// The length of a string, and 0 for other values.
    pub(crate) fn string_bytes(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            _ => 0,
        }
    }

    pub(crate) fn borrowed(&self) -> Value<'_> {
        match self {
            Self::Bytes(bytes) => Value::Bytes(Cow::Borrowed(bytes)),
            other => other.clone(),
        }
    }

    pub(crate) fn into_owned(self) -> Value<'static> {
        match self {
            Self::Null => Value::Null,
            Self::Int(int) => Value::Int(int),
            Self::Real(real) => Value::Real(real),
            Self::Bytes(bytes) => Value::Bytes(Cow::Owned(bytes.into_owned())),
        }
    }

    /// Whether the value is true, which any number but zero is. `None` for NULL.
    pub(crate) fn truth(&self, context: &mut Context) -> Result<Option<bool>, Error> {
        match self {
            Self::Int(int) => Ok(Some(*int != 0)),
            other => Ok(other.to_real(context)?.map(|real| real != 0.0)),
        }
    }

    pub(crate) fn to_real(&self, context: &mut Context) -> Result<Option<f64>, Error> {
        Ok(match self {
            Self::Null => None,
            Self::Int(int) => Some(*int as f64),
            Self::Real(real) => Some(*real),
            Self::Bytes(text) => {
                context.work(text.len() * PARSE_WORK)?;
                let (real, is_whole) = parse_real(text);
                if !is_whole {
                    context.truncated(text)?;
                }
                Some(real)
            }
        })
    }

    pub(crate) fn to_int(&self, context: &mut Context) -> Result<Option<i128>, Error> {
        if let Self::Int(int) = self {
            return Ok(Some(*int));
        }
        let rounded = |real: f64| match real.round() as i128 {
            int if (i64::MIN.into()..=u64::MAX.into()).contains(&int) => Ok(int),
            _ => Err(Error::overflow("BIGINT", format_args!("{real:e}"))),
        };
        self.to_real(context)?.map(rounded).transpose()
    }

    pub(crate) fn into_bytes(self) -> Option<Cow<'a, [u8]>> {
        let text = match self {
            Self::Null => return None,
            Self::Bytes(bytes) => return Some(bytes),
            Self::Int(int) => int.to_string(),
            Self::Real(real) if real == 0.0 || (1e-15..1e15).contains(&real.abs()) => real.to_string(),
            Self::Real(real) => format!("{real:e}"),
        };
        Some(text.into_bytes().into())
    }

    /// Converts the value to a type. NULL stays NULL.
    pub(crate) fn convert(self, to: Type, context: &mut Context) -> Result<Self, Error> {
        let converted = match to {
            Type::Null => None,
            Type::Int => self.to_int(context)?.map(Self::Int),
            Type::Real => self.to_real(context)?.map(Self::Real),
            Type::Bytes => self.into_bytes().map(Self::Bytes),
        };
        Ok(converted.unwrap_or(Self::Null))
    }

    /// Compares as SQL's operators do: values of different types as reals, and NULL with nothing.
    pub(crate) fn compare(&self, other: &Self, context: &mut Context) -> Result<Option<Ordering>, Error> {
        if self.is_null() || other.is_null() {
            return Ok(None);
        }
        if self.value_type() == other.value_type() {
            context.work(self.string_bytes().min(other.string_bytes()))?;
            return Ok(Some(self.cmp(other)));
        }
        Ok(self.to_real(context)?.partial_cmp(&other.to_real(context)?))
    }
}

impl Ord for Value<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Int(left), Self::Int(right)) => left.cmp(right),
            // Adding zero turns -0.0 into 0.0.
            (Self::Real(left), Self::Real(right)) => (left + 0.0).total_cmp(&(right + 0.0)),
            (Self::Bytes(left), Self::Bytes(right)) => left.cmp(right),
            _ => self.value_type().cmp(&other.value_type()),
        }
    }
}

impl PartialOrd for Value<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Value<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Value<'_> {}

/// The number at the start of a string, or 0, and whether nothing but white space was left out.
fn parse_real(text: &[u8]) -> (f64, bool) {
    let text = text.trim_ascii();
    let after_one_of =
        |at: usize, bytes: &[u8]| at + usize::from(text.get(at).is_some_and(|byte| bytes.contains(byte)));
    let after_digits = |at: usize| at + text[at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let mut end = after_digits(after_one_of(after_digits(after_one_of(0, b"+-")), b"."));
    if matches!(text.get(end), Some(b'e' | b'E')) {
        let exponent = after_one_of(end + 1, b"+-");
        if after_digits(exponent) > exponent {
            end = after_digits(exponent);
        }
    }
    match str::from_utf8(&text[..end]).map(str::parse::<f64>) {
        Ok(Ok(real)) => (
            real.clamp(f64::MIN, f64::MAX),
            end == text.len() && real.is_finite(),
        ),
        _ => (0.0, text.is_empty()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_string_is_the_number_at_its_start() {
        let cases = [
            ("", 0.0, true),
            (" 7 ", 7.0, true),
            ("-1.5e2", -150.0, true),
            ("+.5", 0.5, true),
            ("5.", 5.0, true),
            ("12abc", 12.0, false),
            ("1e", 1.0, false),
            ("1e+", 1.0, false),
            ("1.2.3", 1.2, false),
            (".", 0.0, false),
            ("-e5", 0.0, false),
            ("inf", 0.0, false),
            ("1e999", f64::MAX, false),
        ];
        for (text, real, is_whole) in cases {
            assert_eq!(parse_real(text.as_bytes()), (real, is_whole), "{text:?}");
        }
    }

    #[test]
    fn numbers_become_strings_as_in_mysql() {
        let cases = [
            (Value::Int(u64::MAX.into()), "18446744073709551615"),
            (Value::Real(7.0), "7"),
            (Value::Real(-0.25), "-0.25"),
            (Value::Real(1e100), "1e100"),
        ];
        for (value, text) in cases {
            assert_eq!(value.into_bytes().unwrap(), text.as_bytes());
        }
    }
}
