//! RANDOMKEY inside a transaction or a script. Otherwise a node serves it, with the same [`KeySampler`].

use std::iter;

use bytes::Bytes;
use quorate_proto::{ReplyWriter, ScanIn};
use quorate_random::Rng;
use quorate_request::SLOTS;

use super::key_sampler::{KeySampler, Page, Sampling};
use super::listing::{PAGE_KEYS, SCAN_COUNT, everything, known_count, page, position};
use super::{Args, Done, Function, Stop, commands};
use crate::key_stats;
use crate::keys::Keys;

commands! {
    for Function { is_inner: true, added: CrossShard }

    /// RANDOMKEY in a transaction or a script
    "randomkey" => random_key {
        arity: 1, corrections: &[Redis88Results], reach: Some(|_| Reach::OwnDatabase),
    }
}

/// At the coordinator, RANDOMKEY lists a database of up to this many keys.
const LISTED_MAX: u64 = 256;
/// In a larger one it may overlook one key that its transaction has written for this many keys.
const KEYS_PER_UNCOUNTED: u64 = 16;

fn random_key(keys: &mut Keys<'_, '_>, _args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let slots = if keys.database == 0 { SLOTS } else { 1 };
    let key = if keys.follows_redis_8_8() {
        sampled_key(keys, slots)?
    } else {
        key_after_random_position(keys, slots)?
    };
    reply.bulk_or_nil(key.as_deref());
    Ok(())
}

fn sampled_key(keys: &mut Keys<'_, '_>, slots: u16) -> Result<Option<Bytes>, Stop> {
    let (seed, total) = (keys.random.next_u64(), known_count(keys)?);
    // The coordinator repeats a script whenever it has missed rows, so a small database is best fetched at once.
    if keys.database == 0 && total.is_some_and(|count| count <= LISTED_MAX) {
        let asked = ScanIn {
            limit: PAGE_KEYS,
            ..everything()
        };
        if let (None, found, count) = page(keys, &asked)? {
            return Ok(found.get(Rng::new(seed).below(count) as usize).cloned());
        }
    }
    // The sampler gets past counts that are too high, so only new keys call for exact ones.
    let has_written_few =
        keys.database == 0 && total >= Some(KEYS_PER_UNCOUNTED * key_stats::keys_written(keys));
    let mut sampler = KeySampler::new(0, iter::once(0..slots), seed);
    let answer = |asked: &ScanIn| -> Result<Page, Stop> {
        let part = asked.from.slot..asked.end_slot;
        let known = match total.filter(|_| asked.count_only) {
            Some(_) if part != (0..slots) && has_written_few => key_stats::before_transaction(keys, part)?,
            Some(_) if part != (0..slots) => key_stats::in_transaction(keys, part)?,
            total => total,
        };
        let (next, keys, count) =
            known.map_or_else(|| page(keys, asked), |count| Ok((None, Vec::new(), count)))?;
        Ok(Page { next, keys, count })
    };
    loop {
        match sampler.next_step(usize::MAX) {
            Sampling::Ask(requests) => {
                // All are tried before the first failure counts, so that the coordinator fetches what they miss together.
                let pages = Vec::from_iter(requests.iter().map(answer));
                sampler.take(pages.into_iter().collect::<Result<_, _>>()?);
            }
            Sampling::Done(key) => return Ok(key),
        }
    }
}

/// The pick of earlier revisions: one of the keys after a random scan position, or from the start if there are none.
fn key_after_random_position(keys: &mut Keys<'_, '_>, slots: u16) -> Result<Option<Bytes>, Stop> {
    for start in [keys.random.below(u64::from(slots) << 32), 0] {
        let mut next = Some(position(start));
        while let Some(from) = next {
            let asked = ScanIn {
                from,
                limit: SCAN_COUNT,
                ..everything()
            };
            let (after, mut found, count) = page(keys, &asked)?;
            if count > 0 {
                return Ok(Some(found.swap_remove(keys.random.below(count) as usize)));
            }
            next = after;
        }
    }
    Ok(None)
}
