//! Replays the stream commands and options that occur only in append-only files, mostly of Redis 8. Clients
//! cannot send them.

use bytes::Bytes;

use super::references::{References, groups};
use super::trim::replay_acknowledged;
use super::{close_group, consumer_or_new, ids, open_group};
use crate::collections::stream::{Id, Stream};
use crate::commands::dump::replay::call::{call, counted, position};
use crate::commands::{Args, Done, Failure, Stop};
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

/// The ids of `IDS count id...`, and the options on either side of that.
fn listed(args: Args<'_>, from: usize) -> Result<(Vec<Id>, Vec<Bytes>), Failure> {
    let at = position(args, from, &["ids"]).ok_or(Failure::SYNTAX)?;
    let all = counted(args, at + 1, 1)?;
    let options = [&args.0[from..at], args.from(at + 2 + all.len())].concat();
    Ok((
        all.iter().map(|id| ids::exact(id)).collect::<Result<_, _>>()?,
        options,
    ))
}

/// `XNACK key group SILENT | FAIL | FATAL IDS count id... [RETRYCOUNT count] [FORCE]`. In Redis the entries then have no
/// consumer; here they have one without a name.
pub(in crate::commands) fn hand_back(keys: &mut Keys<'_, '_>, args: Args<'_>) -> Done {
    let (key, (ids, options)) = (args.get(1)?, listed(args, 3)?);
    let option = |word| position(Args(&options), 0, &[word]);
    let (mut opened, mut group) = open_group(keys, key, args.get(2)?, "")?;
    let stream = &mut opened.value;
    let mut nameless = consumer_or_new(keys, stream, &group, &Bytes::new())?;
    for id in ids {
        let before = match stream.delivery(keys, &group, id)? {
            Some(delivery) => delivery.count,
            None if option("force").is_some() && stream.entry(keys, id)?.is_some() => 0,
            None => continue,
        };
        let count = match option("retrycount") {
            Some(at) => Args(&options).positive(at + 1)?,
            None if option("silent").is_some() => before.saturating_sub(1),
            None if option("fatal").is_some() => i64::MAX.unsigned_abs(),
            None => before,
        };
        stream.deliver(keys, (&mut group, &mut nameless), id, (0, count))?;
    }
    close_group(keys, key, opened, group, Some(nameless))
}

/// Removes the nameless consumers of [`hand_back`] that have no pending entries.
pub(in crate::commands) fn drop_nameless(keys: &mut Keys<'_, '_>, key: &Bytes) -> Done {
    let stream = keys.read::<Stream>(key)?;
    let mut idle = Vec::new();
    for group in groups(keys, &stream)? {
        let nameless = stream.consumer(keys, &group, &Bytes::new())?;
        idle.extend(
            nameless
                .filter(|consumer| consumer.pending.len() == 0)
                .map(|_| group.name),
        );
    }
    let head = ["xgroup".into(), "delconsumer".into(), key.clone()];
    idle.into_iter()
        .try_for_each(|group| call(keys, &[&head, &[group, Bytes::new()]]).map(drop))
}
