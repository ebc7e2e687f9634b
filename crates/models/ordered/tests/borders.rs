//! Scans and writes at the border between two shards. After a split both keep their rows under the same
//! prefix in the engine, and each must stay within its own range.

use quorate_model_ordered::{is_row_body, key_of_row, ranges, safe_point};

use crate::harness::*;

/// Pages through the shards as a client does.
fn scan_all(regions: &[&Region], mut scan: Scan) -> Vec<Bytes> {
    let mut keys = Vec::new();
    loop {
        let read = raw_scan(scan.clone());
        let region = regions
            .iter()
            .find(|region| region.span.contains(&read.routing_key()))
            .unwrap();
        let page = region.page(read);
        assert!(page.pairs.iter().all(|(key, _)| region.span.contains(key)));
        scan.limit -= page.pairs.len() as u32;
        keys.extend(page.pairs.into_iter().map(|(key, _)| key));
        match page.rest {
            Some(rest) if scan.limit > 0 => scan.range = rest,
            _ => return keys,
        }
    }
}

#[test]
fn raw_11_a_scan_misses_nothing_at_a_border() {
    let mut left = empty();
    left.ok(raw_write(Column::Default, &many(60)));
    let right = left.split("k0030");
    assert_eq!(scan_all(&[&left, &right], Scan::new(all(), 50)), keys(&many(50)));
}

#[test]
fn every_range_is_scanned_across_every_border_in_both_directions() {
    let longest = "b".repeat(KEY_BYTES_MAX);
    let names = ["", "\0", "a", "a\0", "a\0\0", "a\x01", &longest, "c"];
    for border in &names[1..] {
        let mut left = empty();
        left.ok(raw_write(
            Column::Default,
            &names.map(|name| format!("{name}=v")).join(" "),
        ));
        let right = left.split(border);
        for range in names
            .iter()
            .flat_map(|start| names.map(|end| KeyRange::new(bytes(start), bytes(end))))
        {
            for (is_reverse, bytes_max) in [(false, 0), (true, 0), (false, u32::MAX), (true, u32::MAX)] {
                let mut due: Vec<_> = names
                    .iter()
                    .map(bytes)
                    .filter(|key| range.contains(key))
                    .collect();
                if is_reverse {
                    due.reverse();
                }
                let scan = Scan {
                    is_reverse,
                    bytes_max,
                    ..Scan::new(range.clone(), 99)
                };
                assert_eq!(scan_all(&[&left, &right], scan), due);
            }
        }
    }
}

#[test]
fn tx_70_a_commit_across_a_new_border_changes_nothing() {
    let mut left = empty().lock("ash=A yew=A", 40);
    let mut right = left.split("m");
    let outside = OrderedError::OutsideShard {
        key: bytes("yew"),
        shard: left.span.clone(),
    };
    assert_eq!(
        left.read(OrderedRead::Get {
            at: 9.into(),
            keys: keys("ash yew")
        }),
        outside.clone().into()
    );
    left.only_answers(commit("ash yew", 40, 52), outside);
    left.ok(commit("ash", 40, 52));
    right.ok(commit("yew", 40, 52));
    assert_eq!([left.at("ash", 52), right.at("yew", 52)], ["A"; 2]);
}

#[test]
fn a_write_on_a_range_ends_at_the_border() {
    let mut left = empty().put("m=A", 1, 2).put("m=B", 3, 4).lock("m=C", 40);
    left.ok(raw_write(Column::Default, "m=A"));
    left.ok(OrderedWrite::RaiseSafePoint { range: all(), ts: 9 });
    let rest = Some(left.split("m").span);
    for call in [
        resolve(40, None),
        OrderedWrite::DestroyRange { range: all() },
        OrderedWrite::Collect {
            range: all(),
            resolved_ts: 9,
        },
        OrderedWrite::RawDeleteRange {
            column: Column::Default,
            range: all(),
        },
    ] {
        left.only_answers(call, OrderedAnswer::Step { rest: rest.clone() });
    }
}

#[test]
fn after_a_split_each_row_has_one_owner_who_needs_no_others() {
    let changes = |value: &str| {
        ["", "1234567", "12345678", "12345678\0"]
            .map(|key| format!("{key}={value}"))
            .join(" ")
    };
    let mut left = empty()
        .put(&changes("A"), 1, 2)
        .put(&changes("B"), 3, 4)
        .roll(&changes(""), 5)
        .lock(&changes("C"), 6);
    left.collect(2);
    let (right, rows) = (left.split("12345678"), left.rows.len());
    for (mut region, names) in [(left, "= 1234567"), (right, "12345678 12345678\0")] {
        let own: Vec<_> = ranges(region.shard())
            .map(|(start, end)| KeyRange::new(start, end))
            .collect();
        region
            .rows
            .retain(|key, _| is_row_body(&key[5..]) && own.iter().any(|range| range.contains(key)));
        assert_eq!(2 * region.rows.len(), rows);
        assert_eq!([2, 4].map(|ts| region.at(names, ts)), ["A A", "B B"]);
        assert_eq!(safe_point(&region, region.shard()).unwrap(), 2);
    }
}

#[test]
fn every_row_names_its_key_so_that_old_versions_count_towards_a_border() {
    let long = "v".repeat(300);
    let region = empty()
        .put(&format!("12345678={long} b=A"), 1, 2)
        .put("12345678=B", 3, 4)
        .roll("b=", 5)
        .lock("b=C", 6);
    let mut keys = Vec::from_iter(region.rows.keys().map(|row| key_of_row(row).unwrap()));
    assert!(keys.len() >= 5, "heads, a version, a value and a lock");
    keys.sort();
    keys.dedup();
    assert_eq!(keys, [&b"12345678"[..], b"b"]);
}
