//! Stream commands, compared with Redis.

use bytes::Bytes;
use quorate_model_redis::commands::{self, StreamRead, dump};
use quorate_proto::Resp;
use quorate_random::Rng;
use quorate_testing::resp::Reply;

use super::peer::Ours;
use super::{Beside, compare, line, word};

const TABLE: &str = include_str!("stream.txt");

pub(crate) static CASES: std::sync::LazyLock<Vec<&str>> =
    std::sync::LazyLock::new(|| TABLE.lines().filter(|case| !case.is_empty()).collect());

/// The tests make entries idle for several times as long, so that it does not matter how long they take themselves.
const TOLERANCE_MS: u64 = 3_600_000;

/// Whether XINFO, XPENDING or XREADGROUP reply alike, but for times and the size of Redis's tree.
pub(crate) fn are_alike(name: &str, mut ours: &[u8], mut theirs: &[u8]) -> bool {
    let is_pending = name == "xpending" || name == "xreadgroup";
    (is_pending || name == "xinfo")
        && is_alike(&Reply::read(&mut ours), &Reply::read(&mut theirs), is_pending)
}

fn is_alike(ours: &Reply, theirs: &Reply, is_pending: bool) -> bool {
    let (Reply::Aggregate(our_header, ours), Reply::Aggregate(header, theirs)) = (ours, theirs) else {
        return ours == theirs;
    };
    let number = |reply: &Reply| reply.texts()[0].parse::<i64>().unwrap();
    let is_alike_at = |at: usize| {
        if at == 0 || (ours[at].kind(), theirs[at].kind()) != (b':', b':') {
            return is_alike(&ours[at], &theirs[at], is_pending);
        }
        let (field, ours, theirs) = (
            theirs[at - 1].texts().concat(),
            number(&ours[at]),
            number(&theirs[at]),
        );
        let is_time = field == "idle"
            || field == "inactive"
            || is_pending && at == 2
            || (1 << 40..1 << 42).contains(&theirs);
        ours == theirs
            || field.starts_with("radix-tree")
            || is_time && ours.min(theirs) >= 0 && ours.abs_diff(theirs) < TOLERANCE_MS
    };
    our_header == header && (0..theirs.len()).all(is_alike_at)
}

/// Ids rise with the commands, so that streams grow, and most ids that are asked for are recent ones.
pub(super) fn generator() -> impl Fn(&mut Rng) -> Vec<Bytes> {
    let now = std::cell::Cell::new(1);
    move |rng| {
        now.update(|now| now + u64::from(rng.below(3) == 0));
        line(&generate(rng, now.get()))
    }
}

