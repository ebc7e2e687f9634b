//! The modules' values in DUMP and RESTORE.

use quorate_model_redis::commands::dump::{put_string, seal};
use quorate_random::Rng;

use super::{damaged, send};
use crate::redis::peer::Ours;

/// What RedisBloom 2.8 dumps after `BF.RESERVE k 0.1 2` and `BF.MADD k a b c`, without version and checksum.
const FILTER: &[u8] = b"\x07\x810\x16\xe5\xa2\x89\xbe\xf8\x04\x02\x03\x02\x02\x02\x05\x02\x02\
    \x02\x02\x04\x9a\x99\x99\x99\x99\x99\xa9?\x02\x05\x04J\xf7\xd4\x9e\xde\xf0\x18@\x02@@\x02\x00\x05\x08\x00D \x8c\x10\x12\x00 \x02\x02\
    \x02\x04\x04\x9a\x99\x99\x99\x99\x99\x99?\x02\x06\x04\x0b\xd8\x1fx0\xb6\x1e@\x02@@\x02\x00\x05\x080\x00\x00\x06\x00\x80\x01\x00\x02\x01\x00";

/// Scalars, and typed arrays of i16, f16, f32 and bfloat16.
const CBOR: &[u8] = b"\xa2\x61z\x86\xf6\xf5\x19\x03\xe8\x38\x63\xf9\x3e\x00\x61\"\x61a\x84\
    \xd8\x4d\x44\xff\xff\x00\x01\xd8\x54\x44\xcd\x34\x00\xc0\xd8\x55\x44\xcd\xcc\xcc\x3d\xda\x00\x01\x00\x00\x42\x49\x40";

fn document(encoding_version: u8, content: &[u8]) -> Vec<u8> {
    let mut value = [b"\x07\x81E\xe2R8\xdf\x91,", &[encoding_version, 5][..]].concat();
    put_string(&mut value, content);
    value.push(0);
    value
}

fn restore(ours: &mut Ours, value: &[u8]) -> bool {
    send(
        ours,
        &[b"restore", b"k", b"0", &seal(value.to_vec(), 10), b"replace"],
    ) == b"OK"
}

fn dump(ours: &mut Ours) -> Vec<u8> {
    let payload = send(ours, &[b"dump", b"k"]);
    payload[..payload.len() - 10].to_vec()
}

#[test]
fn a_filter_has_the_bytes_that_redisbloom_gives_it() {
    let mut ours = Ours::default();
    ours.ask("bf.insert k error 0.1 capacity 2 items a b c");
    assert_eq!(dump(&mut ours), FILTER);
    ours.ask("bf.add k d");
    assert!(restore(&mut ours, FILTER));
    assert_eq!(ours.ask("bf.mexists k a b c d"), "1 1 1 0");
}

#[test]
fn a_document_in_cbor_is_restored_and_dumped_as_text() {
    let mut ours = Ours::default();
    assert!(restore(&mut ours, &document(4, CBOR)));
    let text = r#"{"z":[null,true,1000,-100,1.5,"\""],"a":[[-1,256],[0.3,-2.0],[0.1],[3.14]]}"#;
    assert_eq!(ours.ask("json.get k"), text);
    assert_eq!(dump(&mut ours), document(3, text.as_bytes()));
    assert!(!restore(&mut ours, &document(4, &[0x81; 100_000])));
}

/// RedisJSON packs an array into 16-bit floats whenever that loses nothing.
#[test]
fn packed_floats_are_restored_as_redis_shows_them_once_the_cluster_follows_it() {
    for (cbor, before, after) in [
        (&b"\xd8\x54\x42\x00\x70"[..], "[8190.0]", "[8192.0]"),
        (
            b"\xda\x00\x01\x00\x00\x44\x80\x47\x80\x49",
            "[65500.0,1050000.0]",
            "[65536.0,1048576.0]",
        ),
        (
            b"\xd8\x54\x44\x01\x5c\x01\xdc",
            "[256.2,-256.2]",
            "[256.3,-256.3]",
        ),
    ] {
        for (version, text) in [(17, before), (18, before), (19, after)] {
            let mut ours = Ours::default();
            ours.cluster_version = Some(version);
            assert!(restore(&mut ours, &document(4, cbor)));
            assert_eq!(ours.ask("json.get k"), text);
        }
    }
}

#[test]
fn an_entry_of_an_older_cluster_restores_neither() {
    let mut ours = Ours::default();
    ours.cluster_version = Some(16);
    assert!(!restore(&mut ours, FILTER) && !restore(&mut ours, &document(3, b"1")));
}

#[test]
fn a_damaged_payload_changes_nothing_or_gives_a_value_that_can_be_dumped_again() {
    let (mut ours, mut rng, mut accepted) = (Ours::default(), Rng::new(3), 0);
    assert!(restore(&mut ours, FILTER));
    for _ in 0..6000 {
        let value = match rng.below(3) {
            0 => damaged(&mut rng, FILTER),
            1 => document(4, &damaged(&mut rng, CBOR)),
            _ => damaged(&mut rng, &document(3, br#"{"a": [1.50, "b"]}"#)),
        };
        let mut expected = dump(&mut ours);
        if restore(&mut ours, &value) {
            accepted += 1;
            ours.ask("bf.madd k d e f g h");
            expected = dump(&mut ours);
            assert!(restore(&mut ours, &expected), "{}", value.escape_ascii());
        }
        assert_eq!(dump(&mut ours), expected, "{}", value.escape_ascii());
    }
    assert!((300..5000).contains(&accepted), "{accepted}");
}
