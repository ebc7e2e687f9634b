//! DUMP and RESTORE: each side restores what the other one has dumped.

use bytes::Bytes;
use quorate_proto::Resp;
use quorate_random::Rng;
use quorate_testing::RedisServer;

use super::peer::Redis;
use super::{Beside, COMMANDS, command, line};

/// A string as Redis dumps it, without version and checksum.
const STRING: &[u8] = b"\0\x01v";

/// Commands whose payload is behind the third blank, in place of `P`.
const CASES: &[&str] = &[
    "dump none",
    "restore {k}a 0 P",
    "get {k}a",
    "restore {k}a 0 P",
    "restore {k}a x damaged",
    "restore {k}a 0 P replace nonsense",
    "restore {k}a 0 P replace",
    "restore {k}b x damaged",
    "restore {k}b -1 damaged",
    "restore {k}b 0 damaged",
    "restore {k}b 0 damaged-and-longer",
    "restore {k}b 0 P idletime",
    "restore {k}b 0 P idletime x",
    "restore {k}b 0 P idletime -1",
    "restore {k}b 0 P idletime 1 freq 1",
    "restore {k}b 0 P freq 256",
    "restore {k}b 0 P freq -1",
    "restore {k}b 0 P freq 1 idletime 1",
    "restore {k}b 0 P freq 1 freq 255",
    "restore {k}a 9999999999999 P absttl replace idletime 5",
    "pexpiretime {k}a",
    "restore {k}a 1 P absttl replace",
    "exists {k}a",
    "restore {k}c 100000 P",
    "ttl {k}c",
    "restore {k}c 0 P absttl replace",
    "ttl {k}c",
];

/// Types and values that Redis 7.0 reads and does not write, or that are no value.
fn old_forms() -> Vec<Vec<u8>> {
    let numbers = ziplist(&[
        b"\x05hello",
        b"\x40\x03abc",
        b"\x80\0\0\0\x02hi",
        b"\xc0\x18\xfc",
        b"\xd0\0\0\0\x80",
        b"\xe0\x01\0\0\0\0\0\0\x80",
        b"\xf0\xff\xff\x7f",
        b"\xfe\x80",
        b"\xf1",
        b"\xfd",
    ]);
    let long = ziplist(&[&[&b"\x41\x2c"[..], &[b'x'; 300]].concat(), b"\x01y"]);
    let scores = ziplist(&[b"\x01a", b"\xf2", b"\x01b", b"\x043.25"]);
    vec![
        form(10, &[&numbers]),
        form(10, &[&long]),
        form(13, &[&numbers]),
        form(13, &[&scores]),
        form(12, &[&scores]),
        [b"\x0e\x02".to_vec(), string(&numbers), string(&long)].concat(),
        form(11, &[b"\x02\0\0\0\x03\0\0\0\xfe\xff\x01\0\x02\0"]),
        form(11, &[b"\x08\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\x80"]),
        form(11, &[b"\x03\0\0\0\x01\0\0\0\0\0\0"]),
        form(9, &[b"\x02\x01a\x01\0b\x02cd\x03\x02efgxx\xff"]),
        b"\x03\x03\x01a\x031.5\x01b\xff\x01c\xfe".to_vec(),
        b"\x03\x01\x01a\xfd".to_vec(),
        b"\x03\x01\x01a\x011".to_vec(),
        // A member twice, no member, and none of a type that there is.
        b"\x02\x02\x01a\x01a".to_vec(),
        b"\x05\x02\x01a\0\0\0\0\0\0\0\0\x01a\0\0\0\0\0\0\xf0\x3f".to_vec(),
        b"\x05\x01\x01a\0\0\0\0\0\0\xf8\x7f".to_vec(),
        b"\x01\0".to_vec(),
        b"\x02\0".to_vec(),
        b"\x04\0".to_vec(),
        b"\x05\0".to_vec(),
        b"\x63\0".to_vec(),
        b"\0\x20ab".to_vec(),
        b"\0\xc0\x80".to_vec(),
        b"\0\xc1\0\x80".to_vec(),
        b"\0\xc2\xff\xff\xff\x7f".to_vec(),
        b"\0\xc3\x04\x0f\0a\xe0\x05\0".to_vec(),
        b"\0\xc3\x05\x0f\0a\xe0\x05\0".to_vec(),
        b"\0\x40\x01a".to_vec(),
        b"\0\x80\0\0\0\x01a".to_vec(),
        b"\0\x81\0\0\0\0\0\0\0\x01a".to_vec(),
        b"\0\x01a and more".to_vec(),
    ]
}

