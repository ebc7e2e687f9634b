//! Files that a Redis of today does not write, and damaged ones.

use bytes::Bytes;
use quorate_model_redis::commands::dump::{Value, checksum, put_length, put_stream_node, put_string};
use quorate_random::Rng;

use super::File;
use crate::content::Content as _;
use crate::export::file::{Encoder, Format};
use crate::item::{Item, Key, Part, Reason};
use crate::plan::{Choices, Planner};

const BYTES_MAX: usize = 64 << 10;

fn open(bytes: &[u8]) -> Result<File, String> {
    let from = Box::new(std::io::Cursor::new(bytes.to_vec()));
    File::new("f", from, BYTES_MAX).map_err(|failure| failure.message)
}

fn read(bytes: &[u8]) -> Result<Vec<Item>, String> {
    let mut file = open(bytes)?;
    let items = std::iter::from_fn(|| file.next().transpose());
    items
        .map(|item| item.map_err(|failure| failure.message))
        .collect()
}

/// Describes the items as text.
fn told(bytes: &[u8]) -> Vec<String> {
    let tell = |item| match item {
        Item::Part(Part {
            key,
            deadline_ms,
            value,
            ..
        }) => format!("{} {deadline_ms:?} {value:?}", key.database),
        Item::Stream(part) => {
            let commands = part.value.add(&part.key.name).into_iter();
            let lines = commands.map(|words| words.join(&b' ').escape_ascii().to_string());
            Vec::from_iter(lines).join("; ")
        }
        Item::Command(command) => format!(
            "{} {}",
            command.database,
            command.words.join(&b'|').escape_ascii()
        ),
        Item::LeftOut(left_out) => left_out.to_string(),
        other => format!("{other:?}"),
    };
    read(bytes).unwrap().into_iter().map(tell).collect()
}

fn rdb(header: &str, records: &[&[u8]]) -> Vec<u8> {
    let bytes = [header.as_bytes(), &records.concat(), &[255]].concat();
    [&bytes[..], &checksum(0, &bytes).to_le_bytes()].concat()
}

/// A key of each encoding from before and after Redis 7.0.
fn encodings() -> Vec<u8> {
    let ziplist = b"\x10\x10\0\0\0\x0d\0\0\0\x02\0\0\x01a\x03\xf3\xff";
    let stream = [
        &b"\x15\x01k\0\0\0\0\0\0\0\0\0\x01\x01g\0\0\0\0\x01\x01c"[..],
        &[0; 17],
    ]
    .concat();
    rdb(
        "REDIS0012",
        &[
            b"\xfa\x01a\xc0\x40\xfe\x02\xfb\x01\x01\xf4\x01\x01\0",
            b"\xfd\x10\0\0\x7f\xf8\x05\xf9\x07\0\x01k\xc3\x05\x07\x01ab\x60\x01",
            b"\x01\x01k\x02\x01a\xc1\xfe\xff",
            b"\x03\x01k\x02\x01a\x031.5\x01b\xff",
            b"\x09\x01k\x08\x01\x01a\x01\x01b?\xff",
            b"\x0a\x01k",
            ziplist,
            b"\x0c\x01k",
            ziplist,
            b"\x0d\x01k",
            ziplist,
            b"\x0e\x01k\x01",
            ziplist,
            b"\x14\x01k\x09\x09\0\0\0\x01\0\x07\x01\xff",
            &stream,
            b"\x07\x01m\x05\x02\x01\x05\x01x\x04........\0",
            b"\xf7\x05\x02\x02\x02\x01\0",
            b"\x18\x01h........\x01\x01\x01f\x01v",
            b"\x19\x01h........\x0d\x0d\0\0\0\x03\0\x07\x01\x08\x01\0\x01\xff",
        ],
    )
}

