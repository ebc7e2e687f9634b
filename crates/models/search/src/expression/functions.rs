//! The functions of expressions. Times are seconds since the Unix epoch, in UTC.

use std::fmt::Write as _;
use std::ops::RangeInclusive;

use chrono::format::{Parsed, StrftimeItems};
use chrono::{DateTime, Datelike, NaiveTime, Utc};

use crate::error::{Refusal, refuse, shown};
use crate::geo::Place;
use crate::value::Value;

/// The most that the arguments of one call may have together. Without it, each step of an aggregation could double a text.
const ARGUMENT_BYTES_MAX: usize = 4 << 20;
/// The most pieces of a text that is split, and the longest format of a time.
const PIECES_MAX: usize = 1024;

const TIME_FORMAT: &str = "%FT%TZ";

#[derive(Debug)]
pub(crate) struct Function {
    name: &'static str,
    arity: RangeInclusive<usize>,
    body: Body,
}

#[derive(Debug)]
enum Body {
    /// Gives NaN for anything else than a number.
    OfNumber(fn(f64) -> f64),
    /// These give null if an argument has the wrong type.
    OfTime(fn(DateTime<Utc>) -> i64),
    Partial(fn(&[Value]) -> Option<Value>),
    Fallible(fn(&[Value]) -> Result<Value, Refusal>),
}

const fn function(name: &'static str, arity: RangeInclusive<usize>, body: Body) -> Function {
    Function { name, arity, body }
}

static FUNCTIONS: [Function; 30] = [
    function("abs", 1..=1, Body::OfNumber(f64::abs)),
    function("ceil", 1..=1, Body::OfNumber(f64::ceil)),
    function("floor", 1..=1, Body::OfNumber(f64::floor)),
    function("sqrt", 1..=1, Body::OfNumber(f64::sqrt)),
    function("exp", 1..=1, Body::OfNumber(libm::exp)),
    function("log", 1..=1, Body::OfNumber(libm::log)),
    function("log2", 1..=1, Body::OfNumber(libm::log2)),
    function("minute", 1..=1, Body::OfTime(|time| start_of(time, 60))),
    function("hour", 1..=1, Body::OfTime(|time| start_of(time, 3600))),
    function("day", 1..=1, Body::OfTime(|time| start_of(time, 86_400))),
    function(
        "month",
        1..=1,
        Body::OfTime(|time| start_of(time, 86_400) - i64::from(time.day0()) * 86_400),
    ),
    function(
        "dayofweek",
        1..=1,
        Body::OfTime(|time| time.weekday().num_days_from_sunday().into()),
    ),
    function("dayofmonth", 1..=1, Body::OfTime(|time| time.day().into())),
    function("dayofyear", 1..=1, Body::OfTime(|time| time.ordinal0().into())),
    function("monthofyear", 1..=1, Body::OfTime(|time| time.month0().into())),
    function("year", 1..=1, Body::OfTime(|time| time.year().into())),
    function("timefmt", 1..=2, Body::Partial(format_time)),
    function("parsetime", 2..=2, Body::Partial(parse_time)),
    function(
        "upper",
        1..=1,
        Body::Partial(|values| Some(text(&values[0])?.to_ascii_uppercase()[..].into())),
    ),
    function(
        "lower",
        1..=1,
        Body::Partial(|values| Some(text(&values[0])?.to_ascii_lowercase()[..].into())),
    ),
    function(
        "strlen",
        1..=1,
        Body::Partial(|values| Some(Value::Number(text(&values[0])?.len() as f64))),
    ),
    function(
        "startswith",
        2..=2,
        Body::Partial(|values| Some(text(&values[0])?.starts_with(text(&values[1])?).into())),
    ),
    function("contains", 2..=2, Body::Partial(count_occurrences)),
    function("substr", 3..=3, Body::Partial(substring)),
    function("split", 1..=3, Body::Partial(split)),
    function("format", 1..=PIECES_MAX, Body::Fallible(format)),
    function("geodistance", 2..=4, Body::Partial(distance)),
    function(
        "exists",
        1..=1,
        Body::Partial(|values| Some((!values[0].is_absent()).into())),
    ),
    function(
        "to_number",
        1..=1,
        Body::Partial(|values| values[0].as_number().map(Value::Number)),
    ),
    function(
        "to_str",
        1..=1,
        Body::Partial(|values| values[0].as_text().map(Value::Text)),
    ),
];

impl Function {
    pub(super) fn named(name: &[u8]) -> Option<&'static Self> {
        FUNCTIONS
            .iter()
            .find(|function| name.eq_ignore_ascii_case(function.name.as_bytes()))
    }

    pub(super) fn check_arity(&self, count: usize) -> Result<(), Refusal> {
        if !self.arity.contains(&count) {
            refuse!("Invalid number of arguments for function '{}'", self.name);
        }
        Ok(())
    }

    pub(super) fn call(
        &self,
        arguments: impl Iterator<Item = Result<Value, Refusal>>,
    ) -> Result<Value, Refusal> {
        let (mut values, mut bytes) = (Vec::new(), 0);
        for value in arguments {
            bytes += values.push_mut(value?).bytes();
            if bytes > ARGUMENT_BYTES_MAX {
                refuse!(
                    "ERR the arguments of '{}' have more than {} MiB",
                    self.name,
                    ARGUMENT_BYTES_MAX >> 20
                );
            }
        }
        let result = match self.body {
            Body::OfNumber(body) => Some(Value::Number(values[0].as_number().map_or(f64::NAN, body))),
            Body::OfTime(body) => time(&values[0]).map(|time| Value::Number(body(time) as f64)),
            Body::Partial(body) => body(&values),
            Body::Fallible(body) => Some(body(&values)?),
        };
        Ok(result.unwrap_or(Value::Null))
    }
}