/// A value that consists of strings.
fn form(kind: u8, strings: &[&[u8]]) -> Vec<u8> {
    let strings = strings.iter().flat_map(|bytes| string(bytes));
    std::iter::once(kind).chain(strings).collect()
}

fn string(bytes: &[u8]) -> Vec<u8> {
    let length = 0x4000 | bytes.len() as u16;
    [&length.to_be_bytes(), bytes].concat()
}

/// Encodes a ziplist, in which each entry starts with the length of the previous one.
fn ziplist(entries: &[&[u8]]) -> Vec<u8> {
    let (mut body, mut last, mut before) = (Vec::new(), 0, 0);
    for entry in entries {
        last = body.len();
        if before < 254 {
            body.push(before as u8);
        } else {
            body.push(254);
            body.extend_from_slice(&(before as u32).to_le_bytes());
        }
        body.extend_from_slice(entry);
        before = body.len() - last;
    }
    let mut list = (body.len() as u32 + 11).to_le_bytes().to_vec();
    list.extend_from_slice(&(last as u32 + 10).to_le_bytes());
    list.extend_from_slice(&(entries.len() as u16).to_le_bytes());
    list.extend(body);
    list.push(255);
    list
}

/// Appends the RDB version and the checksum to a value.
fn sealed(value: &[u8]) -> Bytes {
    let mut payload = value.to_vec();
    payload.extend_from_slice(&[10, 0]);
    let mut checksum = 0u64;
    for byte in &payload {
        checksum ^= u64::from(*byte);
        for _ in 0..8 {
            let polynomial = if checksum & 1 == 1 {
                0x95ac_9329_ac4b_c9b5
            } else {
                0
            };
            checksum = checksum >> 1 ^ polynomial;
        }
    }
    payload.extend_from_slice(&checksum.to_le_bytes());
    payload.into()
}

fn restore(key: &str, payload: Bytes) -> Vec<Bytes> {
    let mut args = command(&["restore", key, "0", "", "replace"]);
    args[3] = payload;
    args
}

fn element(rng: &mut Rng) -> String {
    let number = rng.next_u64() >> rng.below(64);
    match rng.below(8) {
        0..=2 => (number as i64).to_string(),
        3 => format!("-{}", number >> 1),
        // The order of members is that of Redis if their first 512 bytes differ.
        4 => "again and ".repeat(rng.range_log(1, 50) as usize),
        5 if rng.one_in(20) => format!("{number}").repeat(1000),
        _ => format!("{number:x}"),
    }
}

/// Gives a key another value of any type.
fn fill(rng: &mut Rng) -> Vec<Bytes> {
    let kind = *rng.pick(&["set", "rpush", "sadd", "hset", "zadd"]);
    let mut words = vec![kind.to_owned(), "{k}from".to_owned()];
    let count = if kind == "set" { 1 } else { rng.range_log(1, 700) };
    for _ in 0..count {
        match kind {
            "hset" => words.push(element(rng)),
            "zadd" => words.push((rng.below(1000) as f64 / 8.0 - 20.0).to_string()),
            _ => {}
        }
        words.push(element(rng));
    }
    command(&words.iter().map(String::as_str).collect::<Vec<_>>())
}

