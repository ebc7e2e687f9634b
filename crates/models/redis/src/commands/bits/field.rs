//! BITFIELD: integers of any width at any bit offset of a string.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails.

use quorate_proto::ReplyWriter;

use super::{edit, parse_offset};
use crate::commands::{Args, Done, Failure, Function, Words, commands};
use crate::keys::{Class, Keys};
use crate::text::integer;

commands! {
    for Function { group: "bitmap", acl: "bitmap" }

    /// Perform arbitrary bitfield integer operations on strings
    "bitfield" "key [operation(GET encoding_offset(encoding offset:int) | write([OVERFLOW wrap_sat_fail(WRAP | SAT | \
                FAIL)] write_operation(SET encoding_offset_value(encoding offset:int value:int) | \
                INCRBY encoding_offset_increment(encoding offset:int increment:int))))...]" => run {
        arity: -2, flags: "write denyoom",
        keys: &[
            key(1, "RW access update variable_flags")
                .notes("This command allows both access and modification of the key"),
        ],
        key_flags: Some(key_flags), only_reads: If(only_gets), order: Plain,
        added: Databases, since: "3.2.0", complexity: "O(1) for each subcommand specified",
    }

    /// Perform arbitrary bitfield integer operations on strings. Read-only variant of BITFIELD
    "bitfield_ro" "key [GET encoding_offset(encoding offset:int)]..." => run_reads {
        arity: -2, flags: "readonly fast", keys: &[key(1, "RO access")],
        added: Databases, since: "6.0.0", complexity: "O(1) for each subcommand specified",
    }
}

/// A BITFIELD that only reads needs no write permission.
fn key_flags(args: &dyn Words) -> &'static str {
    if only_gets(args) {
        "RO access"
    } else {
        "RW access update"
    }
}

/// Whether a BITFIELD has neither SET nor INCRBY.
fn only_gets(args: &dyn Words) -> bool {
    let mut at = 2;
    while let Some((_, words)) = [("get", 3), ("overflow", 2)]
        .into_iter()
        .find(|(word, _)| args.is(at, word))
    {
        at += words;
    }
    at == args.count()
}

/// The type of a field: up to 64 bits signed or 63 bits unsigned, so that every value fits an integer reply.
#[derive(Clone, Copy, Debug)]
struct Width {
    is_signed: bool,
    bits: u32,
}

impl Width {
    fn parse(text: &[u8]) -> Result<Self, Failure> {
        let (is_signed, bits_max) = match text.first() {
            Some(b'i') => (true, 64),
            Some(b'u') => (false, 63),
            _ => (false, 0),
        };
        let bits = text.get(1..).and_then(integer::parse);
        match bits.filter(|bits| (1..=bits_max).contains(bits)) {
            Some(bits) => Ok(Self {
                is_signed,
                bits: bits as u32,
            }),
            None => Err(Failure::new(
                "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
            )),
        }
    }

    /// Reads the number at a bit offset. Bits past the end are zero.
    fn load(self, bytes: &[u8], at: usize) -> i128 {
        let from_first = window(bytes, at / 8) << (at % 8);
        let unused = 128 - self.bits;
        if self.is_signed {
            from_first.cast_signed() >> unused
        } else {
            (from_first >> unused).cast_signed()
        }
    }

    /// Writes a number at a bit offset. `bytes` must be long enough.
    fn store(self, bytes: &mut [u8], at: usize, number: i128) {
        let (first, end) = (at / 8, (at + self.bits as usize).div_ceil(8));
        let unused = 128 - self.bits;
        let after = unused - (at % 8) as u32;
        let mask = u128::MAX >> unused << after;
        let changed = window(bytes, first) & !mask | number.cast_unsigned() << after & mask;
        bytes[first..end].copy_from_slice(&changed.to_be_bytes()[..end - first]);
    }

    /// Applies the overflow policy to a number. `None` if it must not be stored.
    fn fit(self, number: i128, overflow: Overflow) -> Option<i128> {
        let unused = 128 - self.bits;
        let (least, most) = if self.is_signed {
            (i128::MIN >> unused, i128::MAX >> unused)
        } else {
            (0, (u128::MAX >> unused).cast_signed())
        };
        match overflow {
            _ if (least..=most).contains(&number) => Some(number),
            Overflow::Wrap if self.is_signed => Some(number << unused >> unused),
            Overflow::Wrap => Some(number & most),
            Overflow::Saturate => Some(number.clamp(least, most)),
            Overflow::Fail => None,
        }
    }
}

/// The most bytes that a number touches.
const NUMBER_BYTES_MAX: usize = 9;

/// The 16 bytes from index `first` on, padded with zeros.
fn window(bytes: &[u8], first: usize) -> u128 {
    let mut window = [0; 16];
    let bytes = bytes.get(first..).unwrap_or_default();
    let count = bytes.len().min(window.len());
    window[..count].copy_from_slice(&bytes[..count]);
    u128::from_be_bytes(window)
}

#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

impl Overflow {
    fn parse(args: Args<'_>, at: usize) -> Result<Self, Failure> {
        let words = [
            ("wrap", Self::Wrap),
            ("sat", Self::Saturate),
            ("fail", Self::Fail),
        ];
        let found = words.into_iter().find(|(word, _)| args.is(at, word));
        found
            .map(|(_, overflow)| overflow)
            .ok_or(Failure::new("ERR Invalid OVERFLOW type specified"))
    }
}

#[derive(Clone, Copy)]
enum Action {
    Get,
    Set(i64, Overflow),
    Add(i64, Overflow),
}

/// One GET, SET or INCRBY within a BITFIELD command.
struct Step {
    width: Width,
    at: usize,
    action: Action,
}

