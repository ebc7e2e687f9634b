//! Tests that a script cannot escape the sandbox or affect later scripts, and is deterministic for a given seed.

use std::rc::Rc;
use std::time::Duration;

use quorate_lua::{Flags, digest};

use crate::Bench;

#[test]
fn there_is_no_way_out() {
    let mut bench = Bench::roomy();
    for name in "io debug package require module dofile loadfile print getfenv setfenv newproxy".split(' ') {
        assert_eq!(
            bench.run(&format!("return type(rawget(_G,'{name}'))")).unwrap(),
            "$3 nil",
            "{name}"
        );
    }
    for load in [
        "loadstring(s)",
        "load(function() local piece=s s=nil return piece end)",
    ] {
        let reply = bench.run(&format!(
            "local s=string.dump(function() end) return (select(2,{load}))"
        ));
        assert!(reply.unwrap().contains("unexpected symbol"));
    }
    assert!(bench.run("\x1bLuaQ").unwrap().contains("unexpected symbol"));
}

#[test]
fn no_table_that_a_script_can_reach_keeps_anything() {
    let walk = "local seen,count={},0 \
        local function walk(t) if type(t)~='table' or seen[t] then return end seen[t]=true count=count+1 visit(t) \
        walk(getmetatable(t)) visit((select(2,pairs(t)))) for _,v in pairs(t) do walk(v) end end";
    let run = |bench: &mut Bench, visit: &str| {
        bench.run(&format!(
            "local function visit(t) {visit} end {walk} walk(_G) walk(getmetatable('')) return count"
        ))
    };
    let mut bench = Bench::roomy();
    let write = "pcall(function() t.left=1 end) pcall(rawset,t,'left',1) pcall(table.insert,t,1,'left') \
        pcall(setmetatable,t,{left=1})";
    assert!(run(&mut bench, write).unwrap().starts_with(':'));
    let read = "assert(not rawget(t,'left') and unpack(t)~='left' and not (getmetatable(t) or {}).left)";
    // The globals, ten libraries, KEYS, ARGV and the metatable of strings.
    assert_eq!(run(&mut bench, read).unwrap(), ":14");
}

#[test]
fn settings_last_for_one_script() {
    let mut bench = Bench::roomy();
    let probe = "return {cjson.encode(1/3),false,tostring({}),math.random(1e9),collectgarbage('count')}";
    let fresh = bench.run(probe).unwrap();
    let change = "cjson.encode_number_precision(2) redis.setresp(3) tostring({}) math.randomseed(5) \
        return cjson.encode(1/3)";
    assert_eq!(bench.run(change).unwrap(), "$4 0.33");
    assert_eq!(bench.run(probe).unwrap(), fresh);
    assert_eq!(Bench::roomy().run(probe).unwrap(), fresh);
    bench.seed += 1;
    assert_ne!(bench.run(probe).unwrap(), fresh);
}

#[test]
fn objects_are_numbered() {
    let reply = Bench::roomy().run("local t={} return tostring(t)..tostring(pcall)..tostring(t)");
    assert_eq!(
        reply.unwrap(),
        "$66 table: 0x000000000001function: 0x000000000002table: 0x000000000001"
    );
}

#[test]
fn loading_tells_flags_and_errors() {
    let mut bench = Bench::new(1 << 20, 100);
    let mut load = |source: &str| {
        let loaded = bench
            .interpreter
            .load(&digest(source.as_bytes()), source.as_bytes());
        loaded.map_err(|text| String::from_utf8(text).unwrap())
    };
    let flags = |has_shebang, has_both| {
        Ok(Flags {
            has_shebang,
            no_writes: has_both,
            allows_oom: has_both,
        })
    };
    assert_eq!(load("error('not run')"), flags(false, false));
    assert_eq!(load("#!lua\n"), flags(true, false));
    assert_eq!(load("#!lua flags=allow-oom,no-writes\n"), flags(true, true));
    assert_eq!(load("#!lua").unwrap_err(), "ERR Invalid script shebang");
    for (source, reason) in [
        ("return +".to_owned(), "user_script:1: unexpected symbol near '+'"),
        ("f(function() end) ".repeat(20_000), "not enough memory"),
        (" ".repeat(1 << 20), "it takes too long"),
    ] {
        assert_eq!(
            load(&source).unwrap_err(),
            format!("ERR Error compiling script (new function): {reason}")
        );
    }
}

#[test]
fn compiled_scripts_are_kept_until_there_are_too_many() {
    let mut interpreter = Bench::roomy().interpreter;
    // What is kept is not compiled again, so a wrong text goes unnoticed.
    interpreter.load(b"first", b"return 1").unwrap();
    assert!(interpreter.load(b"first", b"+").is_ok());
    for number in 0..10_000 {
        interpreter
            .load(number.to_string().as_bytes(), b"return 1")
            .unwrap();
    }
    assert!(interpreter.load(b"9999", b"+").is_ok());
    assert!(interpreter.load(b"first", b"+").is_err());
}

#[test]
fn what_a_library_sets_while_it_loads_holds_or_is_refused() {
    let function = "redis.register_function('f', function() return cjson.encode(1/3) end)";
    let [seeded, precise] = ["math.randomseed(1)", "cjson.encode_number_precision(3)"]
        .map(|setting| format!("#!lua name=l\n{setting} {function}").into_bytes());
    let interpreter = &mut Bench::roomy().interpreter;
    assert!(
        interpreter
            .describe(&seeded)
            .unwrap()
            .unwrap_err()
            .ends_with(b"math.randomseed")
    );
    let digest = &interpreter.describe(&precise).unwrap().unwrap().digest;
    let script = quorate_lua::Script {
        digest,
        source: &precise,
        keys: &[],
        args: &[],
        seed: 1,
    };
    for _ in 0..2 {
        let reply = interpreter.run_function(&script, b"f", |_| Ok(()), &mut |_| None);
        assert_eq!(reply, Ok(quorate_proto::Reply::of(|reply| reply.bulk(b"0.333"))));
    }
}

/// Redis 8.8 sends the line break, which breaks the protocol.
#[test]
fn an_error_is_one_line() {
    for source in ["error('a\\nb')", "error({err='a\\nb'})"] {
        assert!(Bench::roomy().run(source).unwrap().contains("a b script: "));
    }
}

#[test]
fn the_clock_is_the_one_that_the_interpreter_was_given() {
    let mut bench = Bench::roomy();
    assert_eq!(bench.run("return os.clock()").unwrap(), ":0");
    bench.interpreter = bench
        .interpreter
        .with_clock(Rc::new(|| Duration::from_millis(1500)));
    assert_eq!(bench.run("return os.clock() * 2").unwrap(), ":3");
}
