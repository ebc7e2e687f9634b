//! Tests of the memory that scripts claim from their host.

use std::cell::Cell;
use std::rc::Rc;

use crate::Bench;

#[test]
fn each_large_script_claims_its_memory_and_a_small_one_claims_none() {
    const LARGE: &str = "local t = {} for i = 1, 100 do t[i] = ('x'):rep(1e5) .. i end return #t";
    let (claimed, mut bench) = (Rc::new(Cell::new(0)), Bench::new(16 << 20, u64::MAX));
    let noted = Rc::clone(&claimed);
    bench.interpreter = bench.interpreter.claiming(Rc::new(move |bytes| noted.set(bytes)));
    for _ in 0..2 {
        assert_eq!(bench.run(LARGE).as_deref(), Ok(":100"));
        assert!((8 << 20..16 << 20).contains(&claimed.get()), "{claimed:?}");
        claimed.set(0);
        assert_eq!(bench.run("return 7").as_deref(), Ok(":7"));
        assert_eq!(claimed.get(), 0);
    }
}

#[test]
fn a_long_reply_is_claimed_although_the_heap_is_small() {
    let (claimed, mut bench) = (Rc::new(Cell::new(0)), Bench::new(16 << 20, u64::MAX));
    let noted = Rc::clone(&claimed);
    bench.interpreter = bench.interpreter.claiming(Rc::new(move |bytes| noted.set(bytes)));
    let script = "local x, t = ('x'):rep(1e5), {} for i = 1, 100 do t[i] = x end return t";
    assert!(bench.run(script).is_ok());
    assert!(claimed.get() > 8 << 20, "{claimed:?}");
}
