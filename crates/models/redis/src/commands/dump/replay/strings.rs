//! Replays the string commands of newer Redis and Valkey versions, which this crate lacks or has fewer
//! options for.

use super::call::{call, counted};
use crate::commands::compare::Comparison;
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

/// MSETEX, whose keys no front end has checked.
pub(super) fn set_many(keys: &mut Keys<'_, '_>, args: Args<'_>) -> Done {
    if counted(args, 1, 2)?
        .iter()
        .step_by(2)
        .any(|key| key.len() > KEY_BYTES_MAX)
    {
        return Err(Failure::from(format!("ERR a key is longer than {KEY_BYTES_MAX} bytes")).into());
    }
    call(keys, &[args.0]).map(drop)
}
