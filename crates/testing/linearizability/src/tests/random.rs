//! Random histories: those of a simulated object must be accepted, and small ones, mutated, must get the verdict
//! of the brute-force checker.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::brute;
use crate::budget::{Budget, Limits};
use crate::history::{Answer, Command, Condition, Deadline, History, Operation, Outcome};
use crate::model::{Kv, KvState, Model, Register, apply};
use crate::search::{Found, search};
use crate::{Verdict, check_kv, check_register};
use quorate_random::Rng;

/// Applies a command to the simulated object, whose value may first expire if it has a deadline.
fn answer(state: &KvState, operation: &Operation, rng: &mut Rng) -> (KvState, Answer) {
    let mut state = state.clone();
    if state.can_expire && rng.one_in(4) {
        state = KvState {
            value: None,
            can_expire: false,
        };
    }
    apply(state, &operation.command)
}

fn command(rng: &mut Rng, kinds: u64) -> Command {
    let value = |rng: &mut Rng| Bytes::from(rng.below(4).to_string());
    let deadline =
        |rng: &mut Rng| *rng.pick(&[Deadline::Clear, Deadline::Clear, Deadline::Keep, Deadline::Set]);
    match rng.below(kinds) {
        0..=2 => Command::Get,
        3 | 4 => Command::put(value(rng)),
        5 => Command::append(value(rng)),
        6 => Command::cas(value(rng), value(rng)),
        7 => Command::Delete,
        8 => Command::Increment { delta: 1 },
        9 => Command::GetDelete,
        10 => Command::SetRange {
            offset: rng.below(2),
            value: value(rng),
        },
        11 => Command::Expire,
        12 => Command::Persist,
        13 => Command::GetExpire {
            deadline: deadline(rng),
        },
        _ => Command::Put {
            value: value(rng),
            condition: rng
                .pick(&[Condition::Always, Condition::IfAbsent, Condition::IfPresent])
                .clone(),
            deadline: deadline(rng),
            get: rng.one_in(2),
        },
    }
}

struct Shape {
    clients: u64,
    operations: usize,
    keys: u64,
    kinds: u64,
    /// One in so many operations has an unknown outcome.
    unknown_one_in: u64,
}

/// Generates a linearizable history, by applying each operation to one object at a moment between its call and its
/// return.
fn legal(rng: &mut Rng, shape: &Shape) -> History {
    enum Stage {
        Idle,
        Called(Operation),
        Applied(Operation, Answer),
    }
    let mut history = History::default();
    let mut states: BTreeMap<Bytes, KvState> = BTreeMap::new();
    let mut clients: Vec<Stage> = (0..shape.clients).map(|_| Stage::Idle).collect();
    let mut lingering: Vec<Operation> = Vec::new();
    let mut begun = 0;
    for at in 1.. {
        if !lingering.is_empty() && rng.one_in(8) {
            // The operation takes effect long after its client has given up.
            let operation = lingering.swap_remove(rng.below(lingering.len() as u64) as usize);
            let state = states
                .entry(operation.key.clone())
                .or_insert_with(|| Kv::default().initial());
            *state = answer(state, &operation, rng).0;
        }
        let client = rng.below(shape.clients);
        let stage = &mut clients[client as usize];
        *stage = match std::mem::replace(stage, Stage::Idle) {
            Stage::Idle if begun == shape.operations => break,
            Stage::Idle => {
                begun += 1;
                Stage::Called(Operation {
                    client,
                    key: format!("k{}", rng.below(shape.keys)).into(),
                    command: command(rng, shape.kinds),
                    invoked: at,
                    outcome: Outcome::Unknown,
                })
            }
            Stage::Called(operation) if rng.one_in(shape.unknown_one_in) => {
                history.push(operation.clone());
                if rng.one_in(2) {
                    lingering.push(operation);
                }
                Stage::Idle
            }
            Stage::Called(mut operation) if rng.one_in(20) => {
                operation.outcome = Outcome::NotApplied { at };
                history.push(operation);
                Stage::Idle
            }
            Stage::Called(operation) => {
                let state = states
                    .entry(operation.key.clone())
                    .or_insert_with(|| Kv::default().initial());
                let (after, answer) = answer(state, &operation, rng);
                *state = after;
                Stage::Applied(operation, answer)
            }
            Stage::Applied(mut operation, answer) => {
                operation.outcome = Outcome::Done { at, answer };
                history.push(operation);
                Stage::Idle
            }
        };
    }
    // Operations still in flight have an unknown outcome.
    for stage in clients {
        if let Stage::Called(operation) | Stage::Applied(operation, _) = stage {
            history.push(operation);
        }
    }
    history
}

