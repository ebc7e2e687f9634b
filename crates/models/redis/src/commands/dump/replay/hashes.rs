//! Replays the hash commands of a Redis append-only file (AOF) that is being imported. No field may expire during the
//! replay, not even for a command that runs with the real time.
//!
//! So a deadline is stored as an extra field of its hash. That also makes it follow the key when that is
//! renamed, copied, moved or deleted.

use bytes::Bytes;

use super::call::{call, counted, position};
use crate::collections::Hash;
use crate::commands::dump::payload::{Drain, put_length, put_string};
use crate::commands::{Args, Done, Failure, Stop};
use crate::keys::Keys;
use crate::text::integer;

/// Valkey's RDB type for a hash with a deadline, or -1, after each value.
pub(super) const ENCODING: u8 = 22;
/// A random prefix that turns a field's name into the name of the field with its deadline.
const MARK: &[u8] = b"\xc7\x1e\x9b\x04\xf2\x6d\xa8\x53\xe0\x37\x8c\xd9\x15\xba\x41\x7f";

/// The field and the value with which a replayed HSET gives another field a deadline.
#[must_use]
pub fn field_deadline(field: &[u8], at_ms: i64) -> (Bytes, Bytes) {
    (marked(field), at_ms.to_string().into())
}

fn marked(field: &[u8]) -> Bytes {
    [MARK, field].concat().into()
}

/// Replays a command that sets or removes fields or their deadlines. `has_deadlines` becomes true with the first
/// deadline. Until then there are no extra fields to remove.
pub(super) fn run(keys: &mut Keys<'_, '_>, name: &str, args: Args<'_>, has_deadlines: &mut bool) -> Done {
    let key = args.get(1)?;
    let each = if matches!(name, "hset" | "hmset" | "hsetex") {
        2
    } else {
        1
    };
    let (listed, options) = if matches!(name, "hset" | "hmset" | "hdel") {
        (args.from(2), Vec::new())
    } else {
        // Options may come before or after the fields.
        let at = position(args, 2, &["fields"]).ok_or(Failure::SYNTAX)?;
        let listed = counted(args, at + 1, each)?;
        (
            listed,
            [&args.0[2..at], args.from(at + 2 + listed.len())].concat(),
        )
    };
    let (fields, options) = (listed.iter().step_by(each), Args(&options));
    let has = |word| position(options, 0, &[word]).is_some();
    if name == "hpexpireat" {
        *has_deadlines = true;
        let at_ms = options.int(0)?;
        for field in fields {
            let is_wanted = match get(keys, key, &marked(field))?.and_then(|text| integer::parse(&text)) {
                None => !has("xx") && !has("gt"),
                Some(old_ms) => !(has("nx") || has("gt") && at_ms <= old_ms || has("lt") && at_ms >= old_ms),
            };
            if is_wanted && get(keys, key, field)?.is_some() {
                expire(keys, key, field, at_ms)?;
            }
        }
        return Ok(());
    }
    // No server logs these.
    if ["ex", "px", "exat", "nx", "xx"].into_iter().any(has) {
        return Err(Failure::SYNTAX.into());
    }
    for field in fields.clone() {
        *has_deadlines |= field.starts_with(MARK);
        if (has("fnx") || has("fxx")) && get(keys, key, field)?.is_some() == has("fnx") {
            return Ok(());
        }
    }
    if *has_deadlines && !has("keepttl") {
        let deadlines = Vec::from_iter(fields.clone().map(|field| marked(field)));
        call(keys, &[&["hdel".into(), key.clone()], &deadlines])?;
    }
    if name != "hpersist" {
        let plain = if each == 2 { "hset" } else { "hdel" };
        call(keys, &[&[plain.into(), key.clone()], listed])?;
    }
    if let Some(at) = position(options, 0, &["pxat"]).filter(|_| name == "hsetex") {
        *has_deadlines = true;
        for field in fields {
            expire(keys, key, field, options.int(at + 1)?)?;
        }
    }
    Ok(())
}

fn get(keys: &mut Keys<'_, '_>, key: &[u8], field: &[u8]) -> Result<Option<Bytes>, Stop> {
    Ok(keys.read::<Hash>(key)?.get(keys, field)?)
}

fn expire(keys: &mut Keys<'_, '_>, key: &Bytes, field: &[u8], at_ms: i64) -> Done {
    let (name, value) = field_deadline(field, at_ms);
    call(keys, &[&["hset".into(), key.clone(), name, value]]).map(drop)
}

/// Appends a hash in [`ENCODING`].
pub(super) fn write(keys: &mut Keys<'_, '_>, key: &[u8], out: &mut Vec<u8>, drain: &mut Drain<'_>) -> Done {
    let hash = keys.read::<Hash>(key)?;
    let all = hash.stored();
    let keys = &*keys;
    let fields = || {
        all.iter(keys)
            .filter(|one| !matches!(one, Ok((name, _)) if name.starts_with(MARK)))
    };
    put_length(
        out,
        fields().try_fold(0, |count, field| field.map(|_| count + 1))?,
    );
    for field in fields() {
        let (name, value) = field?;
        let at_ms = all
            .get(keys, &marked(&name))?
            .and_then(|text| integer::parse(&text));
        put_string(out, &name);
        put_string(out, &value);
        out.extend(at_ms.unwrap_or(-1).to_le_bytes());
        drain(out)?;
    }
    Ok(())
}
