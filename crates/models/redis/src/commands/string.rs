//! String commands.
//!
//! Their effects are implemented once, in `ops`. This file parses the commands into the corresponding [`Op`]
//! or [`Query`].
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. `set_holds_reads(false)`
//! stops counting what is read against the request's memory limit. Tests such as `is_corrected` select the command's
//! *revision*, so that old log entries replay as before.

pub(super) mod increment;
pub(super) mod set_many;

use quorate_proto::{Answer, Op, Query, ReplyWriter, SetCondition, SetExpiry};

use super::compare::Comparison;
use super::limits::check_reply;
use super::time::Unit;
use super::{Args, Compact, Done, Failure, Function, Parsed, Stop, Words, commands, short};
use crate::keys::Keys;
use crate::keys::strings::value;
use crate::layout::fits_value;
use crate::text::decimal;

commands! {
    for Function { group: "string", acl: "string" }

    /// Set the string value of a key
    "set" "key value [condition(NX | XX | IFEQ ifeq-value@8.4.0 | IFNE ifne-value@8.4.0 | IFDEQ ifdeq-digest@8.4.0 | \
           IFDNE ifdne-digest@8.4.0)@2.6.12] [GET@6.2.0] [expiration(EX seconds:int@2.6.12 | PX milliseconds:int@2.6.12 | \
           EXAT unix-time-seconds:time@6.2.0 | PXAT unix-time-milliseconds:time@6.2.0 | KEEPTTL@6.0.0)]" => set {
        arity: -3, flags: "write denyoom",
        keys: &[key(1, "RW access update variable_flags").notes("RW and ACCESS due to the optional `GET` argument")],
        route: Short(parse_set), returns_data: If(has_get), key_flags: Some(flags_of_set),
        later_options: &[(NewerCommands, has_comparison)], order: Plain,
        added: DataTypes, since: "1.0.0", complexity: "O(1)",
    }

    /// Set the value of a key, only if the key does not exist
    "setnx" "key value" => set_if_absent {
        arity: 3, flags: "write denyoom fast", keys: &[key(1, "OW insert")], route: Short(parse_set_if_absent),
        form: Form::Flag, order: Plain,
        added: DataTypes, since: "1.0.0", complexity: "O(1)",
    }

    /// Set the value and expiration of a key
    "setex" "key seconds:int value" {
        arity: 4, flags: "write denyoom", keys: &[key(1, "OW update")],
        route: Short(|args, now_ms| set_until(args, Unit::EX, now_ms)), order: Plain,
        added: DataTypes, since: "2.0.0", complexity: "O(1)",
    }

    /// Set the value and expiration in milliseconds of a key
    "psetex" "key milliseconds:int value" {
        arity: 4, flags: "write denyoom", keys: &[key(1, "OW update")],
        route: Short(|args, now_ms| set_until(args, Unit::PX, now_ms)), order: Plain,
        added: DataTypes, since: "2.6.0", complexity: "O(1)",
    }

    /// Set the string value of a key and return its old value
    "getset" "key value" {
        arity: 3, flags: "write denyoom fast", keys: &[key(1, "RW access update")], route: Short(get_set),
        returns_data: Always, order: Plain,
        added: DataTypes, since: "1.0.0", complexity: "O(1)",
    }

    /// Get the value of a key and delete the key
    "getdel" "key" {
        arity: 2, flags: "write fast", keys: &[key(1, "RW access delete")], route: Short(get_delete), frees: Always,
        returns_data: Always, order: Plain,
        added: DataTypes, since: "6.2.0", complexity: "O(1)",
    }

    /// Get the value of a key and optionally set its expiration
    "getex" "key [expiration(EX seconds:int | PX milliseconds:int | EXAT unix-time-seconds:time | \
             PXAT unix-time-milliseconds:time | PERSIST)]" => get_expire {
        arity: -2, flags: "write fast",
        keys: &[key(1, "RW access update").notes("RW and UPDATE because it changes the TTL")],
        route: Short(parse_get_expire), only_reads: If(|args| args.count() == 2), frees: Always, returns_data: Always,
        order: Plain,
        added: DataTypes, since: "6.2.0", complexity: "O(1)",
    }

    /// Append a value to a key
    "append" "key value" {
        arity: 3, flags: "write denyoom fast", keys: &[key(1, "RW insert")], route: Short(append), order: Plain,
        added: DataTypes, since: "2.0.0", complexity: "O(N), N being the length of the value",
    }

    /// Overwrite part of a string at key starting at the specified offset
    "setrange" "key offset:int value" => set_range {
        arity: 4, flags: "write denyoom", keys: &[key(1, "RW update")], route: Short(parse_set_range), order: Plain,
        added: DataTypes, since: "2.2.0", complexity: "O(N), N being the length of the value",
    }

    /// Increment the integer value of a key by one
    "incr" "key" {
        arity: 2, flags: "write denyoom fast", keys: &[key(1, "RW access update")],
        route: Short(|args, _| add(args, 1)), order: Plain,
        added: DataTypes, since: "1.0.0", complexity: "O(1)",
    }

    /// Decrement the integer value of a key by one
    "decr" "key" {
        arity: 2, flags: "write denyoom fast", keys: &[key(1, "RW access update")],
        route: Short(|args, _| add(args, -1)), order: Plain,
        added: DataTypes, since: "1.0.0", complexity: "O(1)",
    }

    /// Increment the integer value of a key by the given amount
    "incrby" "key increment:int" {
        arity: 3, flags: "write denyoom fast", keys: &[key(1, "RW access update")],
        route: Short(|args, _| add(args, args.int(2)?)), order: Plain,
        added: DataTypes, since: "1.0.0", complexity: "O(1)",
    }

    /// Decrement the integer value of a key by the given number
    "decrby" "key decrement:int" {
        arity: 3, flags: "write denyoom fast", keys: &[key(1, "RW access update")], route: Short(decrement_by),
        order: Plain,
        added: DataTypes, since: "1.0.0", complexity: "O(1)",
    }

    /// Increment the float value of a key by the given amount
    "incrbyfloat" "key increment:float" => increment_float {
        arity: 3, flags: "write denyoom fast", keys: &[key(1, "RW access update")],
        route: Short(parse_increment_float), order: Plain,
        added: DataTypes, since: "2.6.0", complexity: "O(1)",
    }

    /// Set multiple keys to multiple values
    "mset" "key_value(key value)..." => set_many {
        arity: -3, flags: "write denyoom", keys: &[key_range(1, -1, 2, "OW update")],
        tips: "request_policy:multi_shard response_policy:all_succeeded", route: SetEach, order: Plain,
        ignores_strings: true,
        added: DataTypes, since: "1.0.1", complexity: "O(N), N being the number of keys",
    }

    /// Set multiple keys to multiple values, only if none of the keys exist
    "msetnx" "key_value(key value)..." {
        arity: -3, flags: "write denyoom", keys: &[key_range(1, -1, 2, "OW insert")],
        route: Short(set_many_if_absent), order: Plain,
        ignores_strings: true,
        added: DataTypes, since: "1.0.1", complexity: "O(N), N being the number of keys",
    }

    /// Get the value of a key
    "get" "key" {
        arity: 2, flags: "readonly fast", keys: &[key(1, "RO access")], route: Short(get),
        added: DataTypes, since: "1.0.0", complexity: "O(1)",
    }

    /// Get the values of all the given keys
    "mget" "key..." => get_many {
        arity: -2, flags: "readonly fast", keys: &[keys_from(1, "RO access")], tips: "request_policy:multi_shard",
        route: GetEach,
        added: DataTypes, since: "1.0.0", complexity: "O(N), N being the number of keys",
    }

    /// Get the length of the value stored in a key
    "strlen" "key" {
        arity: 2, flags: "readonly fast", keys: &[key(1, "RO")], route: Short(length),
        added: DataTypes, since: "2.2.0", complexity: "O(1)",
    }

    /// Get a substring of the string stored at a key
    "getrange" "key start:int end:int" {
        arity: 4, flags: "readonly", keys: &[key(1, "RO access")], route: Short(range), form: Form::BulkOrEmpty,
        added: DataTypes, since: "2.4.0", complexity: "O(N), N being the length of the value",
    }

    /// Get a substring of the string stored at a key
    "substr" "key start:int end:int" {
        arity: 4, flags: "readonly", keys: &[key(1, "RO access")], route: Short(range), form: Form::BulkOrEmpty,
        added: DataTypes, since: "1.0.0", complexity: "O(N), N being the length of the value",
    }

    /// Set a key's value if it holds an expected one
    "cas" "key expected value [expiration(EX seconds:int | PX milliseconds:int | EXAT unix-time-seconds:time | \
           PXAT unix-time-milliseconds:time | KEEPTTL)]" {
        arity: -4, flags: "write denyoom fast", keys: &[key(1, "RW access update")], route: Short(compare_and_set),
        order: Plain,
        added: Databases, since: "1.0.0", complexity: "O(1)",
    }
}

