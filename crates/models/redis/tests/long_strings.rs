//! Strings that are stored in chunks give the same replies as those in one row: before, during and after their
//! conversion.

use bytes::Bytes;
use quorate_model_redis::{Generations, Space, Spaces, Stored, Txn, commands, encodings};
use quorate_proto::{Answer, ForwardBody, Op, Query, Run, Token};
use quorate_random::Rng;

use crate::model::{MapView, SPACE};

const CHUNK: u64 = 16 << 10;
const SPACES: Spaces = Spaces {
    data: SPACE,
    sessions: Space(0),
    only: None,
};

/// Commands that are divided by `;`, as one entry. A word `*N` stands for N bytes.
fn op(database: u8, lines: &str) -> Op {
    let word = |word: &str| match word
        .strip_prefix('*')
        .map(|length| length.parse::<usize>().unwrap())
    {
        Some(length) => Bytes::from(format!("{length}.").repeat(length / 2 + 1)).slice(..length),
        None => Bytes::from(word.to_owned()),
    };
    let mut commands = Vec::from_iter(
        lines
            .split(';')
            .map(|line| Vec::from_iter(line.split(' ').map(word))),
    );
    commands.iter_mut().for_each(|args| commands::correct(args));
    let run = Run {
        keys: Vec::new(),
        commands,
        is_transaction: false,
        watched: Vec::new(),
        seed: 0,
    };
    match run.into_body(database, true) {
        ForwardBody::Write(op) => op,
        body => panic!("{body:?}"),
    }
}

fn run(view: &mut MapView, lines: &str) -> Vec<Token> {
    let Answer::Reply(reply) = view.run(1, &op(0, lines)) else {
        panic!("no reply");
    };
    let check = |token: &Token| assert!(!matches!(token, Token::Error(_)), "{token:?}");
    reply.tokens().inspect(check).collect()
}

/// Returns whether the conversion had work.
fn convert(view: &mut MapView) -> bool {
    let ops = encodings::search(view, SPACES, quorate_model_redis::EncodingLevel::Packed).unwrap();
    // An entry may come twice.
    for op in ops.iter().chain(ops.last()) {
        assert_eq!(view.run(1, op), Answer::Ok);
    }
    !ops.is_empty()
}

fn converted() -> MapView {
    let mut view = MapView::default();
    while convert(&mut view) {}
    view
}

fn longest_row(view: &MapView) -> u64 {
    view.pairs.values().map(|value| value.len() as u64).max().unwrap()
}

/// An offset near the border of a chunk.
fn near(rng: &mut Rng) -> u64 {
    (rng.below(8) * CHUNK + rng.below(7)).saturating_sub(3)
}

fn command(rng: &mut Rng) -> String {
    let [key, other] = [(); 2].map(|()| format!("{{k}}{}", rng.below(4)));
    let [a, b, few, one] = [near(rng), near(rng), rng.below(6), rng.below(2)];
    let [x, y] = [a, b].map(|byte| 8 * byte + rng.below(8));
    match rng.below(26) {
        0 | 1 => format!(
            "set {key} *{a}{}",
            rng.pick(&["", " get", " keepttl", " nx", " px 40"])
        ),
        2 => format!("append {key} *{few}"),
        3 => format!("append {key} *{}", a / 2),
        4 => format!("setrange {key} {a} *{few}"),
        5 => format!("setrange {key} {a} *{b}"),
        6 | 7 => format!("setbit {key} {x} {one};getbit {key} {x};getbit {key} {y}"),
        8 | 9 => format!(
            "bitfield {key} set i64 {x} -{b} incrby u9 {} {few} get i64 {x} get u63 {y}",
            x + 20
        ),
        10 => format!("bitfield_ro {key} get i64 {x};bitfield {key} overflow fail set u2 {y} 9"),
        11 => format!("getrange {key} {a} {b};getrange {key} -{a} -1;strlen {key}"),
        12 => format!("bitcount {key} {x} {y} bit;bitcount {key} {a} -1"),
        13 => format!("bitpos {key} {one} {x} {y} bit;bitpos {key} {one} {a}"),
        14 => format!("bitop xor {key} {key} {other}"),
        15 => format!("rename {key} {other}"),
        16 => format!("copy {key} {other} replace"),
        17 => format!(
            "{} {key}",
            rng.pick(&["del", "getdel", "persist", "incr", "digest", "dump"])
        ),
        18 => format!("getex {key} {}", rng.pick(&["persist", "px 30", "pxat 1"])),
        19 => format!("pexpire {key} 50;pttl {other};type {key};object encoding {key}"),
        20 => format!("del {key};msetnx {key} *{a} {key} *{b}"),
        21 => format!("set {key} *{a};cas {key} *{a} *{b};delex {key} ifne *{b}"),
        22 => format!("incrbyfloat {key} 1;pfadd {key} a"),
        23 => format!("sadd {{k}}s {few};sort {{k}}s get {{k}}*;sunionstore {key} {{k}}s"),
        24 => format!("move {key} 2"),
        _ => format!("mget {key} {other}"),
    }
}