impl Step {
    fn parse_all(args: Args<'_>) -> Result<Vec<Self>, Failure> {
        let mut steps = Vec::new();
        let mut overflow = Overflow::Wrap;
        let mut at = 2;
        while at < args.len() {
            let after = args.len() - at - 1;
            if args.is(at, "overflow") && after >= 1 {
                overflow = Overflow::parse(args, at + 1)?;
                at += 2;
                continue;
            }
            let (make, used): (fn(i64, Overflow) -> Action, _) = match () {
                () if args.is(at, "get") => (|_, _| Action::Get, 2),
                () if args.is(at, "set") => (Action::Set, 3),
                () if args.is(at, "incrby") => (Action::Add, 3),
                () => return Err(Failure::SYNTAX),
            };
            if after < used {
                return Err(Failure::SYNTAX);
            }
            let width = Width::parse(args.get(at + 1)?)?;
            let offset = match args.get(at + 2)?.strip_prefix(b"#") {
                Some(count) => parse_offset(count, width.bits.into())?,
                None => parse_offset(args.get(at + 2)?, 1)?,
            };
            let number = if used == 3 { args.int(at + 3)? } else { 0 };
            steps.push(Self {
                width,
                at: offset,
                action: make(number, overflow),
            });
            at += used + 1;
        }
        Ok(steps)
    }

    /// The length that the string needs for this step; `None` if the step only reads.
    fn bytes_written(&self) -> Option<usize> {
        let end = self.at + self.width.bits as usize;
        (!matches!(self.action, Action::Get)).then_some(end.div_ceil(8))
    }

    /// Here and in [`Step::run`], `bytes` starts with the field's first byte.
    fn read(&self, bytes: &[u8], reply: &mut ReplyWriter) {
        reply.int(self.width.load(bytes, self.at % 8) as i64);
    }

    /// Returns whether the number has changed; `None` if nothing was written.
    fn run(&self, bytes: &mut [u8], reply: &mut ReplyWriter) -> Option<bool> {
        let old = self.width.load(bytes, self.at % 8);
        let (number, overflow) = match self.action {
            Action::Get => {
                self.read(bytes, reply);
                return None;
            }
            Action::Set(number, overflow) if self.width.is_signed => (number.into(), overflow),
            // Redis treats a negative number as a large unsigned one here.
            Action::Set(number, overflow) => (number.cast_unsigned().into(), overflow),
            Action::Add(number, overflow) => (old + i128::from(number), overflow),
        };
        let Some(new) = self.width.fit(number, overflow) else {
            reply.nil();
            return None;
        };
        self.width.store(bytes, self.at % 8, new);
        let is_set = matches!(self.action, Action::Set(..));
        reply.int(if is_set { old } else { new } as i64);
        Some(new != old)
    }
}

fn run(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    run_steps(keys, args, reply, &Step::parse_all(*args)?)
}

fn run_reads(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let steps = Step::parse_all(*args)?;
    if steps.iter().any(|step| step.bytes_written().is_some()) {
        return Err(Failure::new("ERR BITFIELD_RO only supports the GET subcommand").into());
    }
    run_steps(keys, args, reply, &steps)
}

fn run_steps(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter, steps: &[Step]) -> Done {
    let key = args.get(1)?;
    let old = keys.string(key)?;
    reply.array(steps.len());
    let Some(bytes_min) = steps.iter().filter_map(Step::bytes_written).max() else {
        for step in steps {
            let range = step.at / 8..step.at / 8 + NUMBER_BYTES_MAX;
            let bytes = old.as_ref().map(|old| keys.part(key, old, range)).transpose()?;
            step.read(&bytes.unwrap_or_default(), reply);
        }
        return Ok(());
    };
    let grows = old.as_ref().is_none_or(|old| old.string_len() < bytes_min);
    let mut has_event = false;
    // The string grows even if no step changes it in the end.
    let (mut edit, row) = (edit(keys, key, old.as_ref(), bytes_min)?, keys.at(key));
    for step in steps {
        let first = step.at / 8;
        let mut bytes = edit.read::<NUMBER_BYTES_MAX>(keys, first)?;
        if let (Some(is_changed), Some(end)) = (step.run(&mut bytes, reply), step.bytes_written()) {
            edit.write(keys, first, &bytes[..end - first])?;
            has_event |= is_changed || grows;
        }
    }
    if has_event {
        edit.finish(keys, row)?;
        keys.notify(Class::String, "setbit", key);
    } else {
        edit.finish_unchanged(keys, row)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_random::Rng;

    use super::*;

    #[test]
    fn a_number_changes_its_own_bits_alone() {
        let mut rng = Rng::new(4);
        for _ in 0..20_000 {
            let is_signed = rng.below(2) == 0;
            let bits = 1 + rng.below(if is_signed { 64 } else { 63 }) as u32;
            let width = Width { is_signed, bits };
            let at = rng.below(100) as usize;
            let mut bytes: Vec<u8> = (0..32).map(|_| rng.below(256) as u8).collect();
            let before = bytes.clone();
            let number = width.fit(i128::from(rng.next_u64()), Overflow::Wrap).unwrap();
            width.store(&mut bytes, at, number);
            assert_eq!(width.load(&bytes, at), number, "{width:?} at {at}");
            for bit in 0..8 * bytes.len() {
                let is_its_own = (at..at + bits as usize).contains(&bit);
                let is_same = (bytes[bit / 8] ^ before[bit / 8]) & 0x80 >> (bit % 8) == 0;
                assert!(is_its_own || is_same, "{width:?} at {at} changes {bit}");
            }
        }
    }
}