fn text(value: &Value) -> Option<&[u8]> {
    match value {
        Value::Text(text) => Some(text),
        _ => None,
    }
}

/// The argument at this position as a text, or the default if there is none.
fn text_or<'a>(values: &'a [Value], at: usize, default: &'a str) -> Option<&'a [u8]> {
    values.get(at).map_or(Some(default.as_bytes()), text)
}

fn time(value: &Value) -> Option<DateTime<Utc>> {
    DateTime::from_timestamp_secs(value.as_number().filter(|seconds| seconds.is_finite())?.floor() as i64)
}

fn start_of(time: DateTime<Utc>, seconds: i64) -> i64 {
    time.timestamp().div_euclid(seconds) * seconds
}

fn time_format(values: &[Value]) -> Option<StrftimeItems<'_>> {
    let format = text_or(values, 1, TIME_FORMAT).filter(|format| format.len() <= PIECES_MAX)?;
    str::from_utf8(format).ok().map(StrftimeItems::new)
}

fn format_time(values: &[Value]) -> Option<Value> {
    let mut formatted = String::new();
    write!(
        formatted,
        "{}",
        time(&values[0])?.format_with_items(time_format(values)?)
    )
    .ok()?;
    Some(Value::Text(formatted.into()))
}

fn parse_time(values: &[Value]) -> Option<Value> {
    let mut parsed = Parsed::new();
    chrono::format::parse(
        &mut parsed,
        str::from_utf8(text(&values[0])?).ok()?,
        time_format(values)?,
    )
    .ok()?;
    let seconds = parsed.timestamp().or_else(|| {
        let local = parsed
            .to_naive_date()
            .ok()?
            .and_time(parsed.to_naive_time().unwrap_or(NaiveTime::MIN));
        Some(local.and_utc().timestamp() - i64::from(parsed.offset().unwrap_or(0)))
    });
    Some(Value::Number(seconds? as f64))
}

fn count_occurrences(values: &[Value]) -> Option<Value> {
    let [whole, part] = [text(&values[0])?, text(&values[1])?].map(String::from_utf8_lossy);
    let count = match &*part {
        "" => whole.chars().count() + 1,
        part => whole.matches(part).count(),
    };
    Some(Value::Number(count as f64))
}

/// A negative offset counts from the end. A negative length leaves out so many bytes there.
fn substring(values: &[Value]) -> Option<Value> {
    let whole = text(&values[0])?;
    let within = |bytes: &[u8], number: f64| {
        (if number < 0.0 {
            number + bytes.len() as f64
        } else {
            number
        } as usize)
            .min(bytes.len())
    };
    let rest = &whole[within(whole, values[1].as_number()?)..];
    Some(rest[..within(rest, values[2].as_number()?)].into())
}

fn split(values: &[Value]) -> Option<Value> {
    let set_of = |bytes: &[u8]| -> [bool; 256] { std::array::from_fn(|byte| bytes.contains(&(byte as u8))) };
    let (separators, stripped) = (set_of(text_or(values, 1, ",")?), set_of(text_or(values, 2, " ")?));
    let is_kept = |byte: &u8| !stripped[usize::from(*byte)];
    let pieces = text(&values[0])?.split(|byte| separators[usize::from(*byte)]);
    let pieces = pieces.filter_map(|piece| {
        Some(piece[piece.iter().position(is_kept)?..=piece.iter().rposition(is_kept)?].into())
    });
    Some(Value::List(pieces.take(PIECES_MAX).collect()))
}

fn format(values: &[Value]) -> Result<Value, Refusal> {
    let (mut rest, mut arguments, mut formatted) = (
        text(&values[0]).unwrap_or_default(),
        values[1..].iter(),
        Vec::new(),
    );
    while let Some(byte) = rest.split_off_first() {
        match (byte, rest.split_off(..usize::from(*byte == b'%'))) {
            (b'%', Some(b"s")) => match arguments.next() {
                Some(value) => formatted.extend_from_slice(value.as_text().as_deref().unwrap_or(b"(null)")),
                None => refuse!("Not enough arguments for format"),
            },
            (_, Some(b"" | b"%")) => formatted.push(*byte),
            (_, other) => refuse!("Unknown format specifier `%{}`", shown(other.unwrap_or_default())),
        }
    }
    Ok(Value::Text(formatted.into()))
}

/// In metres, to the centimetre. Each of the two places is a text, or a longitude and a latitude.
fn distance(mut values: &[Value]) -> Option<Value> {
    let mut place = || {
        let first = values.split_off_first()?;
        (text(first).and_then(Place::parse))
            .or_else(|| Place::new(first.as_number()?, values.split_off_first()?.as_number()?))
    };
    Some(Value::Number(
        (place()?.metres_to(place()?) * 100.0).round() / 100.0,
    ))
}