#[test]
fn old_and_new_encodings_are_read_or_left_out() {
    assert_eq!(
        told(&encodings()),
        [
            r#"2 Some(2130706448000) String(b"abababa")"#,
            r#"2 None List([b"a", b"-2"])"#,
            r#"2 None SortedSet([(b"a", 1.5), (b"b", -inf)])"#,
            r#"2 None Hash([(b"a", b"b")])"#,
            r#"2 None List([b"a", b"2"])"#,
            r#"2 None SortedSet([(b"a", 2.0)])"#,
            r#"2 None Hash([(b"a", b"2")])"#,
            r#"2 None List([b"a", b"2"])"#,
            r#"2 None Set([b"7"])"#,
            "XADD k MAXLEN 0 0-1 x x; XSETID k 0-0 ENTRIESADDED 0 MAXDELETEDID 0-0; XGROUP CREATE k g 0-0 ENTRIESREAD 0; \
             XGROUP CREATECONSUMER k g c",
            r#"key "m" of database 2 (data of a module)"#,
            "a record of the type AAAAAAAAA (data of a module)",
            r#"2 None TimedHash([Field { name: b"f", value: b"v", deadline_ms: Some(70368744177663) }])"#,
            r#"2 None Hash([(b"7", b"8")])"#,
        ]
    );
    assert_eq!(told(b"REDIS0003\0\x01k\x01v\xff"), [r#"0 None String(b"v")"#]);
    let valkey = rdb("VALKEY080", &[b"\x16\x01h\x01\x01f\x01v........"]);
    assert_eq!(
        told(&valkey),
        [r#"0 None TimedHash([Field { name: b"f", value: b"v", deadline_ms: Some(70368744177663) }])"#]
    );
}

#[test]
fn search_indexes_are_named_and_empty_records_of_modules_are_no_loss() {
    let head = b"\xf7\x81\x7e\xdf\xe2\x9d\xd7\xb1\xd0\x17\x02\x01";
    let of = |data: &[u8]| told(&rdb("REDIS0012", &[head, data, b"\0"]));
    assert_eq!(of(b"\x02\0"), ["Replayed(0)"]);
    assert_eq!(
        of(b"\x02\x01\x05\x07people\0\x05\x05name\0"),
        [r#"search index "people": its definition of version 23 cannot be read"#]
    );
}

#[test]
fn a_newer_file_is_read_until_an_unknown_type_appears() {
    for header in ["REDIS0099", "VALKEY099"] {
        assert_eq!(told(&rdb(header, &[b"\0\x01k\x01v"])), [r#"0 None String(b"v")"#]);
        assert!(
            read(&rdb(header, &[b"\x63\x01k"]))
                .unwrap_err()
                .contains("version 99")
        );
    }
    let importing = told(&rdb("VALKEY080", &[b"\xf3\x03job\x01\x05\x09\0\x01k\x01v"]));
    assert!(importing.len() == 2 && importing[0].contains("from another master"));
}

#[test]
fn template_hashes_are_read() {
    let template = b"\xf2\x07\x01\x01f";
    let (names, values) = (
        b"\x0a\x0a\0\0\0\x01\0\x81f\x02\xff",
        b"\x0c\x0c\0\0\0\x02\0\x07\x01\x81v\x02\xff",
    );
    let records: [&[u8]; 8] = [
        template,
        b"\x1d\x01k\0",
        names,
        values,
        b"\x1e\x01k",
        values,
        b"\x1f\x01k\x01\x01\x01f\x01v",
        b"\x20\x01k\x07\x01v",
    ];
    assert_eq!(
        told(&rdb("REDIS0015", &records)),
        [r#"0 None Hash([(b"f", b"v")])"#; 4]
    );
    assert!(read(&rdb("REDIS0015", &records[1..])).is_err());
    assert!(read(&rdb("REDIS0015", &[template, template])).is_err());
}

#[test]
fn field_deadlines_of_release_candidates_are_read() {
    let at_ms = 4_102_444_800_000_u64;
    let table = [&b"\x16\x01k\x01\x81"[..], &at_ms.to_be_bytes(), b"\x01f\x01v"].concat();
    let listpack = [
        &b"\x17\x01k\x17\x17\0\0\0\x03\0\x81f\x02\x81v\x02\xf4"[..],
        &at_ms.to_le_bytes(),
        b"\x09\xff",
    ]
    .concat();
    assert_eq!(
        told(&rdb("REDIS0012", &[&table, &listpack])),
        [r#"0 None TimedHash([Field { name: b"f", value: b"v", deadline_ms: Some(4102444800000) }])"#; 2]
    );
}

#[test]
fn streams_of_all_encodings_are_read() {
    let id = 5_u128.to_be_bytes();
    let mut entries = vec![1];
    put_stream_node(&mut entries, &[(5, vec!["a".into(), "b".into()])]);
    let pending = [&b"\x01"[..], &id, &9_u64.to_le_bytes(), b"\x03"].concat();
    let owned = [&b"\x01"[..], &id].concat();
    let old: [&[u8]; 7] = [
        b"\x0f\x01k",
        &entries,
        b"\x01\0\x06\x01\x01g\0\x05",
        &pending,
        b"\x01\x01c",
        &[0; 8],
        &owned,
    ];
    assert_eq!(
        told(&rdb("REDIS0009", &old)),
        [
            "XADD k 0-5 a b; XSETID k 0-6 ENTRIESADDED 1 MAXDELETEDID 0-0; XGROUP CREATE k g 0-5 ENTRIESREAD -1; \
          XGROUP CREATECONSUMER k g c; XCLAIM k g c 0 0-5 TIME 9 RETRYCOUNT 3 FORCE JUSTID"
        ]
    );
    // The pending entry has no consumer, which only the newest encoding allows.
    let head = [
        &entries[..],
        b"\x01\0\x06\0\x05\0\x06\x02\x01\x01g\0\x05\x01",
        &pending,
        b"\0",
    ]
    .concat();
    assert_eq!(
        told(&rdb(
            "REDIS0014",
            &[
                b"\x1b\x01k",
                &head,
                &owned,
                b"\x07\x07\x01\x01p\x01\x01i\0\x05\x01\0"
            ]
        )),
        [
            "XADD k 0-5 a b; XSETID k 0-6 ENTRIESADDED 2 MAXDELETEDID 0-6; XGROUP CREATE k g 0-5 ENTRIESREAD 1; \
          XCLAIM k g  0 0-5 TIME 0 RETRYCOUNT 3 FORCE JUSTID"
        ]
    );
    assert!(
        read(&rdb("REDIS0010", &[b"\x13\x01k", &head]))
            .unwrap_err()
            .contains("damaged")
    );
}

#[test]
fn an_rdb_file_that_is_cut_off_or_changed_anywhere_is_refused_with_an_offset() {
    let whole = encodings();
    for at in "REDIS0012".len()..whole.len() {
        let why = read(&whole[..at]).unwrap_err();
        assert!(
            why.contains(&format!("cut off: it ends at offset {at},")),
            "{why}"
        );
        let mut changed = whole.clone();
        changed[at] ^= 1 << (at % 8);
        assert!(read(&changed).unwrap_err().contains("offset "), "{at}");
    }
}

const COMMANDS: &[u8] =
    b"\xef\xbb\xbf# it's a comment\r\n\r\nset \"a b\" '\\n'\r\nselect 3\nGET a\nXNEW s * a b\nINCR\n\
    MULTI\nSELECT 4\nINCR no\nDISCARD\nMULTI\nINCR a\nEXEC\nAUTH secret\n\
    PEXPIREAT a 5\nPERSIST a\nDEL a\nINCR a\n*3\r\n$4\r\nMSET\r\n$2\r\n\r\n\r\n$0\r\n\r\n";

#[test]
fn lines_and_resp_are_read_as_redis_would_run_them() {
    assert_eq!(
        told(COMMANDS),
        [
            r"0 SET|a b|\\n",
            "Ignored",
            "line 6: XNEW (unknown command)",
            "line 7: INCR (wrong number of arguments)",
            "3 INCR|a",
            "line 15: AUTH (command that is not about keys)",
            "3 PEXPIREAT|a|5",
            "line 17: PERSIST (change of a key whose deadline has passed since)",
            "3 DEL|a",
            "3 INCR|a",
            r"3 MSET|\r\n|",
        ]
    );
}

#[test]
fn damaged_commands_are_refused_with_their_place() {
    for (bytes, why) in [
        (&b""[..], "it is empty"),
        (b"SET a b\nSET a \"b\n", "line 2: the quotes do not match"),
        (b"SET a b\na,b\n", "line 2: this is no command"),
        (b"SET a b\rSET c d\r", "line 1: a carriage return"),
        (b"SET a \0\0\n", "line 1: damaged"),
        (b"SET a b\nSET c hal", "cut off: line 2"),
        (b"SELECT x\n", "line 1: SELECT takes"),
        (b"\nMULTI\nINCR a\n", "cut off: the MULTI at line 2"),
        (b"EXEC\n", "line 1: EXEC is out of place"),
        (
            b"PING\n*2\r\n$4\r\nINCR\r\n$2\r\na",
            "ends at offset 24, within the command at offset 5",
        ),
        (b"*2\r\n$3\r\nINCR\r\n$1\r\na\r\n", "damaged before offset 12"),
        (b"*2\r\n$4\r\nINCR\r\n$99999999999999\r\n", "cut off"),
        (b"\x1f\x8b\x08", "gzip"),
        (b"QUORATE-BAK\n\x01\0\0\0", "use `quorate restore`"),
        (
            b"\0\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\xed\xda\x0c\xed\x02\0\0\0",
            "a snapshot of etcd",
        ),
    ] {
        let said = read(bytes).unwrap_err();
        assert!(said.contains(why), "{said}");
    }
}

#[test]
fn what_is_too_large_is_passed_over_and_the_rest_is_read() {
    // A list of several parts, with a long element at its end.
    let mut list = b"\x01\x01k".to_vec();
    put_length(&mut list, 3001);
    (0..3000).for_each(|_| put_string(&mut list, b"a"));
    put_string(&mut list, &[0; BYTES_MAX]);
    // Compressed bytes that would unpack to 4 GiB.
    let bomb = b"\0\x01b\xc3\x01\x80\xff\xff\xff\xff?";
    let long = format!("*2\r\n$4\r\nINCR\r\n$70000\r\n{}\r\nINCR a\n", "x".repeat(70_000));
    let items = read(&[rdb("REDIS0009", &[&list, bomb]), long.into()].concat()).unwrap();
    let [
        parts @ ..,
        Item::LeftOut(a),
        Item::LeftOut(b),
        Item::LeftOut(c),
        Item::Command(_),
    ] = &items[..]
    else {
        panic!("{items:?}");
    };
    assert!(
        parts.len() > 1
            && parts
                .iter()
                .all(|part| matches!(part, Item::Part(part) if !part.is_last))
    );
    assert_eq!([a.reason, b.reason, c.reason], [Reason::TooLarge; 3]);
}

#[test]
fn a_position_is_found_again_in_the_same_bytes_only() {
    let bytes = [&encodings(), &COMMANDS[3..]].concat();
    let mut first = open(&bytes).unwrap();
    loop {
        let item = first.next().unwrap();
        let mut second = open(&bytes).unwrap();
        second.resume(first.position).unwrap();
        assert_eq!(second.next().unwrap(), item);
        if item.is_none() {
            break;
        }
    }
    let mut other = bytes.clone();
    other[encodings().len() + 3] ^= 1;
    assert!(open(&other).unwrap().resume(first.position).is_err());
}

#[test]
fn any_bytes_are_read_back_from_each_format() {
    let odd = Bytes::from_iter(0..=255);
    let part = || Part {
        key: Key {
            database: 0,
            name: odd.clone(),
        },
        deadline_ms: None,
        value: Value::List(vec![odd.clone(), Bytes::new(), "#".into()]),
        is_first: true,
        is_last: true,
    };
    for format in [Format::Rdb, Format::Commands, Format::Resp] {
        let mut bytes = Vec::new();
        let mut encoder = Encoder::new(&mut bytes, format).unwrap();
        encoder.put(&Item::Part(part())).unwrap();
        encoder.finish().unwrap();
        match read(&bytes).unwrap().pop().unwrap() {
            Item::Command(command) => assert_eq!(command.words[1..], [&odd[..], &odd, b"", b"#"]),
            item => assert_eq!(item, Item::Part(part())),
        }
    }
}

#[test]
fn changed_files_are_planned_or_refused_with_a_place() {
    let planner = Planner {
        choices: Choices::default(),
        sharded: Some(0),
        run: 0,
    };
    // Without a checksum, damage gets as far as it can.
    let mut keys = encodings();
    keys.iter_mut().rev().take(8).for_each(|byte| *byte = 0);
    let mut random = Rng::new(21);
    let (mut planned, mut refused) = (0, 0);
    for round in 0..10_000 {
        let mut bytes = if round % 2 == 0 {
            keys.clone()
        } else {
            COMMANDS.to_vec()
        };
        for _ in 0..=random.below(3) {
            let at = 9 + random.below(bytes.len() as u64 - 9) as usize;
            match random.below(4) {
                0 => drop(bytes.remove(at)),
                1 => bytes.insert(at, bytes[random.below(bytes.len() as u64) as usize]),
                2 => bytes[at] = [0x80, 0x81, 0xc3, 0xff, b' ', b'\n'][random.below(6) as usize],
                _ => bytes[at] = random.next_u64() as u8,
            }
        }
        match read(&bytes) {
            Ok(items) => {
                planned += items
                    .into_iter()
                    .map(|item| planner.plan(item).writes.len())
                    .sum::<usize>()
            }
            Err(why) => {
                assert!(
                    why.contains("offset ") || why.contains("line "),
                    "round {round}: {why}"
                );
                refused += 1;
            }
        }
    }
    assert!(planned > 1000 && refused > 1000, "{planned} {refused}");
}
