//! The cost of a stream command depends on the entries that it touches, not on the stream's size or its earlier
//! deletes.

use quorate_proto::Token;

use super::shard::Shard;

const ENTRIES: usize = 2000;

#[test]
fn queues_do_not_pass_over_what_was_removed() {
    let deliver = "xadd k 1# f v;xreadgroup group g c streams k >";
    let look = "xrange k - + count 2;xrevrange k + - count 2;xpending k g - + 2;xpending k g - + 2 c";
    for (fill, turn) in [
        ("xadd k 1# f v", "xadd k maxlen 2000 2# f v"),
        ("xadd k 1# f v", "xadd k minid 1# 2# f v"),
        (
            "xadd k 1# f v",
            "xreadgroup group g c count 1 streams k >;xack k g 1#;xdel k 1#",
        ),
        (
            "xlen k",
            "xadd k 1# f v;xreadgroup group g c streams k >;xack k g 1#;xdel k 1#",
        ),
        (deliver, "xack k g 1#;xdel k 1#"),
        (deliver, "xclaim k g d 0 1#"),
        (
            deliver,
            "xautoclaim k g d 0 1# count 1;xreadgroup group g c count 1 streams k 1#",
        ),
    ] {
        let mut shard = Shard::default();
        // An entry that is never acknowledged, and long enough for the stream to be spread.
        shard.run(&format!(
            "xadd k 1 f {};xgroup create k g 0;xreadgroup group g c streams k >",
            "v".repeat(5000)
        ));
        shard.fill(fill, ENTRIES);
        shard.fill(turn, ENTRIES / 2);
        for number in ENTRIES / 2..ENTRIES / 2 + 100 {
            shard.run(&turn.replace('#', &format!("{number:06}")));
            shard.has_cost_at_most(45, turn);
            shard.run(look);
            shard.has_cost_at_most(20, turn);
        }
    }
}

#[test]
fn a_gap_that_grows_is_known_among_wider_ones() {
    let mut shard = Shard::default();
    shard.fill("xadd k 1# f v", ENTRIES);
    for number in (0..ENTRIES).filter(|number| number % 200 != 0) {
        shard.run(&format!("xdel k 1{number:06}"));
        shard.has_cost_at_most(35, "xdel");
    }
}

#[test]
fn rough_trimming_goes_in_blocks_that_are_smaller_for_long_entries() {
    for (value, block) in [("v".to_owned(), 100), ("v".repeat(1000), 4)] {
        let mut shard = Shard::default();
        let mut longest = 0;
        for _ in 0..ENTRIES {
            let reply = shard.run(&format!("xadd k maxlen ~ 500 * f {value};xlen k"));
            longest = longest.max(reply[1].parse().unwrap());
        }
        assert_eq!(longest, 500 + block - 1);
        shard.has_cost_at_most(6 * ENTRIES, "xadd");
    }
}

#[test]
fn a_read_that_finds_nothing_writes_nothing() {
    let mut shard = Shard::default();
    shard.fill("xadd k 1# f v", ENTRIES);
    shard.run("xgroup create k g $");
    shard.cost();
    assert_eq!(
        shard.ask("xreadgroup group g c block 0 streams k >"),
        [Token::NilArray]
    );
    // The key and the group, for the check of all arguments and for the read.
    shard.has_cost_at_most(4, "xreadgroup");
}

