//! Cross-slot transactions that are long, wide or large. Each is atomic, and leaves no slot locked.

use super::{PATIENT, expect, open};
use crate::support::{Cluster, until};

/// A script that writes `a` and `b` first.
fn script(rest: &str) -> String {
    format!("EVAL \"redis.call('incr', 'a') redis.call('incr', 'b') {rest}\" 2 a b")
}

#[test]
fn a_script_that_loops_is_killed_and_one_that_only_seems_to_is_not() {
    let cluster = Cluster::alone_with(&[PATIENT, &["--script-timeout-ms", "60000"]].concat());
    let (line, killer) = (&mut open(&cluster, 0), &mut open(&cluster, 0));
    for endless in ["while true do end", "for i = 1, 1e9 do redis.call('get', i) end"] {
        line.send(&script(endless));
        until("the script is killed", || {
            killer.send("SCRIPT KILL").read() == "+OK"
        });
        let reply = line.read();
        assert!(reply.starts_with("-ERR Script killed by user"), "{reply}");
        expect(line, "EXISTS a b", ":0");
    }
    let guessing = script("if not redis.call('get', 'c') then while true do end end return 7");
    expect(line, &format!("SET c 1; {guessing}; MGET a b"), "+OK; :7; 1 1");
}

#[test]
fn a_script_uses_thousands_of_keys_that_it_does_not_declare() {
    let cluster = Cluster::alone_with(&[PATIENT, &["--script-timeout-ms", "60000"]].concat());
    let line = &mut open(&cluster, 0);
    expect(
        line,
        &script("for i = 1, 2000 do redis.call('set', 'n' .. i, i) end return redis.call('dbsize')"),
        ":2002",
    );
    let sum = "local n = 0 for _, key in ipairs(redis.call('keys', 'n*')) do n = n + redis.call('get', key) end return n";
    expect(line, &script(sum), ":2001000");
    let flush = script("redis.call('flushall') redis.call('select', 3) return redis.call('incr', 'a')");
    expect(
        line,
        &format!("MULTI; {flush}; DBSIZE; EXEC; SELECT 3; GET a"),
        "+OK; :1 :0; +OK; 1",
    );
}

#[test]
fn a_transaction_that_writes_too_much_changes_nothing_and_shows_in_the_status() {
    let cluster = Cluster::alone_with(&[PATIENT, &["--script-timeout-ms", "60000"]].concat());
    let line = &mut open(&cluster, 0);
    let much = script("local s = string.rep('x', 2^24) for i = 1, 17 do redis.call('set', i, s) end");
    let reply = line.send(&much).read();
    assert!(
        reply.starts_with("-ERR ") && reply.contains("is too large"),
        "{reply}"
    );
    expect(line, "DBSIZE", ":0");
    until("the refusal is a warning", || {
        line.send("QUORATE WARNINGS").read().contains("is too large")
    });
}

/// The limits are a thirty-second of the memory, and never below 64 MiB.
#[test]
fn a_script_reads_and_writes_more_than_64_mib_where_there_is_memory() {
    let cluster = Cluster::alone_with(&[PATIENT, &["--script-timeout-ms", "60000"]].concat());
    let line = &mut open(&cluster, 0);
    if !line
        .send("CONFIG GET script_memory_bytes")
        .read()
        .contains("512MiB")
    {
        return eprintln!("skipped: the machine has less than 4 GiB of memory");
    }
    let move_jobs = "local job = string.rep('x', 2^20) \
        for i = 1, 70 do redis.call('zadd', KEYS[1], i, i) redis.call('rpush', KEYS[2], job) end \
        return redis.call('lrange', KEYS[2], 0, -1)";
    for keys in ["{q}delayed {q}jobs", "a b"] {
        let jobs = line.send(&format!("EVAL \"{move_jobs}\" 2 {keys}")).read();
        assert!(jobs.len() >= 70 << 20, "{jobs}");
    }
    expect(line, "LLEN {q}jobs; LLEN b", ":70; :70");
}
