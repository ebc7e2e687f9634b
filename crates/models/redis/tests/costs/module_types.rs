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
fn a_costly_path_leaves_the_event_loop() {
    let mut shard = Shard::default();
    shard.run(&format!("json.set k . {}{}", "[".repeat(100), "]".repeat(100)));
    assert!(shard.passes_budget("json.del k $..*..*..x", 500));
    assert!(!shard.passes_budget("json.del k $..x", 500));
}