#[test]
fn each_change_shows_in_the_key_and_no_row_is_left_behind() {
    for (database, entries) in [(0, 3), (0, ENTRIES), (1, ENTRIES)] {
        let mut shard = Shard::in_database(database);
        shard.fill("xadd k 1# f v", entries);
        let rows = shard.rows();
        for change in [
            "xgroup create k g 0",
            "xgroup createconsumer k g c",
            "xreadgroup group g c streams k >",
            "xreadgroup group g c streams k 0",
            "xclaim k g d 0 1000001",
            "xautoclaim k g e 0 0 count 1",
            "xack k g 1000002",
            "xgroup setid k g 0",
            "xgroup delconsumer k g d",
            "xgroup destroy k g",
            "xsetid k 2000000",
            "xadd k * f v",
            "xdel k 1000001",
        ] {
            let before = shard.fingerprint("k");
            shard.run(change);
            assert_ne!(shard.fingerprint("k"), before, "{change}");
        }
        assert_eq!(shard.rows(), rows);
        shard.cost();
        shard.run("rename k {k}other;del {k}other");
        shard.has_cost_at_most(8, "del");
        while shard.sweep() {}
        assert_eq!(shard.rows(), 0);
    }
}

#[test]
fn ids_and_idle_times_go_by_the_time_of_the_entry() {
    let mut shard = Shard::default();
    for (now_ms, id) in [(50, "50-0"), (50, "50-1"), (40, "50-2"), (60, "60-0")] {
        shard.now_ms = now_ms;
        assert_eq!(shard.run("xadd k * f v"), [id]);
    }
    shard.run("xgroup create k g 0;xreadgroup group g c count 1 streams k >");
    shard.now_ms = 67;
    assert_eq!(shard.run("xpending k g idle 7 - + 1"), ["50-0", "c", "7", "1"]);
    assert_eq!(shard.run("xinfo consumers k g")[5], "7");
    assert!(shard.run("xclaim k g c 8 50-0 justid").is_empty());
    assert_eq!(shard.run("xclaim k g c 7 50-0 justid"), ["50-0"]);
    assert_eq!(shard.run("xinfo consumers k g")[5], "0");
}

#[test]
fn long_names_and_long_replies_are_refused() {
    let mut shard = Shard::default();
    let (longest, long) = ("n".repeat(256), "n".repeat(70_000));
    shard.run(&format!(
        "xadd k 1 f {};xgroup create k {longest} 0",
        "v".repeat(1 << 20)
    ));
    let repeated = format!("streams{}{}", " k".repeat(100), " 0".repeat(100));
    for (line, error) in [
        (format!("xgroup create k {longest}n 0"), "longer than 256 bytes"),
        (
            format!("xreadgroup group {longest} {long} streams k >"),
            "longer than 256 bytes",
        ),
        (format!("xpending k {long}"), "NOGROUP"),
        (format!("xread {repeated}"), "longer than 64 MiB"),
        (
            format!("xclaim k {longest} c 0{} force", " 1".repeat(100)),
            "longer than 64 MiB",
        ),
        (format!("xadd k * f {}", "v".repeat(64 << 20)), "too large"),
    ] {
        let reply = shard.ask(&line);
        assert!(
            matches!(&reply[..], [Token::Error(text)] if String::from_utf8_lossy(text).contains(error)),
            "{error}"
        );
    }
    assert_eq!(shard.run(&format!("xpending k {longest}")), ["0"]);
}

#[test]
fn a_trim_passes_pending_entries_in_one_scan() {
    let mut shard = Shard::default();
    shard.fill("xadd k 1# f v", ENTRIES);
    shard.run("xgroup create k g 0;xgroup create k h 0;xreadgroup group g c streams k >");
    shard.run("xreadgroup group h c count 600 streams k >;xreadgroup group h c noack streams k >");
    // The first is still pending in the other group.
    shard.run("xack k g 1000500 1001000 1001999");
    for (kept, removed, id) in [(ENTRIES - 1, 1, 1_001_000), (10, 1, 1_001_999), (10, 0, 0)] {
        shard.cost();
        assert_eq!(
            shard.ask_revised(&format!("xtrim k maxlen {kept} acked")),
            [Token::Int(removed)]
        );
        shard.has_cost_at_most(2 * ENTRIES + 200, "xtrim");
        assert!(shard.run(&format!("xrange k {id} {id}")).is_empty());
    }
}