/// Changes something that a client saw.
fn mutate(rng: &mut Rng, history: &History) -> History {
    let mut operations = history.operations().to_vec();
    for _ in 0..=rng.below(2) {
        let other = operations[rng.below(operations.len() as u64) as usize].clone();
        let at = rng.below(operations.len() as u64) as usize;
        let operation = &mut operations[at];
        match (rng.below(5), &mut operation.outcome) {
            (0, Outcome::Done { answer, .. }) => {
                if let Some(foreign) = other.answer() {
                    *answer = foreign.clone();
                }
            }
            (1, Outcome::Done { answer, .. }) => {
                *answer = Answer::Value(Some(rng.below(4).to_string().into()));
            }
            (2, Outcome::Done { at, .. }) => operation.outcome = Outcome::NotApplied { at: *at },
            (3, Outcome::Done { at, .. }) => {
                // Shorten the interval in which the operation can take effect.
                *at = operation.invoked + rng.below(*at - operation.invoked + 1);
            }
            _ => operation.command = command(rng, 15),
        }
    }
    let mut mutated = History::default();
    for operation in operations {
        mutated.push(operation);
    }
    mutated
}

/// Asserts that an order found by the search respects real time, is complete, and is allowed by the model.
fn assert_order<M: Model>(model: &M, operations: &[&Operation], order: &[usize]) {
    let mut states = vec![model.initial()];
    for (place, at) in order.iter().enumerate() {
        let mut next = Vec::new();
        for state in &states {
            model.step(state, operations[*at], &mut next);
        }
        assert!(!next.is_empty(), "{} cannot follow {states:?}", operations[*at]);
        states = next;
        for later in &order[place + 1..] {
            let overtaken = operations[*later]
                .ended()
                .is_some_and(|ended| ended < operations[*at].invoked);
            assert!(
                !overtaken,
                "{} stands before {}",
                operations[*at], operations[*later]
            );
        }
    }
    let places: std::collections::BTreeSet<usize> = order.iter().copied().collect();
    assert_eq!(places.len(), order.len(), "an operation stands twice");
    for (at, operation) in operations.iter().enumerate() {
        assert!(
            operation.answer().is_none() || places.contains(&at),
            "{operation} is missing"
        );
        let refused = matches!(operation.outcome, Outcome::NotApplied { .. });
        assert!(!(refused && places.contains(&at)), "{operation} was not applied");
    }
}

#[test]
fn what_a_correct_object_answers_is_accepted() {
    let mut rng = Rng::new(1);
    for round in 0..300 {
        let shape = Shape {
            clients: 1 + rng.below(12),
            operations: 200,
            keys: 1 + rng.below(3),
            kinds: if rng.one_in(2) { 6 } else { 20 },
            unknown_one_in: *rng.pick(&[5, 20, 1000]),
        };
        let history = legal(&mut rng, &shape);
        let verdict = check_kv(&history, &Budget::default());
        assert_eq!(verdict, Verdict::Linearizable, "round {round}");
    }
}

#[test]
fn small_histories_get_the_verdict_of_brute_force() {
    let mut rng = Rng::new(2);
    let mut verdicts = BTreeMap::new();
    for round in 0..30_000 {
        let shape = Shape {
            clients: 1 + rng.below(4),
            operations: 3 + rng.below(5) as usize,
            keys: 1,
            kinds: if rng.one_in(2) { 6 } else { 20 },
            unknown_one_in: *rng.pick(&[2, 4, 1000]),
        };
        let mut history = legal(&mut rng, &shape);
        if !rng.one_in(5) {
            history = mutate(&mut rng, &history);
        }
        let model = Kv {
            absent_is_empty: rng.one_in(4),
        };
        let operations: Vec<&Operation> = history.operations().iter().collect();
        let expected = brute::is_linearizable(&model, history.operations());
        let limits = Limits {
            // Use attempts so short that every heuristic is tried.
            first_attempt: rng.one_in(2).then(|| 1 + rng.below(40)),
            ..Budget::default().start()
        };
        let (found, _) = search(&model, &operations, limits, None);
        *verdicts.entry(expected).or_insert(0) += 1;
        match found {
            Found::Order(order) if expected => assert_order(&model, &operations, &order),
            Found::Nothing if !expected => {}
            other => panic!("round {round}: {other:?}, where brute force says {expected}: {history:#?}"),
        }
    }
    assert!(verdicts[&true] > 3000 && verdicts[&false] > 3000, "{verdicts:?}");
}

