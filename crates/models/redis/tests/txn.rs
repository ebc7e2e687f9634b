//! Tests `Txn`, the buffer of changes over a view of the engine into which entries are applied; it is not
//! Redis's MULTI. It sees its own writes, whatever order reads and writes come in.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model_common::Budgeted;
use quorate_model_redis::{Generations, Order, Space, Txn, apply};
use quorate_proto::{Answer, Op};
use quorate_storage::engine::{Engine, ModelDisk, ModelEngine, WriteBatch};

use crate::model::{MapView, Rng, SPACE, bulk, set};

fn get(txn: &Txn<'_>, key: &'static str) -> Option<Bytes> {
    txn.get(key.as_bytes()).unwrap()
}

#[test]
fn a_transaction_sees_its_own_writes() {
    let mut view = MapView::default();
    view.pairs.insert("a".into(), "old".into());
    view.pairs.insert("b".into(), "old".into());
    let mut txn = Txn::new(&view);
    assert!(txn.is_empty());
    txn.put("a", "new");
    assert_eq!(get(&txn, "a"), Some("new".into()));
    assert_eq!(get(&txn, "b"), Some("old".into()));
    txn.delete("a");
    assert_eq!(get(&txn, "a"), None);
    txn.delete("b");
    txn.put("b", "1");
    txn.put("b", "2");
    assert_eq!(get(&txn, "b"), Some("2".into()));
    assert!(!txn.is_empty());
    assert_eq!(view.pairs.len(), 2, "the view has not changed");
    let batch = txn.into_batch();
    view.write(batch);
    assert_eq!(view.pairs, BTreeMap::from([("b".into(), "2".into())]));
}

#[test]
fn a_counter_raised_often_in_a_turn_is_one_change() {
    let view = MapView::default();
    let mut txn = Txn::new(&view);
    for raised in 1..=100 {
        let op = Op::Increment {
            key: "k".into(),
            delta: 1,
        };
        assert_eq!(
            apply(&mut txn, SPACE, 1, &mut Generations::default(), &op).unwrap(),
            Answer::Int(raised)
        );
    }
    assert_eq!(txn.len(), 1);
}

#[test]
fn preloaded_keys_are_read_once_and_yield_to_changes() {
    let disk = ModelDisk::new();
    let mut engine = ModelEngine::open(&disk).unwrap();
    let rows = [
        ("a", "old".into()),
        ("b", "old".into()),
        ("long", Bytes::from(vec![0; 2000])),
    ];
    let changes = rows.map(|(key, value)| (key.into(), Some(value))).into();
    engine.write(WriteBatch { changes }).unwrap();
    let mut txn = Txn::new(&engine);
    txn.put("a", "new");
    txn.preload(["a", "b", "absent", "long", "b"].map(Vec::from).into());
    let savepoint = txn.savepoint();
    txn.delete("b");
    assert_eq!(
        (get(&txn, "b"), txn.preloaded(b"b")),
        (None, Some(&Some("old".into())))
    );
    txn.roll_back(savepoint);
    let found = ["a", "b", "absent"].map(|key| get(&txn, key));
    assert_eq!(found, [Some("new".into()), Some("old".into()), None]);
    assert_eq!(engine.waiting_reads(), 0);
    assert_eq!(get(&txn, "long").map(|value| value.len()), Some(2000));
    assert_eq!(engine.waiting_reads(), 1);

    txn.preload((0..5000).map(|number| format!("k{number}").into()).collect());
    assert_eq!((txn.room_to_preload(), txn.preloaded(b"k4999")), (0, None));
}

#[test]
fn keys_that_are_read_together_yield_to_changes_and_to_the_budget() {
    let mut engine = ModelEngine::open(&ModelDisk::new()).unwrap();
    let changes = ["a", "b", "c"].map(|key| (key.into(), Some("old".into()))).into();
    engine.write(WriteBatch { changes }).unwrap();
    let view = Budgeted::waiting(&engine, 3);
    let mut txn = Txn::new(&view);
    txn.put("a", "new");
    txn.delete("b");
    let keys = ["a", "b", "c", "absent"].map(Vec::from);
    let found = txn.get_all(&keys).unwrap();
    assert_eq!(found, [Some("new".into()), None, Some("old".into()), None]);
    assert_eq!((engine.waiting_reads(), view.left()), (0, 1));
    assert!(txn.get_all(&keys).unwrap_err().is_would_block());
}

#[test]
fn commands_of_many_shards_share_a_transaction() {
    let mut view = MapView::default();
    let mut txn = Txn::new(&view);
    let append = Op::Append {
        key: "k".into(),
        value: "+".into(),
    };
    apply(
        &mut txn,
        Space(1),
        1,
        &mut Generations::default(),
        &set("k", "one"),
    )
    .unwrap();
    apply(
        &mut txn,
        Space(2),
        1,
        &mut Generations::default(),
        &set("k", "two!"),
    )
    .unwrap();
    assert_eq!(
        apply(&mut txn, Space(1), 1, &mut Generations::default(), &append).unwrap(),
        Answer::Int(4)
    );
    assert_eq!(
        apply(&mut txn, Space(2), 1, &mut Generations::default(), &append).unwrap(),
        Answer::Int(5)
    );
    assert_eq!(
        apply(&mut txn, SPACE, 1, &mut Generations::default(), &append).unwrap(),
        Answer::Int(1)
    );
    let batch = txn.into_batch();
    view.write(batch);
    assert_eq!(view.get(1, "k"), bulk("+"));
}