/// Compares what a key holds.
fn look(beside: &mut Beside, key: &str) {
    let kind = beside.ours.run(&command(&["type", key]), beside.version);
    beside.run(&command(&["type", key]));
    beside.run(&match &kind[..] {
        b"+string\r\n" => command(&["get", key]),
        b"+list\r\n" => command(&["lrange", key, "0", "-1"]),
        b"+set\r\n" => command(&["smembers", key]),
        b"+hash\r\n" => command(&["hgetall", key]),
        b"+zset\r\n" => command(&["zrange", key, "0", "-1", "withscores"]),
        _ => command(&["exists", key]),
    });
}

/// The string in a reply.
fn payload(reply: &[u8]) -> Bytes {
    let start = reply.iter().position(|byte| *byte == b'\n').unwrap() + 1;
    Bytes::copy_from_slice(&reply[start..reply.len() - 2])
}

/// How many values are tried. Each takes several commands, and long ones.
fn rounds() -> u64 {
    std::env::var("QUORATE_COMMANDS").map_or(COMMANDS, |count| count.parse().unwrap()) / 50
}

#[test]
#[ignore = "needs Redis 8"]
fn restoring_is_that_of_redis() {
    let mut beside = Beside::new(Resp::Two);
    for case in CASES {
        let mut args = line(case);
        if args.get(3).is_some_and(|arg| arg == "P") {
            args[3] = sealed(STRING);
        }
        beside.run(&args);
    }
    let mut from_a_cluster = restore("{k}moved", sealed(STRING));
    from_a_cluster[0] = "RESTORE-ASKING".into();
    beside.run(&from_a_cluster);
    look(&mut beside, "{k}moved");
    for form in old_forms() {
        beside.run(&command(&["del", "{k}old"]));
        beside.run(&restore("{k}old", sealed(&form)));
        look(&mut beside, "{k}old");
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn each_restores_what_the_other_has_dumped() {
    exchange_dumps(Beside::new(Resp::Two));
}

#[test]
#[ignore = "needs Valkey"]
fn dumps_are_exchanged_with_valkey() {
    let valkey = Redis::of(RedisServer::named_by("QUORATE_VALKEY"), Resp::Two);
    exchange_dumps(Beside::of(valkey, Resp::Two));
}

fn exchange_dumps(mut beside: Beside) {
    let mut rng = Rng::new(12);
    for _ in 0..rounds() {
        beside.run(&line("del {k}from"));
        beside.run(&fill(&mut rng));
        let theirs = payload(&beside.redis.run(&line("dump {k}from")));
        let ours = payload(&beside.ours.run(&line("dump {k}from"), Resp::Two));
        assert_eq!(beside.redis.run(&restore("{k}to", ours)), b"+OK\r\n");
        let reply = beside.ours.run(&restore("{k}to", theirs.clone()), Resp::Two);
        assert_eq!(reply, b"+OK\r\n", "{}", theirs.escape_ascii());
        look(&mut beside, "{k}to");
    }
}

/// Redis itself may stop at some of these.
#[test]
#[ignore = "needs Redis 8"]
fn damaged_payloads_are_refused_or_read_as_something_else() {
    let mut beside = Beside::new(Resp::Two);
    let mut rng = Rng::new(13);
    let mut refused = 0;
    for _ in 0..rounds() {
        beside.run(&line("del {k}from"));
        beside.run(&fill(&mut rng));
        let whole = payload(&beside.redis.run(&line("dump {k}from")));
        let mut forms = old_forms();
        forms.push(whole[..whole.len() - 10].to_vec());
        let mut value = rng.pick(&forms).clone();
        for _ in 0..rng.range(1, 4) {
            let at = rng.below(value.len().min(40) as u64) as usize;
            value[at] = rng.next_u64() as u8;
        }
        let reply = beside.ours.run(&restore("{k}to", sealed(&value)), Resp::Two);
        if reply != b"+OK\r\n" {
            assert_eq!(reply, b"-ERR Bad data format\r\n");
            refused += 1;
        }
        let mut damaged = whole.to_vec();
        let at = rng.below(whole.len() as u64) as usize;
        damaged[at] ^= 1 << rng.below(8);
        beside.run(&restore("{k}from", damaged.into()));
    }
    assert!(refused > 0);
}