/// The time options of SET and GETEX.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Time {
    /// The deadline given by the argument at this position.
    Unit(Unit, usize),
    Keep,
    Persist,
}

impl Time {
    /// Parses the option at `at`. Repeating an option is allowed, and the last one counts. Two different ones
    /// are not.
    fn parse(args: &dyn Words, at: usize, before: Option<Self>) -> Option<Self> {
        let unit = |unit| (at + 1 < args.count()).then_some(Self::Unit(unit, at + 1));
        let option = match args.word(at).to_ascii_lowercase().as_slice() {
            b"ex" => unit(Unit::EX),
            b"px" => unit(Unit::PX),
            b"exat" => unit(Unit::EXAT),
            b"pxat" => unit(Unit::PXAT),
            b"keepttl" => Some(Self::Keep),
            b"persist" => Some(Self::Persist),
            _ => None,
        }?;
        let same = match (before, option) {
            (None, _) => true,
            (Some(Self::Unit(before, _)), Self::Unit(unit, _)) => before == unit,
            (Some(before), option) => before == option,
        };
        same.then_some(option)
    }

    /// Parses all arguments from `at` on. The option `refused` is a syntax error.
    fn parse_rest(args: &dyn Words, mut at: usize, refused: Self) -> Result<Option<Self>, Failure> {
        let mut time = None;
        while at < args.count() {
            let option = Self::parse(args, at, time).filter(|option| *option != refused);
            at += usize::from(matches!(option, Some(Self::Unit(..)))) + 1;
            time = Some(option.ok_or(Failure::SYNTAX)?);
        }
        Ok(time)
    }
}

