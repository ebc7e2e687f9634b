//! INCREX: an increment within bounds that also sets the key's deadline, as a rate limiter needs it.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails.

use bytes::Bytes;
use quorate_proto::{Expiry, ReplyWriter};

use super::Time;
use crate::commands::{Args, Done, Failure, Function, commands};
use crate::keys::{Class, Keys};
use crate::text::{decimal, integer};

commands! {
    for Function { group: "string", acl: "string" }

    /// Increment the number in a key within bounds, and set its expiration
    "increx" "key [increment(BYFLOAT float:float | BYINT integer:int)] [saturate:SATURATE] [LBOUND lowerbound] \
              [UBOUND upperbound] [expiration(EX seconds:int | PX milliseconds:int | EXAT unix-time-seconds:time | \
              PXAT unix-time-milliseconds:time | PERSIST)] [ENX]" => increment {
        arity: -2, flags: "write denyoom fast", keys: &[key(1, "RW access update")], order: Plain,
        added: Redis8Behavior, since: "8.8.0", complexity: "O(1)",
    }
}

/// The increment, and the lowest and highest result that is allowed.
#[derive(Clone, Copy)]
enum Step {
    Integer(i64, [i64; 2]),
    Float(f64, [f64; 2]),
}

/// What an increment comes to, as decimal texts.
struct Sum {
    value: String,
    added: String,
    /// The sum is out of bounds, so the key stays as it is.
    is_refused: bool,
}

struct Options {
    step: Step,
    /// SATURATE: a sum that is out of bounds becomes the nearest bound.
    saturates: bool,
    expiry: Option<Expiry>,
    persists: bool,
    /// ENX: a key that has a deadline keeps it.
    keeps_deadline: bool,
}

impl Options {
    fn parse(args: &Args<'_>, now_ms: u64) -> Result<Self, Failure> {
        let (mut step, mut bounds, mut time) = (None, [None; 2], None);
        let (mut saturates, mut keeps_deadline, mut at) = (false, false, 2);
        while at < args.len() {
            let has = |word| args.is(at, word) && at + 1 < args.len();
            let mut taken = 2;
            if has("byint") && step.is_none() {
                step = Some(Step::Integer(
                    whole(args.get(at + 1)?, "Increment")?,
                    [i64::MIN, i64::MAX],
                ));
            } else if has("byfloat") && step.is_none() {
                let delta = float(args.get(at + 1)?, "Increment")?;
                if delta.is_infinite() {
                    return Err(Failure::new("ERR BYFLOAT increment cannot be Infinity"));
                }
                step = Some(Step::Float(delta, [f64::MIN, f64::MAX]));
            } else if has("lbound") && bounds[0].is_none() {
                bounds[0] = Some(args.get(at + 1)?);
            } else if has("ubound") && bounds[1].is_none() {
                bounds[1] = Some(args.get(at + 1)?);
            } else if args.is(at, "saturate") && !saturates {
                (saturates, taken) = (true, 1);
            } else if args.is(at, "enx") && !keeps_deadline && time != Some(Time::Persist) {
                (keeps_deadline, taken) = (true, 1);
            } else {
                match Time::parse(args, at, None).filter(|_| time.is_none()) {
                    Some(unit @ Time::Unit(..)) => time = Some(unit),
                    Some(Time::Persist) if !keeps_deadline => (time, taken) = (Some(Time::Persist), 1),
                    _ => return Err(Failure::SYNTAX),
                }
            }
            at += taken;
        }
        let step = match step.unwrap_or(Step::Integer(1, [i64::MIN, i64::MAX])) {
            Step::Integer(delta, widest) => Step::Integer(delta, parse_bounds(bounds, widest, whole)?),
            Step::Float(delta, widest) => Step::Float(delta, parse_bounds(bounds, widest, float)?),
        };
        let expiry = match time {
            Some(Time::Unit(unit, at)) => Some(unit.positive(args, at, now_ms)?),
            _ if keeps_deadline => return Err(Failure::new("ERR ENX flag requires an expiration")),
            _ => None,
        };
        Ok(Self {
            step,
            saturates,
            expiry,
            persists: time == Some(Time::Persist),
            keeps_deadline,
        })
    }

