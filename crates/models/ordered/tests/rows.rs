//! Tests of the row encoding, which existing data depends on.

use quorate_model_ordered::{decode_key, encode_key, is_row_body};

use crate::harness::*;

/// Family, key and value of each row. Runs of one byte are counted, and the spaces that make values long are left out.
fn drawn(region: &Region) -> Vec<String> {
    let draw = |bytes: &[u8]| {
        let runs = bytes
            .trim_ascii_end()
            .chunk_by(|one, next| one == next)
            .map(|run| match run {
                [byte] => format!("{byte:02x}"),
                _ => format!("{:02x}*{}", run[0], run.len()),
            });
        runs.collect::<Vec<_>>().join(" ")
    };
    region
        .rows
        .iter()
        .map(|(key, value)| format!("{}: {}", draw(&key[5..]), draw(value)))
        .collect()
}

#[test]
fn tx_01_rows_are_ordered_by_key_and_then_from_new_to_old() {
    assert_eq!(encode_key(b""), b"\0\0\0\0\0\0\0\0\xf7");
    assert_eq!(encode_key(b"12345678"), b"12345678\xff\0\0\0\0\0\0\0\0\xf7");
    let region = empty().roll("m", 3).roll("m", 7).roll("n m\0", 9);
    let marks = region
        .rows
        .keys()
        .filter(|key| key[5] == 6)
        .map(|key| key[6..].to_vec());
    let due = [("m", 7u64), ("m", 3), ("m\0", 9), ("n", 9)];
    assert!(
        marks.eq(due.map(|(key, ts)| [encode_key(key.as_bytes()), (!ts).to_be_bytes().to_vec()].concat()))
    );
}

#[test]
fn tx_02_keys_are_decoded_whatever_follows_them() {
    for key in (0..20).flat_map(|length| [vec![0; length], vec![0xff; length]]) {
        let encoded = encode_key(&key);
        assert!((0..encoded.len()).all(|end| decode_key(&encoded[..end]).is_none()));
        assert_eq!(decode_key(&[&encoded[..], b"timestamp"].concat()), Some(key));
    }
    assert_eq!(decode_key(b"pear\0\0\0\x01\xfb"), None);
    assert_eq!(decode_key(&[0; 9]), None);
}

#[test]
fn tx_03_a_lock_lies_under_its_key() {
    assert_eq!(
        drawn(&empty().lock("f", 5)),
        ["03 66: 01 02 05 00*7 dc 05 00*14 01 00 66 00*4", "04 66: 05 00*7"]
    );
}

#[test]
fn tx_04_a_version_lies_under_its_key_and_commit_once_it_is_replaced() {
    let mut region = empty().put("f-", 2, 3).roll("f", 4);
    region.ok(prewrite_with("f", 5, |call| {
        call.mutations[0].change = Change::Put(bytes("A"))
    }));
    region.ok(commit("f", 5, 6));
    region.collect(1);
    assert_eq!(
        drawn(&region),
        [
            "03 66: 00 01 05 00*7 06 00*7 01*2 00 41 01 03 00*7 01 04 00*7 04 00*7 04 00*7",
            "05 66 00*7 f8 ff*7 fc: 02 00*7 03 00*8",
            "06 66 00*7 f8 ff*7 fb: 04 00*7 04 00*7",
            "08: 01 00*7",
        ]
    );
}

#[test]
fn tx_05_a_long_value_lies_under_its_key_and_start() {
    assert_eq!(drawn(&empty().lock("f=A", 5))[2..], ["07 66 00*7 f8 ff*7 fa: 41"]);
}

#[test]
fn tx_06_a_lock_is_found_at_its_key_only() {
    assert_eq!(empty().lock("fig=A", 5).at("fig fog", 9), "locked@5 -");
}

#[test]
fn tx_07_a_commit_removes_the_lock() {
    assert_eq!(drawn(&empty().put("f-", 5, 6)), ["03 66: 00 01 05 00*7 06 00*10"]);
}

#[test]
fn tx_08_a_rollback_removes_its_own_value() {
    let before = empty().put("fig=A", 1, 2);
    assert_eq!(
        before.clone().lock("fig=B", 5).roll("fig", 5).rows,
        before.roll("fig", 5).rows
    );
}

#[test]
fn damage_is_an_error_of_the_engine() {
    let mut region = empty().put("f=A", 1, 2).roll("f", 3).lock("f=B", 5);
    let (key, head) = region.rows.pop_first().unwrap();
    let get = OrderedRead::Get {
        at: 4.into(),
        keys: keys("f"),
    };
    for damaged in (0..head.len())
        .map(|end| head.slice(..end))
        .chain([head.repeat(2).into()])
    {
        region.rows.insert(key.clone(), damaged);
        assert!(quorate_model_ordered::read(&region, region.shard(), &get).is_err());
    }
    for body in [&b""[..], b"\x09", b"\x05plain", b"\x05pear\0\0\0\0\xfb"] {
        assert!(!is_row_body(body));
    }
}