/// The options of SET.
struct SetOptions {
    condition: SetCondition,
    /// The comparison, and the index of the argument that it compares with.
    comparison: Option<(Comparison, usize)>,
    get: bool,
    time: Option<Time>,
}

impl SetOptions {
    const NONE: Self = Self {
        condition: SetCondition::Always,
        comparison: None,
        get: false,
        time: None,
    };

    /// Parses the arguments from `at` on.
    fn parse(args: &dyn Words, mut at: usize) -> Result<Self, Failure> {
        let (mut options, count) = (Self::NONE, args.count());
        while at < count {
            let word = args.word(at);
            if word.eq_ignore_ascii_case(b"nx") && options.condition != SetCondition::IfPresent {
                options.condition = SetCondition::IfAbsent;
            } else if word.eq_ignore_ascii_case(b"xx") && options.condition != SetCondition::IfAbsent {
                options.condition = SetCondition::IfPresent;
            } else if word.eq_ignore_ascii_case(b"get") {
                options.get = true;
            } else if let Some(time) =
                Time::parse(args, at, options.time).filter(|time| *time != Time::Persist)
            {
                at += usize::from(matches!(time, Time::Unit(..)));
                options.time = Some(time);
            } else if let Some(comparison) = Comparison::parse(word)
                && at + 1 < count
                && options.comparison.is_none_or(|(before, _)| before == comparison)
            {
                at += 1;
                options.comparison = Some((comparison, at));
            } else {
                return Err(Failure::SYNTAX);
            }
            at += 1;
        }
        if options.comparison.is_some() && options.condition != SetCondition::Always {
            return Err(Failure::SYNTAX);
        }
        Ok(options)
    }

    /// The write, without the comparison.
    #[inline]
    fn request(&self, args: &dyn Words, now_ms: u64) -> Parsed {
        Ok(Compact::Write(Op::Set {
            expiry: set_expiry(args, self.time, now_ms)?,
            key: args.shared(1),
            value: args.shared(2),
            condition: self.condition,
            get: self.get,
        }))
    }
}

