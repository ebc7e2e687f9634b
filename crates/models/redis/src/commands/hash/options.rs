//! Parses the arguments of the commands that have `FIELDS count field...`, with the error texts of Redis 8.

use bytes::Bytes;
use quorate_proto::ExpireCondition;

use crate::commands::time::Unit;
use crate::commands::{Args, Failure, Words};
use crate::keys::Keys;

const FIELDS_TWICE: Failure = Failure::new("ERR FIELDS keyword specified multiple times");
const NO_FIELDS: Failure = Failure::new("ERR missing FIELDS argument");

const CONDITIONS: [(&str, ExpireCondition); 4] = [
    ("nx", ExpireCondition::IfNone),
    ("xx", ExpireCondition::IfSome),
    ("gt", ExpireCondition::IfLater),
    ("lt", ExpireCondition::IfEarlier),
];
const UNITS: [(&str, Unit); 4] = [
    ("ex", Unit::EX),
    ("px", Unit::PX),
    ("exat", Unit::EXAT),
    ("pxat", Unit::PXAT),
];

/// `key FIELDS count field...`
pub(super) fn only_fields<'a>(args: &Args<'a>) -> Result<&'a [Bytes], Failure> {
    if !args.is(2, "fields") {
        return Err(Failure::new(
            "ERR Mandatory argument FIELDS is missing or not at the right position",
        ));
    }
    let fields = args.from(4);
    if args.at_least(3, 1, "ERR Number of fields must be a positive integer")? != fields.len() as u64 {
        return Err(Failure::new(
            "ERR The `numfields` parameter must match the number of arguments",
        ));
    }
    Ok(fields)
}

/// What follows the time of HEXPIRE, in any order: `[NX | XX | GT | LT] FIELDS count field...`
pub(super) fn condition_and_fields<'a>(args: &Args<'a>) -> Result<(ExpireCondition, &'a [Bytes]), Failure> {
    let (mut conditions, mut fields, mut at) = (Vec::new(), None, 3);
    while at < args.len() {
        if let Some(condition) = named(args, at, &CONDITIONS) {
            conditions.push(condition);
        } else if !args.is(at, "fields") {
            return Err(unknown(args.get(at)?));
        } else if fields.is_some() {
            return Err(FIELDS_TWICE);
        } else if at + 2 >= args.len() {
            return Err(Failure::new(
                "ERR FIELDS requires at least numfields and one field argument",
            ));
        } else {
            at += 1 + fields
                .insert(counted(
                    args,
                    at + 1,
                    1,
                    "ERR Parameter `numFields` should be greater than 0",
                )?)
                .len();
        }
        at += 1;
    }
    let fields = fields.ok_or(NO_FIELDS)?;
    conditions.dedup();
    match conditions[..] {
        [] => Ok((ExpireCondition::Always, fields)),
        [condition] => Ok((condition, fields)),
        _ => Err(Failure::new("ERR Multiple condition flags specified")),
    }
}

/// How a command changes a field's deadline.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Keep,
    Clear,
    /// Sets it to this time, which may have passed.
    Set(u64),
}

impl Change {
    pub(super) fn at_ms(self) -> Option<u64> {
        match self {
            Self::Set(at_ms) => Some(at_ms),
            Self::Keep | Self::Clear => None,
        }
    }
}

/// The arguments of HGETEX and HSETEX.
pub(super) struct Options<'a> {
    pub(super) change: Change,
    /// FXX or FNX: whether all fields must exist, or none.
    pub(super) must_exist: Option<bool>,
    /// Valkey's XX or NX: whether the key must exist, or must not.
    pub(super) key_must_exist: Option<bool>,
    /// The fields; for HSETEX, alternating with their values.
    pub(super) fields: &'a [Bytes],
}

impl<'a> Options<'a> {
    pub(super) fn parse(args: &Args<'a>, keys: &Keys<'_, '_>) -> Result<Self, Failure> {
        let (now_ms, mut key_must_exist) = (keys.now_ms(), None);
        let sets = args.is(0, "hsetex");
        let (usual, word, other) = if sets {
            (Change::Clear, "KEEPTTL", Change::Keep)
        } else {
            (Change::Keep, "PERSIST", Change::Clear)
        };
        let (mut change, mut must_exist, mut fields, mut at) = (usual, None, None, 2);
        while at < args.len() {
            let unit = named(args, at, &UNITS);
            if args.is(at, "fields") {
                if fields.is_some() {
                    return Err(FIELDS_TWICE);
                }
                at += 1 + fields
                    .insert(counted(
                        args,
                        at + 1,
                        1 + usize::from(sets),
                        "ERR invalid number of fields",
                    )?)
                    .len();
            } else if unit.is_some() || args.is(at, word) {
                if change != usual {
                    return Err(format!(
                        "ERR Only one of EX, PX, EXAT, PXAT or {word} arguments can be specified"
                    )
                    .into());
                }
                at += usize::from(unit.is_some());
                change = match unit {
                    None => other,
                    Some(_) if at == args.len() => return Err(Failure::new("ERR missing expire time")),
                    Some(unit) => Change::Set(unit.of_field(args, at, now_ms)?),
                };
            } else if keys.is_extended() && (args.is(at, "xx") || args.is(at, "nx")) {
                if key_must_exist.replace(args.is(at, "xx")).is_some() {
                    return Err(Failure::SYNTAX);
                }
            } else if sets && (args.is(at, "fxx") || args.is(at, "fnx")) {
                if must_exist.replace(args.is(at, "fxx")).is_some() {
                    return Err(Failure::new(
                        "ERR Only one of FXX or FNX arguments can be specified",
                    ));
                }
            } else {
                return Err(unknown(args.get(at)?));
            }
            at += 1;
        }
        let fields = fields.ok_or(NO_FIELDS)?;
        Ok(Self {
            change,
            must_exist,
            key_must_exist,
            fields,
        })
    }
}

/// Whether an HSETEX has NX or XX. Valkey takes options only before the fields.
pub(super) fn has_key_condition(args: &dyn Words) -> bool {
    (2..args.count())
        .take_while(|at| !args.is(*at, "fields"))
        .any(|at| args.is(at, "nx") || args.is(at, "xx"))
}

fn named<T: Copy>(args: &Args<'_>, at: usize, words: &[(&str, T)]) -> Option<T> {
    words
        .iter()
        .find(|(word, _)| args.is(at, word))
        .map(|(_, meaning)| *meaning)
}

/// Parses a count at `at`, and returns the `count * each` arguments after it.
fn counted<'a>(
    args: &Args<'a>,
    at: usize,
    each: usize,
    invalid: &'static str,
) -> Result<&'a [Bytes], Failure> {
    let count = i32::try_from(args.at_least(at, 1, invalid)?).map_err(|_| Failure::new(invalid))?;
    args.from(at + 1)
        .get(..count as usize * each)
        .ok_or(Failure::new("ERR wrong number of arguments"))
}

fn unknown(word: &[u8]) -> Failure {
    [b"ERR unknown argument: ", &word[..word.len().min(128)]]
        .concat()
        .into()
}