#[test]
fn small_register_histories_get_the_verdict_of_brute_force() {
    let mut rng = Rng::new(3);
    let mut verdicts = BTreeMap::new();
    for round in 0..10_000 {
        let mut history = History::default();
        for _ in 0..3 + rng.below(6) {
            let number = |rng: &mut Rng| rng.below(3).to_string();
            let (command, answer) = match rng.below(3) {
                0 => {
                    let seen = rng
                        .below(4)
                        .checked_sub(1)
                        .map(|number| number.to_string().into());
                    (Command::Get, Answer::Value(seen))
                }
                1 => (Command::put(number(&mut rng)), Answer::Done),
                _ => {
                    let command = Command::cas(number(&mut rng), number(&mut rng));
                    (command, Answer::Bool(rng.one_in(2)))
                }
            };
            let at = rng.below(20);
            let id = history.invoke(0, "", command, at);
            if !rng.one_in(4) {
                history.done(id, at + rng.below(8), answer);
            }
        }
        let expected = brute::is_linearizable(&Register, history.operations());
        *verdicts.entry(expected).or_insert(0) += 1;
        let verdict = check_register(&history, &Budget::default());
        match (&verdict, expected) {
            (Verdict::Linearizable, true) | (Verdict::NotLinearizable(_), false) => {}
            _ => panic!("round {round}: {verdict:?}, where brute force says {expected}: {history:#?}"),
        }
    }
    assert!(verdicts[&true] > 1000 && verdicts[&false] > 1000, "{verdicts:?}");
}

/// A hundred writes without an answer, none of which was ever seen, must not cost 2^100 steps, whatever the
/// verdict.
#[test]
fn many_unknown_writes_cost_little() {
    let append_to = |history: &mut History| {
        for n in 0..100 {
            history.invoke(100 + n, "k", Command::append(format!("<{n}>")), n);
        }
        let mut seen = String::new();
        for n in (0..100).step_by(7) {
            seen += &format!("<{n}>");
            let id = history.invoke(1, "k", Command::append("!"), 1000 + n);
            seen += "!";
            history.done(id, 1001 + n, Answer::Int(seen.len() as i64));
        }
        let read = history.invoke(2, "k", Command::Get, 3000);
        (read, seen)
    };
    let write_to = |history: &mut History| {
        for n in 0..100 {
            history.invoke(100 + n, "k", Command::put(n.to_string()), n);
        }
        for n in 0..40 {
            let read = history.invoke(1, "k", Command::Get, 1000 + n * 10);
            history.done(
                read,
                1005 + n * 10,
                Answer::Value(Some((n * 2).to_string().into())),
            );
        }
        let read = history.invoke(2, "k", Command::Get, 3000);
        (read, "99".to_owned())
    };
    type Build<'a> = &'a dyn Fn(&mut History) -> (crate::OperationId, String);
    for build in [&append_to as Build<'_>, &write_to] {
        let mut history = History::default();
        let (read, value) = build(&mut history);
        let mut wrong = history.clone();
        history.done(read, 3001, Answer::Value(Some(value.into())));
        wrong.done(read, 3001, Answer::Value(Some("never written".into())));
        let budget = Budget {
            steps: 200_000,
            ..Budget::default()
        };
        assert_eq!(check_kv(&history, &budget), Verdict::Linearizable);
        assert!(matches!(check_kv(&wrong, &budget), Verdict::NotLinearizable(_)));
    }
}

#[test]
fn a_budget_that_is_used_up_gives_no_verdict() {
    let shape = Shape {
        clients: 10,
        operations: 500,
        keys: 1,
        kinds: 6,
        unknown_one_in: 10,
    };
    let history = legal(&mut Rng::new(4), &shape);
    let steps = Budget {
        steps: 100,
        ..Budget::default()
    };
    let bytes = Budget {
        bytes: 1000,
        ..Budget::default()
    };
    for (budget, why) in [(steps, "steps"), (bytes, "MB")] {
        match check_kv(&history, &budget) {
            Verdict::Unknown(text) => {
                assert!(text.contains(why) && text.contains("500 operations"), "{text}")
            }
            other => panic!("{other:?}"),
        }
    }
}

/// Without restarts, the search needs more than a million steps for each of these histories. Simulated runs produce
/// such histories too.
#[test]
fn a_search_that_is_lost_begins_anew() {
    for seed in [3, 145, 184, 223, 344, 361, 438, 486, 535] {
        let shape = Shape {
            clients: 8,
            operations: 600,
            keys: 1,
            kinds: 20,
            unknown_one_in: 10,
        };
        let history = legal(&mut Rng::new(seed), &shape);
        let budget = Budget {
            steps: 300_000,
            ..Budget::default()
        };
        assert_eq!(check_kv(&history, &budget), Verdict::Linearizable, "seed {seed}");
    }
}