fn parse_set(args: &dyn Words, now_ms: u64) -> Parsed {
    if args.count() == 3 {
        return SetOptions::NONE.request(args, now_ms);
    }
    let options = SetOptions::parse(args, 3)?;
    match options.comparison {
        None => options.request(args, now_ms),
        Some(_) => Ok(Compact::NoCompactForm {
            otherwise: Failure::SYNTAX,
        }),
    }
}

fn set(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    if !keys.is_corrected() {
        return short::run(keys, parse_set(args, keys.now_ms())?, reply);
    }
    let options = SetOptions::parse(args, 3)?;
    let request = options.request(args, keys.now_ms())?;
    if let Some((comparison, at)) = options.comparison {
        let key = args.get(1)?;
        let old = keys.string(key)?;
        if !comparison.holds_of(keys, key, old.as_ref(), args.get(at)?)? {
            let old = old.filter(|_| options.get).map(|old| keys.whole(key, &old));
            reply.bulk_or_nil(old.transpose()?.as_deref());
            return Ok(());
        }
    }
    short::run(keys, request, reply)
}

fn has_comparison(args: &dyn Words) -> bool {
    (4..args.count()).any(|at| Comparison::parse(args.word(at - 1)).is_some())
}

fn has_get(args: &dyn Words) -> bool {
    (3..args.count()).any(|at| args.word(at).eq_ignore_ascii_case(b"get"))
}

fn flags_of_set(args: &dyn Words) -> &'static str {
    if has_get(args) || has_comparison(args) {
        "RW access update"
    } else {
        "OW update"
    }
}

fn compare_and_set(args: &dyn Words, now_ms: u64) -> Parsed {
    let time = Time::parse_rest(args, 4, Time::Persist)?;
    Ok(Compact::Write(Op::CompareAndSet {
        key: args.shared(1),
        expected: args.shared(2),
        value: args.shared(3),
        expiry: set_expiry(args, time, now_ms)?,
    }))
}

#[inline]
fn set_expiry(args: &dyn Words, time: Option<Time>, now_ms: u64) -> Result<SetExpiry, Failure> {
    Ok(match time {
        Some(Time::Unit(unit, at)) => SetExpiry::Set(unit.positive(args, at, now_ms)?),
        Some(Time::Keep) => SetExpiry::Keep,
        Some(Time::Persist) | None => SetExpiry::Clear,
    })
}

/// A SET without a deadline, of the key at `at` and the value after it.
fn plain_set(args: &dyn Words, at: usize, condition: SetCondition, get: bool) -> Op {
    Op::Set {
        key: args.shared(at),
        value: args.shared(at + 1),
        expiry: SetExpiry::Clear,
        condition,
        get,
    }
}

fn parse_set_if_absent(args: &dyn Words, _now_ms: u64) -> Parsed {
    Ok(Compact::Write(plain_set(args, 1, SetCondition::IfAbsent, false)))
}

fn set_if_absent(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    short::run(keys, set_many_if_absent(args, keys.now_ms())?, reply)
}

fn set_until(args: &dyn Words, unit: Unit, now_ms: u64) -> Parsed {
    Ok(Compact::Write(Op::Set {
        key: args.shared(1),
        value: args.shared(3),
        expiry: SetExpiry::Set(unit.positive(args, 2, now_ms)?),
        condition: SetCondition::Always,
        get: false,
    }))
}

fn get_set(args: &dyn Words, _now_ms: u64) -> Parsed {
    Ok(Compact::Write(plain_set(args, 1, SetCondition::Always, true)))
}

fn get_delete(args: &dyn Words, _now_ms: u64) -> Parsed {
    Ok(Compact::Write(Op::GetDelete { key: args.shared(1) }))
}

fn parse_get_expire(args: &dyn Words, now_ms: u64) -> Parsed {
    let expiry = match Time::parse_rest(args, 2, Time::Keep)? {
        None => return get(args, now_ms),
        Some(Time::Unit(unit, at)) => match unit.positive(args, at, now_ms) {
            Ok(expiry) => Some(expiry),
            Err(failure) => return Ok(Compact::NoCompactForm { otherwise: failure }),
        },
        Some(Time::Persist | Time::Keep) => None,
    };
    Ok(Compact::Write(Op::GetExpire {
        key: args.shared(1),
        expiry,
    }))
}

