//! Tests that no script can exceed its time or memory limit, or crash the process.

use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_lua::CutOff;

use crate::Bench;

/// A table of a few keys, of which `#` says half a billion.
fn sparse() -> String {
    let keys: String = (0..=29).map(|power| format!("[{}]=1,", 1u32 << power)).collect();
    format!("local t={{{keys}}} assert(#t==2^29) ")
}

fn assert_cut_off(bench: &mut Bench, source: &str, reason: CutOff) {
    assert_eq!(bench.run(source), Err(reason), "{source:.200}");
    assert_eq!(bench.run("return 1").unwrap(), ":1", "after {source:.200}");
}

#[test]
fn endless_work_is_stopped() {
    let mut bench = Bench::new(64 << 20, 200);
    for source in [
        "while true do end",
        "local function f() return f() end f()",
        "while true do redis.call('ping') end",
        "return ('a'):rep(40):find(('a?'):rep(40)..('a'):rep(40)..'b')",
        "return ('a'):rep(5000):match('.-.-.-.-b')",
        "return ('a'):rep(5000):gsub('.*.*.*b','')",
        "for _ in ('('):rep(1e5):gmatch('%b()') do end",
        "return ('a'):rep(1e6):find(('a'):rep(5e5)..'b',1,true)",
        "local s=('a'):rep(1e6) for i=1,2000 do local _=s<s end",
        "local s,t=('a'):rep(1e5),{} for i=1,1000 do t[i]=s end table.sort(t)",
        "local s,t=('a'):rep(1e5),{} for i=1,1000 do t[i]=s end table.sort(t,rawequal)",
        "table.insert({},-2^31,1)",
        &format!("{} table.remove(t,1)", sparse()),
        &format!("{} table.foreachi(t,math.randomseed)", sparse()),
        "local a={} a[1]=a a[2]=a return a",
        "local a={} for i=1,9 do a[i]=a end cmsgpack.pack(a)",
        "local a={} for i=1,60 do a={a,a} end cjson.encode(a)",
        "load(math.random)",
        "loadstring(('a=1 '):rep(5e5))",
    ] {
        assert_cut_off(&mut bench, source, CutOff::Stopped);
    }
    assert_eq!(bench.run("return (''):rep(2^31-1)").unwrap(), "$0");
}

#[test]
fn nothing_catches_a_cut_off() {
    let mut bench = Bench::new(1 << 20, 2000);
    for (cause, reason) in [
        ("while true do end", CutOff::Stopped),
        ("local s='x' while true do s=s..s end", CutOff::Memory),
        ("string.rep('x',1e9)", CutOff::Memory),
        ("redis.pcall('gone')", CutOff::ByHost),
    ] {
        for catcher in [
            "pcall(f)",
            "xpcall(f,function() while true do end end)",
            "xpcall(error,f)",
            "coroutine.resume(coroutine.create(f))",
            "pcall(coroutine.wrap(function() pcall(f) end))",
            "load(f)",
            "pcall(string.gsub,'a','a',f)",
            "pcall(table.sort,{1,2},f)",
            "pcall(tostring,setmetatable({},{__tostring=f}))",
        ] {
            for sequel in ["return 1", "redis.call('after')", "while true do end"] {
                assert_eq!(
                    bench.run(&format!("local function f() {cause} end {catcher} {sequel}")),
                    Err(reason)
                );
                assert!(
                    bench.commands.iter().all(|words| words[0] == "gone"),
                    "{cause}; {catcher}"
                );
            }
        }
    }
}

#[test]
fn memory_is_limited_inside_and_outside_of_lua() {
    let mut bench = Bench::new(2 << 20, u64::MAX);
    let list = "local s,t=('x'):rep(1e5),{} for i=1,100 do t[i]=s end";
    for source in [
        "local t={} while true do t[#t+1]={} end",
        "local t={} while true do t[#t+1]=coroutine.create(function() end) end",
        "string.rep('xx',2^62)",
        &format!("{list} table.concat(t)"),
        &format!("{list} cjson.encode(t)"),
        &format!("{list} cmsgpack.pack(t)"),
        &format!("{list} redis.call(unpack(t))"),
        &format!("{list} s:gsub('.',s)"),
        &format!("{list} struct.pack(('s'):rep(100),unpack(t))"),
        &format!("{list} load(function() return s end)"),
        &format!("{list} local function f(c) return c=='a' and s or ('ab'):gsub('.',f) end f()"),
        "cjson.decode('['..('[],'):rep(1e5)..'1]')",
    ] {
        assert_cut_off(&mut bench, source, CutOff::Memory);
    }
}

