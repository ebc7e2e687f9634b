//! A small change of a large document or Bloom filter writes little.

use super::shard::Shard;

#[test]
fn a_change_that_shifts_the_text_writes_only_the_chunks_around_it() {
    let mut shard = Shard::default();
    shard.run(&format!("json.set k . [{}0]", "123456789,".repeat(50_000)));
    shard.cost();
    shard.run("json.arrlen k");
    let read = shard.cost();
    for line in [
        "json.set k [25000] 1",
        "json.arrinsert k . 0 7",
        "json.arrpop k . 9",
        "json.arrappend k . 1",
    ] {
        shard.run(line);
        shard.has_cost_at_most(read + 10, line);
    }
}

#[test]
fn a_definite_path_reads_only_the_chunks_on_its_way() {
    for count in [2000, 40_000] {
        let mut shard = Shard::default();
        let records = r#"{"at":[20.5,60.25],"unit":"U0000001","notes":{"n0":"]","n1":[]}},"#.repeat(count);
        // A document of an earlier release gets its summaries with the first change.
        shard.run(&format!(r#"json.set k . {{"records":[{records}0],"last":1}}"#));
        shard.ask_revised("json.set k $.last 2");
        shard.cost();
        let middle = format!("$.records[{}]", count / 2);
        for (line, rows) in [
            ("json.arrlen k $.records", 3),
            ("json.get k $.last", 3),
            ("json.get k @.unit $.last", 6),
            ("json.arrappend k $.records 1", 6),
            ("json.arrpop k $.records", 8),
            ("json.set k @.unit 1", 7),
            ("json.mset k @.unit 2", 8),
            ("json.set k $.records[-1000].new 1", 12),
            (r#"json.merge k @ {"at":null}"#, 7),
            ("json.arrinsert k $.records 1000 1", 9),
            ("json.arrtrim k $.records 1 -1", 8),
            ("json.del k @", 8),
        ] {
            shard.ask_revised(&line.replace('@', &middle));
            let cost = shard.full_cost();
            assert!(cost.rows <= rows && cost.bytes <= 100_000, "{line}: {cost:?}");
        }
    }
}

#[test]
fn an_addition_costs_the_same_at_any_capacity() {
    let mut shard = Shard::default();
    shard.run("bf.reserve k 0.01 300000000");
    shard.has_cost_at_most(20, "an empty filter");
    shard.fill("bf.add k #", 100);
    shard.run("bf.add k new");
    let cost = shard.full_cost();
    assert!(cost.rows <= 30 && cost.bytes <= 6000, "{cost:?}");
}

#[test]
fn a_nearly_empty_page_costs_its_bits() {
    let mut shard = Shard::default();
    shard.run("bf.reserve k 0.01 100000000");
    shard.cost();
    shard.ask_revised(&format!(
        "bf.madd k{}",
        String::from_iter((0..100).map(|nth| format!(" {nth}")))
    ));
    // Each of 800 pages is looked up and written.
    let cost = shard.full_cost();
    assert!(cost.rows <= 1610 && cost.bytes <= 33_000, "{cost:?}");
}

#[test]
fn a_costly_path_leaves_the_event_loop() {
    let mut shard = Shard::default();
    shard.run(&format!("json.set k . {}{}", "[".repeat(100), "]".repeat(100)));
    assert!(shard.passes_budget("json.del k $..*..*..x", 500));
    assert!(!shard.passes_budget("json.del k $..x", 500));
}
