//! Replays the string commands of newer Redis and Valkey versions, which this crate lacks or has fewer
//! options for.

use super::call::{call, counted, position};
use crate::commands::compare::Comparison;
use crate::commands::limits::check_sources;
use crate::commands::{Args, Done, Failure};
use crate::keys::Keys;
use crate::keys::strings::value;
use crate::layout::KEY_BYTES_MAX;

/// SET and DELEX, whose options begin at `from` and may compare the value or its digest. If the comparison
/// holds, the command runs without it, as `name`.
pub(super) fn if_condition_holds(
    keys: &mut Keys<'_, '_>,
    name: &'static str,
    args: Args<'_>,
    from: usize,
) -> Done {
    let found = (from..args.len()).find_map(|at| Some((Comparison::parse(&args.0[at])?, at)));
    if let Some((comparison, at)) = found
        && !comparison.holds(value(keys, args.get(1)?)?.as_deref(), args.get(at + 1)?)?
    {
        return Ok(());
    }
    let at = found.map_or(args.len(), |(_, at)| at);
    call(keys, &[&[name.into()], &args.0[1..at], args.from(at + 2)]).map(drop)
}

/// `MSETEX count key value... [NX | XX] [deadline]`
pub(super) fn set_many(keys: &mut Keys<'_, '_>, args: Args<'_>) -> Done {
    let pairs = counted(args, 1, 2)?;
    let mut options = args.from(2 + pairs.len()).to_vec();
    let condition = position(Args(&options), 0, &["nx", "xx"]);
    let must_exist = condition.map(|at| options.remove(at).eq_ignore_ascii_case(b"xx"));
    for key in pairs.iter().step_by(2) {
        if key.len() > KEY_BYTES_MAX {
            return Err(Failure::from(format!("ERR a key is longer than {KEY_BYTES_MAX} bytes")).into());
        }
        if must_exist == Some(keys.find(key)?.is_none()) {
            return Ok(());
        }
    }
    pairs
        .chunks(2)
        .try_for_each(|pair| call(keys, &[&["set".into()], pair, &options]).map(drop))
}

/// BITOP, which also has DIFF, DIFF1, ANDOR and ONE.
pub(super) fn combine_bits(keys: &mut Keys<'_, '_>, args: Args<'_>) -> Done {
    // The arguments are the bits of the first source, the bits set in any other source, and the bits set in
    // several others.
    let combine: fn(u8, u8, u8) -> u8 = match &args.get(1)?.to_ascii_lowercase()[..] {
        b"diff" => |first, any, _| first & !any,
        b"diff1" => |first, any, _| !first & any,
        b"andor" => |first, any, _| first & any,
        b"one" => |first, any, several| (first ^ any) & !several,
        _ => return call(keys, &[args.0]).map(drop),
    };
    let (mut sources, mut bytes, mut longest) = (Vec::new(), 0, 0);
    for key in args.from(3) {
        let source = value(keys, key)?.unwrap_or_default();
        (bytes, longest) = (bytes + source.len(), longest.max(source.len()));
        check_sources(bytes)?;
        sources.push(source);
    }
    let result = Vec::from_iter((0..longest).map(|at| {
        let mut all = sources.iter().map(|source| source.get(at).copied().unwrap_or(0));
        let first = all.next().unwrap_or(0);
        let (any, several) = all.fold((0, 0), |(any, several), byte| (any | byte, several | any & byte));
        combine(first, any, several)
    }));
    let target = args.get(2)?;
    keys.delete(target)?;
    if !result.is_empty() {
        call(keys, &[&["set".into(), target.clone(), result.into()]])?;
    }
    Ok(())
}
