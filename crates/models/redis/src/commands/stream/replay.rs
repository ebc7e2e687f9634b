//! Replays XADD and XTRIM from an append-only file, where Redis writes them in forms that clients cannot send.

use super::references::References;
use super::trim::replay_acknowledged;
use crate::commands::dump::replay::call::{call, position};
use crate::commands::{Args, Failure, Stop};
use crate::keys::Keys;

/// XADD and XTRIM. Redis logs an approximate trim as an exact one, but leaves its LIMIT, which must be
/// ignored. Returns whether Redis may have kept entries that this has removed.
pub(in crate::commands) fn add_or_trim(keys: &mut Keys<'_, '_>, args: Args<'_>) -> Result<bool, Stop> {
    let key = args.get(1)?;
    let (mut head, mut trim, mut limit) = (args.0[..2].to_vec(), &[][..], &[][..]);
    let (mut rest, mut producer) = (args.from(2), None);
    while let Some(word) = rest.first() {
        let has_sign = rest.get(1).is_some_and(|sign| sign == "=" || sign == "~");
        let mut take = |count| rest.split_off(..count).ok_or(Failure::SYNTAX);
        match &word.to_ascii_lowercase()[..] {
            b"nomkstream" => head.extend_from_slice(take(1)?),
            b"maxlen" | b"minid" => trim = take(2 + usize::from(has_sign))?,
            b"limit" => limit = take(2)?,
            b"idmpauto" => producer = Some(take(2)?),
            b"idmp" => producer = Some(take(3)?),
            _ if References::parse(word).is_some() => head.extend_from_slice(take(1)?),
            _ => break,
        }
    }
    // An entry that was added is logged with its id. A producer's duplicate is logged too, but with the `*`
    // that was sent.
    if producer.is_some() && Args(rest).is(0, "*") {
        keys.stream(key)?.ok_or(Failure::NO_SUCH_KEY)?;
        return Ok(false);
    }
    if Args(trim).is(0, "maxlen") && !Args(trim).is(1, "~") && position(Args(&head), 2, &["acked"]).is_some()
    {
        let kept = Args(trim).positive(trim.len() - 1)?;
        call(keys, &[&head, &["minid".into(), "0".into()], rest])?;
        let Some(mut opened) = keys.stream(key)? else {
            return Ok(false);
        };
        let is_in_doubt = replay_acknowledged(keys, &mut opened.value, kept)?;
        keys.close_stream(key, opened)?;
        return Ok(is_in_doubt);
    }
    let limit = if Args(trim).is(1, "~") { limit } else { &[] };
    call(keys, &[&head, trim, limit, rest]).map(|_| false)
}
