//! `math.random`. The generator is POSIX's `lrand48`, as in Redis, so `math.randomseed` gives Redis's numbers.

use crate::raise::{Done, Raise, Returned};
use crate::vm::Stack;

pub(super) fn open(stack: &mut Stack<'_>, library: i32) -> Done {
    stack.set_functions(library, &[("random", random), ("randomseed", randomseed)])
}

fn random(stack: &mut Stack<'_>) -> Returned {
    let state = &stack.session().random;
    state.set(state.get().wrapping_mul(0x5_DEEC_E66D).wrapping_add(11) % (1 << 48));
    let unit = f64::from((state.get() >> 17) as i32 % i32::MAX) / f64::from(i32::MAX);
    let count = stack.top();
    let low = match count {
        0 => return stack.return_number(unit),
        1 => 1,
        2 => stack.integer_argument(1)? as i32,
        _ => return Err(Raise::placed("wrong number of arguments")),
    };
    let high = stack.integer_argument(count)? as i32;
    if high < low {
        return Err(Raise::argument(count, "interval is empty"));
    }
    let (low, high) = (f64::from(low), f64::from(high));
    stack.return_number((unit * (high - low + 1.0)).floor() + low)
}

fn randomseed(stack: &mut Stack<'_>) -> Returned {
    let seed = stack.integer_argument(1)? as u32;
    stack.session().random.set(u64::from(seed) << 16 | 0x330E);
    stack.session().has_own_seed.set(true);
    Ok(0)
}