#[test]
fn chunks_answer_as_whole_strings_do() {
    for seed in 0..4 {
        let (mut whole, mut chunked) = (MapView::default(), MapView::default());
        let (mut rng, database) = (Rng::new(seed), (seed % 2) as u8);
        let mut had_chunks = false;
        for now_ms in 2..300 {
            if now_ms % 30 == 0 {
                convert(&mut chunked);
            }
            let lines = command(&mut rng);
            let op = op(database, &format!("{lines};mget {{k}}0 {{k}}1 {{k}}2 {{k}}3"));
            assert!(
                whole.run(now_ms, &op) == chunked.run(now_ms, &op),
                "seed {seed}: {lines}"
            );
            let (key, start, end) = (Bytes::from("{k}0"), near(&mut rng) as i64, near(&mut rng) as i64);
            for query in [
                Query::Get { key: key.clone() },
                Query::StrLen { key: key.clone() },
                Query::Deadline { key: key.clone() },
                Query::GetRange { key, start, end },
            ] {
                assert!(
                    whole.ask(now_ms, &query) == chunked.ask(now_ms, &query),
                    "seed {seed}: {query:?}"
                );
            }
            had_chunks |= chunked.count(b'e') + chunked.count(b'E') > 0;
            assert_eq!(whole.count(b'e') + whole.count(b'E'), 0);
        }
        assert!(
            had_chunks && longest_row(&chunked) <= 4 * CHUNK + 9,
            "seed {seed}"
        );
        for database in 0..3 {
            chunked.run(300, &op(database, "del {k}0 {k}1 {k}2 {k}3"));
        }
        assert_eq!(chunked.count(b'e') + chunked.count(b'E'), 0, "seed {seed}");
    }
}

#[test]
fn overwrites_leave_nothing_to_sweep_and_gaps_take_no_rows() {
    let mut view = converted();
    for chunks in [200, 300, 170, 170] {
        run(&mut view, &format!("set k *{}", chunks * CHUNK));
        assert_eq!((view.count(b'e') as u64, view.count(b'g')), (chunks, 0));
    }
    run(&mut view, "set k short;setbit far 500000000 1");
    assert_eq!((view.count(b'e'), view.count(b'g')), (171, 1));
}

#[test]
fn temporary_strings_do_not_add_up_to_the_limit_of_a_transaction() {
    let mut view = converted();
    run(&mut view, "set {k}a *4000000");
    run(
        &mut view,
        &["bitop or {k}b {k}a;del {k}b;copy {k}a {k}c replace"; 70].join(";"),
    );
    assert_eq!(view.count(b'g'), 0);
}

#[test]
fn restore_makes_chunks() {
    let mut view = converted();
    let Token::Bulk(dump) = run(&mut view, "set k *70000;dump k;del k").remove(1) else {
        panic!("no dump");
    };
    let mut restore = op(0, "restore k 0 payload");
    if let Some(run) = restore.run_mut() {
        run.commands[0][3] = dump;
    }
    view.run(1, &restore);
    assert_eq!(run(&mut view, "cas k *70000 *70001"), [Token::Int(1)]);
    assert!(view.pairs.keys().any(|row| row[0] == b'e'));
}

#[test]
fn a_batch_that_brings_an_old_form_has_the_keys_walked_again() {
    for (mut source, is_new) in [(MapView::default(), false), (converted(), true)] {
        run(&mut source, "set k *70000");
        let rows = source.pairs.into_iter().filter(|(row, _)| row[0] != b'n');
        let changes = Vec::from_iter(rows.map(|(row, value)| (row, Some(value))));
        let mut view = converted();
        let mut txn = Txn::new(&view);
        encodings::note_batch(&mut txn, &mut Generations::default(), &changes).unwrap();
        let mut batch = txn.into_batch();
        batch.changes.extend(changes);
        view.write(batch);
        assert_eq!(convert(&mut view), !is_new);
        assert_eq!(longest_row(&view), CHUNK);
    }
}

#[test]
fn the_walk_takes_bounded_steps_and_finds_every_key() {
    let mut view = MapView::default();
    for database in [0, 1, 15] {
        let length = |nth| if nth % 100 == 0 { 70_000 } else { 1 };
        let sets = Vec::from_iter((0..2500).map(|nth| format!("set k{nth} *{} px 9", length(nth))));
        view.run(1, &op(database, &sets.join(";")));
    }
    let steps = (0..100).take_while(|_| convert(&mut view)).count();
    assert!((6..20).contains(&steps), "{steps}");
    assert_eq!(longest_row(&view), CHUNK);
    let mut keys = view.pairs.iter().filter(|(row, _)| b"dD".contains(&row[0]));
    assert!(keys.all(|(_, value)| Stored::decode(value).unwrap().deadline_ms == Some(10)));
}
