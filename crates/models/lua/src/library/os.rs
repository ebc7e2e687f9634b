//! The `os` library, which as in Redis has only `os.clock`.

use crate::raise::{Done, Returned};
use crate::vm::Stack;

pub(super) fn open(stack: &mut Stack<'_>, library: i32) -> Done {
    stack.set_functions(library, &[("clock", clock)])
}

fn clock(stack: &mut Stack<'_>) -> Returned {
    let elapsed = stack.session().clock.get().map(|clock| clock());
    stack.return_number(elapsed.unwrap_or_default().as_secs_f64())
}