#[test]
fn random_transactions_end_as_a_map_would() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let keys: Vec<Bytes> = (0..=rng.below(20))
            .map(|key| Bytes::from(vec![key as u8]))
            .collect();
        let mut view = MapView::default();
        for key in &keys {
            if rng.below(2) == 0 {
                view.pairs.insert(key.clone(), "before".into());
            }
        }
        let mut expected = view.pairs.clone();
        let reads = rng.below(4);
        let mut txn = Txn::new(&view);
        for step in 0..rng.below(200) {
            let key = rng.pick(&keys);
            if rng.below(4) < reads {
                assert_eq!(
                    txn.get(&key).unwrap(),
                    expected.get(&key).cloned(),
                    "seed {seed} step {step}"
                );
            } else if rng.below(3) == 0 {
                txn.delete(key.clone());
                expected.remove(&key);
            } else {
                let value = Bytes::from(step.to_string());
                txn.put(key.clone(), value.clone());
                expected.insert(key, value);
            }
        }
        let batch = txn.into_batch();
        view.write(batch);
        assert_eq!(view.pairs, expected, "seed {seed}");
    }
}

/// Ordered reads, and rollbacks, against a map that is copied at each savepoint.
#[test]
fn ordered_reads_and_rollbacks_are_those_of_a_map() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let mut view = MapView::default();
        let key = |rng: &mut Rng| Bytes::from(vec![b'a' + rng.below(12) as u8; 1 + rng.below(2) as usize]);
        for _ in 0..rng.below(12) {
            view.pairs.insert(key(&mut rng), Bytes::from_static(b"stored"));
        }
        let mut expected = view.pairs.clone();
        let mut txn = Txn::new(&view);
        let mut saved = (txn.savepoint(), expected.clone());
        for step in 0..60u64 {
            let key_now = key(&mut rng);
            match rng.below(8) {
                0..=2 => {
                    txn.put(key_now.clone(), step.to_string());
                    expected.insert(key_now, step.to_string().into());
                }
                3 => {
                    txn.delete(key_now.clone());
                    expected.remove(&key_now);
                }
                4 => saved = (txn.savepoint(), expected.clone()),
                5 => {
                    txn.roll_back(saved.0);
                    expected = saved.1.clone();
                }
                6 => assert_eq!(txn.get(&key_now).unwrap().as_ref(), expected.get(&key_now)),
                _ => {
                    let (start, end) = (key(&mut rng), key(&mut rng));
                    for order in [Order::Ascending, Order::Descending] {
                        let found: Vec<_> = txn.range(&start, &end, order).map(Result::unwrap).collect();
                        let range = expected.iter().filter(|(key, _)| (&start..&end).contains(key));
                        let mut wanted: Vec<_> =
                            range.map(|(key, value)| (key.clone(), value.clone())).collect();
                        if order == Order::Descending {
                            wanted.reverse();
                        }
                        assert_eq!(
                            found, wanted,
                            "seed {seed}, step {step}: {start:?}..{end:?} {order:?}"
                        );
                    }
                }
            }
        }
        let batch = txn.into_batch();
        view.write(batch);
        assert_eq!(view.pairs, expected, "seed {seed}");
    }
}

#[test]
fn a_value_that_many_commands_change_is_held_once() {
    let view = MapView::default();
    let mut txn = Txn::new(&view);
    for n in 0..100 {
        txn.savepoint();
        txn.get(b"key").unwrap();
        txn.put("key", vec![n; 1000]);
    }
    let savepoint = txn.savepoint();
    txn.put("key", "short");
    txn.delete("key");
    txn.put("other", "value");
    txn.roll_back(savepoint);
    assert_eq!(txn.get(b"key").unwrap().unwrap(), vec![99; 1000]);
    assert_eq!((txn.len(), txn.bytes()), (1, 1003));
}

#[test]
fn a_surplus_follows_layers_and_rollbacks() {
    use quorate_storage::engine::{Counted, View};

    let counted = Counted {
        start: b"a",
        end: b"x",
        counts: &|value| Ok(!value.is_empty()),
        version: [0; 2],
    };
    let view = MapView::default();
    let mut lower = Txn::new(&view);
    ["a", "b", "x"].into_iter().for_each(|key| lower.put(key, "v"));
    let mut txn = Txn::new(&lower);
    txn.put("a", "");
    assert_eq!(View::surplus(&txn, &counted).unwrap(), 1);
    let savepoint = txn.savepoint();
    ["a", "c", "d"].into_iter().for_each(|key| txn.put(key, "v"));
    assert_eq!(View::surplus(&txn, &counted).unwrap(), 4);
    txn.roll_back(savepoint);
    txn.delete("b");
    assert_eq!(View::surplus(&txn, &counted).unwrap(), 0);
}