fn generate(rng: &mut Rng, now: u64) -> String {
    let key = word(rng, &["{k}0", "{k}0", "{k}0", "{k}0", "{k}0", "{k}1", "{k}2"]);
    let group = format!("{key} {}", word(rng, &["g", "g", "g", "gg", ""]));
    let consumer = word(rng, &["a", "a", "ab", "b", ""]);
    let id = |rng: &mut Rng| {
        format!(
            "{}-{}",
            now.saturating_sub(rng.range_log(1, 600) - 1),
            rng.below(3) / 2
        )
    };
    let ids = |rng: &mut Rng| Vec::from_iter((0..rng.range_log(1, 150)).map(|_| id(rng))).join(" ");
    let bound = |rng: &mut Rng, end: &str| match rng.below(5) {
        0 => id(rng),
        1 => format!("({}", id(rng)),
        2 => now.saturating_sub(rng.below(100)).to_string(),
        _ => end.to_owned(),
    };
    let (from, to, count) = (bound(rng, "-"), bound(rng, "+"), rng.range_log(1, 100) - 1);
    let idle = word(rng, &["0", "0", "10000000"]);
    let reader = format!("xreadgroup group {} {consumer} count {count}", &group[5..]);
    match rng.below(100) {
        0..=36 => format!("xadd {key} {now}-* f {count}"),
        37 => format!(
            "xadd {key} {now}-* f 1 long {}",
            "v".repeat(rng.range_log(1, 5000) as usize)
        ),
        38 => format!(
            "xadd {key} nomkstream maxlen {} {} f 1",
            rng.range_log(20, 2000),
            id(rng)
        ),
        39..=43 => format!("xdel {key} {}", ids(rng)),
        44..=46 => format!("xrange {key} {from} {to} count {count}"),
        47..=49 => format!("xrevrange {key} {to} {from} count {count}"),
        50..=51 => format!("xread count {count} streams {key} {{k}}1 {} {}", id(rng), id(rng)),
        52..=59 => format!("{reader} streams {key} >"),
        60 => format!("{reader} noack streams {key} {{k}}0 > >"),
        61..=63 => format!("{reader} streams {key} {}", id(rng)),
        64..=69 => format!("xack {group} {}", ids(rng)),
        70 => format!("xpending {group}"),
        71..=72 => format!("xpending {group} idle {idle} {from} {to} {count}"),
        73..=74 => format!("xpending {group} {from} {to} {count} {consumer}"),
        75..=79 => {
            let options = [
                "idle 20000000",
                "force",
                "justid",
                "retrycount 7",
                "force justid",
                "time 5",
            ];
            format!(
                "xclaim {group} {consumer} {idle} {} {}",
                ids(rng),
                word(rng, &options)
            )
        }
        80..=82 => format!("xautoclaim {group} {consumer} {idle} {from} count {count}"),
        83 => format!("xautoclaim {group} {consumer} {idle} {from} justid"),
        84..=85 => format!("xgroup create {group} {} mkstream", word(rng, &["0", "$"])),
        86 => format!("xgroup setid {group} {}", id(rng)),
        87 => format!("xgroup createconsumer {group} {consumer}"),
        88..=90 => format!("xinfo groups {key}"),
        91 => format!("xinfo consumers {group}"),
        92 => format!("xinfo stream {key}"),
        93..=94 => format!("xinfo stream {key} full count {count}"),
        95 => format!("xlen {key}"),
        _ => match rng.below(16) {
            0 => format!("xgroup destroy {group}"),
            1..=3 => format!("xgroup delconsumer {group} {consumer}"),
            4 => format!("xgroup setid {group} {} entriesread {count}", id(rng)),
            5..=6 => format!("xtrim {key} minid {}", id(rng)),
            7 => format!("xtrim {key} maxlen {count}"),
            8 => format!("xsetid {key} {now}-5 entriesadded {}", count * 50),
            9 => format!("xclaim {group} {consumer} 0 {} lastid {}", id(rng), id(rng)),
            10..=12 => format!("copy {key} {{k}}1 replace"),
            13 => "rename {k}1 {k}2".to_owned(),
            14 => "set {k}2 text".to_owned(),
            _ => "del {k}1 {k}2".to_owned(),
        },
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn streams_are_those_of_redis() {
    compare(19, &CASES, generator());
}

#[test]
#[ignore = "needs Redis 8"]
fn their_events_are_those_of_redis() {
    super::events::compare_family(&CASES, generator(), 't');
}

#[test]
#[ignore = "needs Redis 8"]
fn small_entries_are_trimmed_roughly_as_in_redis() {
    let mut beside = Beside::new(Resp::Two);
    for number in 1..=1050 {
        beside.run(&line(&format!("xadd s maxlen ~ 720 {number} f v")));
        beside.run(&line("xlen s"));
    }
    for options in [
        "maxlen ~ 0 limit 99",
        "maxlen ~ 0 limit 250",
        "minid ~ 600",
        "minid ~ 601",
        "maxlen ~ 1 limit 0",
        "maxlen ~ 0",
    ] {
        beside.run(&line(&format!("xtrim s {options}")));
    }
}

/// The payload in a reply to DUMP.
fn payload(reply: &[u8]) -> Option<Bytes> {
    let start = reply.iter().position(|byte| *byte == b'\n').unwrap() + 1;
    (start < reply.len()).then(|| Bytes::copy_from_slice(&reply[start..reply.len() - 2]))
}

fn restore(key: &str, payload: Bytes) -> Vec<Bytes> {
    let mut args = line(&format!("restore {key} 0 payload replace"));
    args[3] = payload;
    args
}

#[test]
#[ignore = "needs Redis 8"]
fn each_side_restores_what_the_other_has_dumped() {
    let mut beside = Beside::new(Resp::Two);
    // Redis then checks all of a payload.
    assert_eq!(
        beside.redis.run(&line("config set sanitize-dump-payload yes")),
        b"+OK\r\n"
    );
    let (mut rng, generate) = (Rng::new(20), generator());
    beside.run(&line("xgroup create {k}0 g 0 mkstream"));
    for round in 0..60 {
        let dump = line("dump {k}0");
        for reply in [beside.redis.run(&dump), beside.ours.run(&dump, Resp::Two)] {
            beside.run(&restore("{k}0", payload(&reply).unwrap()));
            beside.run(&line("xinfo stream {k}0 full count 0"));
        }
        // Both would agree on a payload that has lost something.
        let whole = line("xinfo stream {k}0 full count 0");
        for _ in 0..round * 3 {
            beside.run(&generate(&mut rng));
        }
        let described = |ours: &mut Ours| Reply::read(&mut &ours.run(&whole, Resp::Two)[..]).texts();
        // DUMP has no place for a consumer's active time, so it becomes the time at which the consumer was seen.
        let mut expected = described(&mut beside.ours);
        for at in 1..expected.len() {
            if expected[at] == "active-time" {
                expected[at + 1] = expected[at - 1].clone();
            }
        }
        let ours = payload(&beside.ours.run(&dump, Resp::Two)).unwrap();
        assert_eq!(beside.ours.run(&restore("{k}0", ours), Resp::Two), b"+OK\r\n");
        assert!(described(&mut beside.ours) == expected);
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn what_redis_8_adds_to_a_stream_is_restored() {
    let mut beside = Beside::new(Resp::Two);
    for case in [
        "xadd s 9000000000000 f v",
        "xcfgset s idmp-maxsize 7",
        "xadd s idmp p a * f v",
        "xadd s idmp q b * f v",
        "xgroup create s g 0",
        "xreadgroup group g c streams s >",
        "xreadgroup group g idle streams s >",
        "xnack s g fail ids 2 9000000000000-2 9000000000000-0",
    ] {
        beside.run(&line(case));
    }
    let [theirs, ours] = [
        beside.redis.run(&line("dump s")),
        beside.ours.run(&line("dump s"), Resp::Two),
    ];
    for dumped in [theirs, ours] {
        beside.run(&restore("t", payload(&dumped).unwrap()));
        for case in [
            "xinfo stream t full",
            "xadd t idmp q b * f v",
            "xreadgroup group g d count 1 claim 10000000 streams t >",
        ] {
            beside.run(&line(case));
        }
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn a_stream_of_redis_6_is_restored() {
    let mut beside = Beside::new(Resp::Two);
    let node =
        b"\x1d\0\0\0\x0a\0\x01\x01\0\x01\x01\x01\x81f\x02\0\x01\x02\x01\0\x01\0\x01\x81v\x02\x04\x01\xff";
    let base = (5u128 << 64).to_be_bytes();
    let value = [
        b"\x0f\x01\x10",
        &base[..],
        b"\x1d",
        node,
        b"\x01\x05\0\x01\x01g\x05\0\0\0",
    ]
    .concat();
    beside.run(&restore("s", dump::seal(value, 9).into()));
    beside.run(&line("xinfo stream s full"));
    assert_eq!(beside.ours.run(&line("xlen s"), Resp::Two), b":1\r\n");
}

#[test]
fn a_damaged_payload_is_refused_or_makes_a_stream_that_works() {
    let mut ours = Ours::default();
    for case in [
        "xadd s 1 f v",
        "xadd s 2 g w h x",
        "xgroup create s g 0",
        "xreadgroup group g c streams s >",
    ] {
        ours.run(&line(case), Resp::Two);
    }
    let whole = payload(&ours.run(&line("dump s"), Resp::Two)).unwrap();
    let (mut restored, mut refused) = (0, 0);
    for at in 1..whole.len() - 10 {
        for byte in [0, 1, 2, 0x7f, 0x81, 0xff] {
            let mut value = whole[..whole.len() - 10].to_vec();
            value[at] = byte;
            let reply = ours.run(&restore("t", dump::seal(value, 10).into()), Resp::Two);
            if reply == b"-ERR Bad data format\r\n" {
                refused += 1;
                continue;
            }
            restored += 1;
            for case in [
                "xinfo stream t full",
                "dump t",
                "xack t g 1 2",
                "xtrim t maxlen 0",
                "xgroup destroy t g",
            ] {
                assert_ne!(ours.run(&line(case), Resp::Two)[0], b'-', "{case}");
            }
        }
    }
    assert!(restored > 0 && refused > 0);
}

#[test]
fn the_server_is_told_what_a_read_waits_for() {
    let read = |block_ms, first_key, keys| {
        Some(StreamRead {
            block_ms,
            first_key,
            keys,
            claim_ms: None,
            notes_consumer: false,
        })
    };
    for (text, expected) in [
        ("XREAD streams a 0", read(None, 2, 1)),
        (
            "xread count 1 BLOCK 0 streams streams block $ $",
            read(Some(0), 6, 2),
        ),
        (
            "xreadgroup group streams block block 7 noack streams a >",
            read(Some(7), 8, 1),
        ),
        ("xread block -1 streams a 0", None),
        ("xread streams a b 0", None),
        ("xreadgroup streams a >", None),
        ("xread", None),
        ("mget streams a 0", None),
    ] {
        assert_eq!(commands::stream_read(&line(text)), expected, "{text}");
    }
    let mut marked = line("xreadgroup group g c claim 9 block 7 streams a >");
    commands::correct(&mut marked);
    let claiming = commands::stream_read(&marked).unwrap();
    assert_eq!(
        (claiming.first_key, claiming.claim_ms, claiming.notes_consumer),
        (9, Some(9), true)
    );
    let mut ours = Ours::default();
    for case in ["xadd s 5-1 f v", "xdel s 5-1", "set text v"] {
        ours.run(&line(case), Resp::Two);
    }
    let mut ask = |keys| {
        ours.run(
            &[vec![commands::Internal::LastIds.name().into()], line(keys)].concat(),
            Resp::Two,
        )
    };
    assert_eq!(ask("s none"), b"*2\r\n$3\r\n5-1\r\n$3\r\n0-0\r\n");
    assert!(ask("s text").starts_with(b"-WRONGTYPE"));
}