fn get_expire(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let request = parse_get_expire(args, keys.now_ms())?;
    // As in Redis, an invalid time is an error only if the key exists. A hit is counted by the second lookup.
    keys.counts_lookups = false;
    if keys.string(args.get(1)?)?.is_none() {
        keys.counts.look_up(false);
        reply.nil();
        return Ok(());
    }
    keys.counts_lookups = matches!(request, Compact::Read(_));
    short::run(keys, request, reply)
}

fn append(args: &dyn Words, _now_ms: u64) -> Parsed {
    let (key, value) = (args.shared(1), args.shared(2));
    Ok(Compact::Write(Op::Append { key, value }))
}

fn parse_set_range(args: &dyn Words, now_ms: u64) -> Parsed {
    let offset = u64::try_from(args.int(2)?).map_err(|_| Failure::new("ERR offset is out of range"))?;
    let (key, value) = (args.shared(1), args.shared(3));
    if value.is_empty() {
        // Nothing changes, so this is only a read.
        return length(args, now_ms);
    }
    Ok(Compact::Write(Op::SetRange { key, offset, value }))
}

fn set_range(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let request = parse_set_range(args, keys.now_ms())?;
    if let Compact::Write(Op::SetRange { key, offset, value }) = &request
        && !fits_value(offset.saturating_add(value.len() as u64))
    {
        keys.string(key)?;
        return Err(Failure::TOO_LONG.into());
    }
    short::run(keys, request, reply)
}

fn add(args: &dyn Words, delta: i64) -> Parsed {
    let key = args.shared(1);
    Ok(Compact::Write(Op::Increment { key, delta }))
}

fn decrement_by(args: &dyn Words, _now_ms: u64) -> Parsed {
    let delta = args.int(2)?.checked_neg();
    add(args, delta.ok_or(Failure::new("ERR decrement would overflow"))?)
}

fn parse_increment_float(args: &dyn Words, _now_ms: u64) -> Parsed {
    let key = args.shared(1);
    Ok(match decimal::argument(args.word(2)) {
        Some(delta) => Compact::Write(Op::IncrementFloat { key, delta }),
        None => Compact::NoCompactForm {
            otherwise: Failure::NOT_A_FLOAT,
        },
    })
}

fn increment_float(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    // An error about the stored value takes precedence over one about the argument.
    if let Some(stored) = keys.string(args.get(1)?)? {
        decimal::argument(&stored.payload)
            .filter(|_| !stored.is_chunked)
            .ok_or(Failure::NOT_A_FLOAT)?;
    }
    short::run(keys, parse_increment_float(args, keys.now_ms())?, reply)
}

fn set_many(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    keys.txn.set_holds_reads(false);
    for [key, value] in args.pairs_from(1)? {
        if let Answer::Error(error) = keys.set_unread(key, (value, value), None)? {
            return Err(Failure::from(error.to_string()).into());
        }
    }
    reply.ok();
    Ok(())
}

fn set_many_if_absent(args: &dyn Words, _now_ms: u64) -> Parsed {
    if args.count().is_multiple_of(2) {
        return Err(Failure::arity(&args.name()));
    }
    let places = (1..args.count()).step_by(2);
    let pairs = places.map(|at| (args.shared(at), args.shared(at + 1))).collect();
    Ok(Compact::Write(Op::SetAllIfAbsent { pairs }))
}

fn get(args: &dyn Words, _now_ms: u64) -> Parsed {
    Ok(Compact::Read(Query::Get { key: args.shared(1) }))
}

/// MGET. A key of another type counts as absent.
fn get_many(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply.array(args.len() - 1);
    for key in args.from(1) {
        match value(keys, key) {
            Err(Stop::Refused(_)) => reply.nil(),
            value => reply.bulk_or_nil(value?.as_deref()),
        }
        check_reply(reply)?;
    }
    Ok(())
}

fn length(args: &dyn Words, _now_ms: u64) -> Parsed {
    Ok(Compact::Read(Query::StrLen { key: args.shared(1) }))
}

fn range(args: &dyn Words, _now_ms: u64) -> Parsed {
    let (key, start, end) = (args.shared(1), args.int(2)?, args.int(3)?);
    Ok(Compact::Read(Query::GetRange { key, start, end }))
}
