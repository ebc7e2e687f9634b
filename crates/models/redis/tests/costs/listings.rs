//! The cost of commands that list or count all keys, where they have to skip tombstones.

use std::collections::BTreeSet;

use quorate_random::Rng;
use quorate_request::SLOTS;
use quorate_storage::engine::{Engine as _, LsmEngine, WriteBatch};

use super::shard::Shard;
use crate::redis::line;

/// Skipping these tombstones is up to the real storage engine, so this test uses it and reads its counter. Only the
/// first round of requests may step over them all.
#[test]
fn deleted_keys_and_deadlines_are_passed_once() {
    for (database, deleted) in [(0, 1000), (0, 10_000), (1, 1000), (1, 10_000)] {
        let mut shard = Shard::in_database(database);
        shard.upgrade();
        shard.fill("set {q}stays# v px 9000", 3);
        shard.fill("set {q}job# v px 5;del {q}job#", deleted);
        shard.now_ms = 10;
        let path = std::env::temp_dir().join(format!("quorate-listings-{}", std::process::id()));
        let mut engine = LsmEngine::open(&path).unwrap();
        let changes = shard.rows.all.clone().into_iter().collect();
        engine.write(WriteBatch { changes }).unwrap();
        shard.rows.real = Some(engine.snapshot());
        for is_first in [true, false] {
            for (request, words) in [("keys *", 3), ("dbsize", 1), ("scan 0", 4), ("randomkey", 1)] {
                let before = engine.figures().skipped_deletes;
                shard.probe(line(request));
                // As in a transaction. Transactions in database 0 fetch their ranges by the same scans.
                if database > 0 {
                    assert_eq!(shard.run(request).len(), words, "{request}");
                }
                let passed = engine.figures().skipped_deletes - before;
                assert!(
                    is_first || passed <= 150,
                    "{request} passes {passed} of {deleted}"
                );
            }
            assert!(engine.figures().skipped_deletes > deleted as u64);
        }
        drop((shard, engine));
        std::fs::remove_dir_all(path).unwrap();
    }
}

/// Only the counts tell which slots have many keys. Each level of the search reads a sixteenth of those of the level before.
#[test]
fn a_random_key_costs_at_most_the_counts_of_all_slots() {
    let counts = usize::from(SLOTS) * 16 / 15;
    for (key, keys, rows) in [("#", 3 * usize::from(SLOTS), counts), ("{tag}#", 20_000, 0)] {
        let mut shard = Shard::in_database(0);
        shard.upgrade();
        shard.fill(&format!("set {key} v"), keys);
        for _ in 0..16 {
            assert_eq!(shard.probe(line("randomkey")).len(), 1);
        }
        // The other rows are the pages of keys.
        shard.has_cost_at_most(16 * (rows + 300), key);
    }
}

#[test]
fn a_transaction_that_counts_after_each_write_is_linear() {
    for count in [100, 1000] {
        let mut shard = Shard::in_database(1);
        shard.upgrade();
        let pairs = Vec::from_iter((0..count).map(|key| format!("set {key} v;dbsize")));
        let sizes = Vec::from_iter((1..=count).map(|size: usize| size.to_string()));
        assert_eq!(shard.run(&pairs.join(";")), sizes);
        shard.has_cost_at_most(15 * count, "set and dbsize");
    }
}

#[test]
fn a_transaction_passes_its_own_deletes_once() {
    for count in [100, 1000] {
        let mut shard = Shard::in_database(1);
        shard.fill("set # v", count);
        let keys = shard.run("keys *");
        let pairs = Vec::from_iter(keys.iter().map(|key| format!("scan 0 count 1;del {key}")));
        assert!(shard.run(&pairs.join(";")).iter().skip(1).step_by(3).eq(&keys));
        shard.has_cost_at_most(50 * count, "scan and del");
    }
}

#[test]
fn listings_in_a_transaction_follow_its_writes() {
    let (mut shard, mut rng) = (Shard::in_database(1), Rng::new(1));
    shard.upgrade();
    shard.fill("set # v", 400);
    let order = shard.run("keys *");
    let mut model = BTreeSet::from_iter(0..order.len());
    for _ in 0..10 {
        let (mut lines, mut wanted) = (Vec::new(), Vec::new());
        for _ in 0..60 {
            let [from, other] = [300, 400].map(|end| rng.below(end) as usize);
            for at in (from..from + rng.below(100) as usize).step_by(2) {
                lines.push(format!("set {0} v;del {0}", order[at]));
                wanted.push("1".to_owned());
                model.remove(&at);
            }
            model.insert(other);
            lines.push(format!("set {} v;dbsize;keys *", order[other]));
            wanted.push(model.len().to_string());
            wanted.extend(model.iter().map(|at| order[*at].clone()));
        }
        assert_eq!(shard.run(&lines.join(";")), wanted);
    }
}