#[test]
fn garbage_does_not_count() {
    let mut bench = Bench::new(2 << 20, u64::MAX);
    for source in [
        "local s=('x'):rep(2e5) for i=1,200 do local _=i..s end return 1",
        "local kept={} for i=1,15000 do kept[i]={} end for i=1,1e5 do local _={i} end return 1",
        "for i=1,50 do local _=tostring(i%10):rep(3e5+i) end return 1",
    ] {
        for _ in 0..3 {
            assert_eq!(bench.run(source).expect(source), ":1");
        }
    }
}

#[test]
fn a_reply_has_a_limit() {
    let source = "local s,t=('x'):rep(2^20),{} for i=1,65 do t[i]=s end return t";
    assert_cut_off(&mut Bench::roomy(), source, CutOff::ReplyTooLong);
}

#[test]
fn depth_is_an_error_and_fits_a_stack_of_8_mib() {
    let thread = std::thread::Builder::new().stack_size(8 << 20);
    thread.spawn(go_deep).unwrap().join().unwrap();
}

fn go_deep() {
    let mut bench = Bench::roomy();
    for (source, error) in [
        ("local a={} a[1]=a return a", "*1 -ERR reached lua stack limit"),
        ("local a={} a.map={k=a} return a", "-ERR reached lua stack limit"),
        ("cmsgpack.unpack(('\\145'):rep(1e5))", "stack overflow"),
        ("cmsgpack.unpack(('\\1'):rep(1e5))", "stack overflow"),
        (
            "cjson.decode_max_depth(1e9) cjson.decode(('['):rep(1e5))",
            "too many nested",
        ),
        (
            "string.find(('a'):rep(1e5),('a?'):rep(1e5))",
            "pattern too complex",
        ),
        (
            "local function f() string.gsub('a','a',f) end f()",
            "C stack overflow",
        ),
        (
            "local function f() coroutine.wrap(f)() end f()",
            "C stack overflow",
        ),
        (
            "local a={} a.a=a local function f(n) if n==0 then cjson.encode(a) end \
             string.gsub('a','a',function() f(n-1) end) end f(190)",
            "excessive nesting",
        ),
        ("error({})", "-ERR unknown error script: "),
    ] {
        let reply = bench.run(source).expect(source);
        assert!(reply.contains(error), "{source}: {reply:.200}");
    }
}

#[test]
fn a_coroutine_that_cannot_be_resumed_needs_no_memory() {
    // At each depth in turn, a script that is cut off resumes before the hook ends it.
    let source = "local hog=coroutine.create(function() string.rep('x',1e9) end) \
        local other=coroutine.create(function() end) \
        local function f(n) if n>0 then pcall(f,n-1) else coroutine.resume(hog) coroutine.resume(other) end end";
    let mut bench = Bench::new(1 << 20, u64::MAX);
    let outcomes: Vec<_> = (190..205)
        .map(|depth| bench.run(&format!("{source} f({depth})")))
        .collect();
    assert!(outcomes.contains(&Err(CutOff::Memory)) && outcomes.iter().any(Result::is_ok));
}

#[test]
fn memory_may_end_at_any_allocation() {
    let source = "local co=coroutine.wrap(function(...) local t={...} for i=1,30 do \
        t[i]=cjson.decode(cjson.encode{i,'x'..i}) coroutine.yield(loadstring('return '..i)()) end end) \
        for i=1,30 do pcall(co,i) xpcall(error,tostring) redis.call('a',('b'):rep(i):gsub('b',string.upper)) end return 1";
    let outcomes: Vec<_> = (0..400)
        .map(|step| Bench::new(step * 101, u64::MAX).run(source))
        .collect();
    assert_eq!(outcomes[0], Err(CutOff::Memory));
    assert_eq!(outcomes[399], Ok(":1".to_owned()));
    assert!(
        outcomes
            .iter()
            .all(|outcome| *outcome == outcomes[0] || *outcome == outcomes[399])
    );
}

#[test]
fn a_panic_of_the_host_reaches_the_caller() {
    let mut bench = Bench::roomy();
    let run = || bench.run_with(b"pcall(redis.call,'a')", &[], &mut |_| panic!("of the host"));
    let panic = catch_unwind(AssertUnwindSafe(run)).unwrap_err();
    assert_eq!(panic.downcast_ref(), Some(&"of the host"));
    assert_eq!(bench.run("return redis.call('a')").unwrap(), ":1");
}