    fn add_to(&self, stored: &[u8]) -> Result<Sum, Failure> {
        let refused = |value| Sum {
            value,
            added: "0".to_owned(),
            is_refused: true,
        };
        let (value, added) = match self.step {
            Step::Integer(delta, [lowest, highest]) => {
                let before = integer::parse(stored).ok_or(Failure::NOT_AN_INTEGER)?;
                let sum = before.saturating_add(delta).clamp(lowest, highest);
                if before.checked_add(delta) != Some(sum) && !self.saturates {
                    return Ok(refused(before.to_string()));
                }
                let added = sum.checked_sub(before);
                let added = added.ok_or(Failure::new("ERR applied increment would overflow"))?;
                (sum.to_string(), added.to_string())
            }
            Step::Float(delta, [lowest, highest]) => {
                let add = |text: &[u8], delta| decimal::add(text, delta).map_err(|error| error.to_string());
                let before = decimal::argument(stored).ok_or(Failure::NOT_A_FLOAT)?;
                // The bounds apply to the decimal sum, so that 0.1 + 0.2 is within a bound of 0.3.
                let exact = add(stored, delta).ok();
                let sum = exact.as_ref().and_then(|text| text.parse().ok());
                let sum: f64 = sum.unwrap_or(before + delta);
                match exact.filter(|_| (lowest..=highest).contains(&sum)) {
                    Some(value) => (value, add(b"0", delta)?),
                    None if self.saturates => {
                        let value = add(b"0", sum.clamp(lowest, highest))?;
                        let added = decimal::difference(value.as_bytes(), stored);
                        (value, added.map_err(|error| error.to_string())?)
                    }
                    None => return Ok(refused(add(stored, 0.0)?)),
                }
            }
        };
        Ok(Sum {
            value,
            added,
            is_refused: false,
        })
    }
}

fn whole(text: &[u8], what: &str) -> Result<i64, Failure> {
    integer::parse(text).ok_or_else(|| format!("ERR {what} is not an integer or out of range").into())
}

fn float(text: &[u8], what: &str) -> Result<f64, Failure> {
    decimal::argument(text).ok_or_else(|| format!("ERR {what} is not a valid float").into())
}

fn parse_bounds<N: Copy + PartialOrd>(
    given: [Option<&Bytes>; 2],
    widest: [N; 2],
    parse: fn(&[u8], &str) -> Result<N, Failure>,
) -> Result<[N; 2], Failure> {
    let lowest = given[0].map_or(Ok(widest[0]), |text| parse(text, "LBOUND"))?;
    let highest = given[1].map_or(Ok(widest[1]), |text| parse(text, "UBOUND"))?;
    if lowest > highest {
        return Err(Failure::new("ERR LBOUND can't be greater than UBOUND"));
    }
    Ok([lowest, highest])
}

fn increment(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (key, options) = (args.get(1)?, Options::parse(args, keys.now_ms())?);
    let old = keys.string(key)?;
    let sum = options.add_to(match &old {
        None => b"0",
        // No number is that long.
        Some(stored) if stored.is_chunked => b"",
        Some(stored) => &stored.payload,
    })?;
    let is_float = matches!(options.step, Step::Float(..));
    reply.array(2);
    for text in [&sum.value, &sum.added] {
        match integer::parse(text.as_bytes()).filter(|_| !is_float) {
            Some(number) => reply.int(number),
            None => reply.number(text),
        }
    }
    if sum.is_refused {
        return Ok(());
    }
    let before_ms = old.as_ref().and_then(|old| old.deadline_ms);
    let expiry = options
        .expiry
        .filter(|_| !options.keeps_deadline || before_ms.is_none());
    let (deadline_ms, event) = match expiry.map(|expiry| keys.future_ms(expiry)) {
        Some(None) => {
            let was_there = keys.delete(key)?;
            keys.notify_stored(key, was_there, None);
            return Ok(());
        }
        Some(deadline_ms) => (deadline_ms, Some("expire")),
        None if options.persists => (None, before_ms.and(Some("persist"))),
        None => (before_ms, None),
    };
    let encoded = keys.encode(deadline_ms, sum.value.as_bytes());
    keys.replace(key, keys.at(key), old.as_ref(), deadline_ms, encoded);
    keys.notify(
        Class::String,
        if is_float { "incrbyfloat" } else { "incrby" },
        key,
    );
    if let Some(event) = event {
        keys.notify(Class::Generic, event, key);
    }
    Ok(())
}
