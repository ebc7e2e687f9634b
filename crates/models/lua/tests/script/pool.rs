//! Tests of the memory pool that concurrent scripts share.

use quorate_lua::{CutOff, MemoryPool};
use quorate_proto::{Reply, ReplyWriter};

use crate::Bench;

#[test]
fn scripts_that_run_at_once_stay_within_their_pool() {
    const LARGE: &str =
        "local t = {} for i = 1, 100 do t[i] = ('x'):rep(1e5) .. i end return redis.call('ping')";
    let pool = MemoryPool::new(16 << 20);
    let [mut first, mut second] = [(); 2].map(|()| {
        let mut bench = Bench::new(pool.bytes(), u64::MAX);
        bench.interpreter = bench.interpreter.sharing(pool.clone());
        bench
    });
    let ran = first.run_with(LARGE.as_bytes(), &[], &mut |_| {
        assert_eq!(second.run(LARGE), Err(CutOff::PoolEmpty));
        assert_eq!(second.run("return 7").as_deref(), Ok(":7"));
        Some(Reply::of(ReplyWriter::nil))
    });
    assert!(ran.is_ok_and(|reply| reply.is_nil()));
    // All memory was returned, even by the aborted script, so the next one can reach its own limit.
    let endless = LARGE.replace("100", "1e9");
    assert_eq!(second.run(&endless), Err(CutOff::Memory));
    assert_eq!(second.run(LARGE).as_deref(), Ok(":1"));
}
