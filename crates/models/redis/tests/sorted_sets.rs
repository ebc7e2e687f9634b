//! Large sorted sets are compared with a reference model: in the encoding that indexes them by a tree, in the older
//! one without it, and while they are converted.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model_redis::{
    EncodingLevel, Generations, Space, Stored, Txn, apply, check_tree, commands, data_key, element_range,
};
use quorate_proto::{Answer, Op, Run, Token};
use quorate_random::Rng;
use quorate_storage::engine::{Engine, EngineError, ModelDisk, ModelEngine, Pair, View, WriteBatch};

const SPACE: Space = Space(0);
/// The length of the prefix of an element's row: its kind, space, slot and generation.
const PREFIX_BYTES: usize = 15;
const TREE: u8 = 254;
const OLD_ORDER: u8 = 255;

struct Shard {
    engine: ModelEngine,
    has_new_forms: bool,
}

impl Shard {
    fn new(has_new_forms: bool) -> Self {
        Self {
            engine: ModelEngine::open(&ModelDisk::new()).unwrap(),
            has_new_forms,
        }
    }

    fn attempt(&self, op: &Op) -> Result<(Answer, WriteBatch), EngineError> {
        let mut generations = Generations::new(SPACE).with_level(if self.has_new_forms {
            EncodingLevel::Indexed
        } else {
            EncodingLevel::First
        });
        let mut txn = Txn::new(&self.engine);
        Ok((apply(&mut txn, SPACE, 1, &mut generations, op)?, txn.into_batch()))
    }

    /// The strings and numbers of a command's reply.
    fn run(&mut self, line: &str) -> Vec<String> {
        let (Answer::Reply(reply), batch) = self.attempt(&op_of(line)).unwrap() else {
            panic!("no reply")
        };
        self.engine.write(batch).unwrap();
        let text = |token| match token {
            Token::Error(text) => panic!("{text:?}"),
            Token::Bulk(text) => Some(String::from_utf8(text.to_vec()).unwrap()),
            Token::Int(number) => Some(number.to_string()),
            Token::Double(number) => Some(number.to_string()),
            _ => None,
        };
        reply.tokens().filter_map(text).collect()
    }

    /// Takes one step. Returns whether there was anything to do.
    fn convert(&mut self) -> bool {
        self.has_new_forms = true;
        let (_, batch) = self
            .attempt(&Op::Convert {
                database: 0,
                key: "k".into(),
            })
            .unwrap();
        let changes = batch.changes.len();
        assert!(changes < 4000, "a step has written {changes} rows");
        self.engine.write(batch).unwrap();
        changes > 0
    }

    /// The rows of all collections whose names begin with a byte.
    fn rows(&self, first: u8) -> Vec<Pair> {
        let (start, end) = element_range(SPACE);
        let all = self.engine.scan(&start, &end).map(Result::unwrap);
        all.filter(|(row, _)| row[PREFIX_BYTES] == first).collect()
    }

    /// Checks the tree of `k`, which must not be old, and that it has left no row behind.
    fn check(&self, members: usize) {
        let head = self.engine.get(&data_key(SPACE, b"k")).unwrap();
        let head = head.map(|head| Stored::decode(&head).unwrap().payload);
        let Some(head) = head.filter(|head| head[0] == 1) else {
            return;
        };
        let mut rows = self.rows(TREE);
        rows.retain(|(row, _)| row[PREFIX_BYTES - 8..PREFIX_BYTES].iter().rev().eq(&head[1..9]));
        let rows = BTreeMap::from_iter(
            rows.iter()
                .map(|(row, value)| (row.slice(PREFIX_BYTES..), value.clone())),
        );
        let (entries, used) = check_tree(&head[head.len() - 12..], &|name| rows.get(name).cloned()).unwrap();
        assert_eq!((entries.len(), used as usize), (members, rows.len()));
    }
}

fn op_of(line: &str) -> Op {
    let mut args = Vec::from_iter(line.split(' ').map(|word| Bytes::from(word.to_owned())));
    commands::correct(&mut args);
    Op::Run(
        Run {
            keys: Vec::new(),
            commands: vec![args],
            is_transaction: false,
            watched: Vec::new(),
            seed: 0,
        }
        .into(),
    )
}

/// Repeats `pattern` `count` times, with a running number in place of `#`.
fn many(count: u64, pattern: &str) -> String {
    Vec::from_iter((0..count).map(|nth| pattern.replace('#', &nth.to_string()))).join(" ")
}

type Scored = (f64, String);

/// Runs random commands on `k` and on a sorted list.
struct Trial {
    shard: Shard,
    model: Vec<Scored>,
    rng: Rng,
    has_one_score: bool,
}

impl Trial {
    fn new(seed: u64, has_new_forms: bool) -> Self {
        let mut trial = Self {
            shard: Shard::new(has_new_forms),
            model: Vec::new(),
            rng: Rng::new(seed),
            has_one_score: seed % 2 == 1,
        };
        trial.add(3000);
        trial
    }

    /// Many begin alike, up to about where a key of the tree, or a row's name in the old order, is cut.
    fn member(&mut self) -> String {
        if !self.model.is_empty() && self.rng.one_in(3) {
            return self.rng.pick(&self.model).1.clone() + *self.rng.pick(&["", "", "\0"]);
        }
        let padding = "p".repeat(*self.rng.pick(&[0, 0, 0, 40, 117, 119, 120, 510]));
        match (self.rng.below(50), self.rng.below(3000)) {
            (0, _) => padding,
            (1..20, number) => format!("{number}{padding}"),
            (_, number) => format!("{padding}{number}"),
        }
    }

    fn score(&mut self) -> f64 {
        match self.rng.below(20) {
            _ if self.has_one_score => 7.0,
            0 => *self.rng.pick(&[
                f64::NEG_INFINITY,
                f64::MIN,
                -5e-324,
                0.0,
                5e-324,
                f64::MAX,
                f64::INFINITY,
            ]),
            _ => self.rng.below(200) as f64 / 4.0 - 25.0,
        }
    }

    fn add(&mut self, count: u64) {
        let added = Vec::from_iter((0..count).map(|_| (self.score(), self.member())));
        let words = Vec::from_iter(added.iter().map(|(score, member)| format!("{score:e} {member}")));
        self.shard.run(&format!("zadd k {}", words.join(" ")));
        for new in added {
            self.model.retain(|old| old.1 != new.1);
            self.model
                .insert(self.model.partition_point(|old| *old < new), new);
        }
    }

    fn expect(&mut self, line: &str, wanted: impl IntoIterator<Item = impl ToString>) {
        let wanted = Vec::from_iter(wanted.into_iter().map(|word| word.to_string()));
        assert!(self.shard.run(line) == wanted, "{line:?}");
    }

    /// A bound of a range, and the number of members before it.
    fn bound(&mut self, is_end: bool) -> (String, usize) {
        let (score, member, is_open) = (self.score(), self.member(), self.rng.one_in(2));
        let before = self.model.partition_point(|other| {
            let order = if self.has_one_score {
                other.1.cmp(&member)
            } else {
                other.0.total_cmp(&score)
            };
            order.is_lt() || order.is_eq() && is_open != is_end
        });
        match (self.has_one_score, is_open, self.rng.below(16)) {
            (true, _, 0) => ("-".into(), 0),
            (true, _, 1) => ("+".into(), self.model.len()),
            (true, true, _) => (format!("({member}"), before),
            (true, false, _) => (format!("[{member}"), before),
            (false, true, _) => (format!("({score:e}"), before),
            (false, false, _) => (format!("{score:e}"), before),
        }
    }

    fn step(&mut self, removed_max: usize) {
        let (length, count) = (self.model.len(), self.rng.range_log(1, 100) as usize);
        let ((min, start), (max, end)) = (self.bound(false), self.bound(true));
        let (within, offset) = (start..end.max(start), self.rng.range_log(1, 2000) as usize - 1);
        let (by, counter) = if self.has_one_score {
            ("lex", "zlexcount")
        } else {
            ("score", "zcount")
        };
        let (member, last) = (self.member(), start + count - 1);
        let rank = self.model.iter().position(|other| other.1 == member);
        let page = |all: &mut dyn Iterator<Item = &Scored>, offset| {
            Vec::from_iter(all.skip(offset).take(count).map(|one| one.1.clone()))
        };
        match self.rng.below(11) {
            0 | 1 => self.add(count as u64),
            2 => {
                self.expect(&format!("zrank k {member}"), rank);
                self.expect(
                    &format!("zrevrank k {member}"),
                    rank.map(|rank| length - 1 - rank),
                );
                self.expect(&format!("zrem k {member}"), [u8::from(rank.is_some())]);
                self.model.retain(|other| other.1 != member);
            }
            3 => {
                self.expect(
                    &format!("zrange k {start} {last}"),
                    page(&mut self.model.iter(), start),
                );
                self.expect(
                    &format!("zrevrange k {start} {last}"),
                    page(&mut self.model.iter().rev(), start),
                );
            }
            4 | 5 => {
                let (limit, all) = (format!("by{by} limit {offset} {count}"), &self.model[within]);
                let (up, down) = (page(&mut all.iter(), offset), page(&mut all.iter().rev(), offset));
                self.expect(&format!("zrange k {min} {max} {limit}"), up);
                self.expect(&format!("zrange k {max} {min} {limit} rev"), down);
            }
            6 => {
                let removed = self.model.drain(start..length.min(last + 1)).count();
                self.expect(&format!("zremrangebyrank k {start} {last}"), [removed]);
            }
            7 => {
                let (line, popped) = match self.rng.one_in(2) {
                    true => ("zpopmin", Vec::from_iter(self.model.drain(..count.min(length)))),
                    false => (
                        "zpopmax",
                        Vec::from_iter(self.model.drain(length.saturating_sub(count)..).rev()),
                    ),
                };
                self.expect(&format!("{line} k {count}"), words_of(&popped));
            }
            8 if within.len() <= removed_max => {
                self.expect(&format!("zremrangeby{by} k {min} {max}"), [within.len()]);
                self.model.drain(within);
            }
            _ => self.expect(&format!("{counter} k {min} {max}"), [within.len()]),
        }
    }

    fn steps(&mut self, count: usize, removed_max: usize) {
        (0..count).for_each(|_| self.step(removed_max));
        self.expect("zrange k 0 -1 withscores", words_of(&self.model));
    }
}

fn words_of(all: &[Scored]) -> Vec<String> {
    all.iter()
        .flat_map(|(score, member)| [member.clone(), score.to_string()])
        .collect()
}

fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("QUORATE_SEEDS").map_or(2, |count| count.parse().unwrap())
}

#[test]
fn a_tree_keeps_its_invariants_while_it_grows_and_shrinks() {
    for seed in seeds() {
        let mut trial = Trial::new(seed, true);
        assert!(trial.shard.rows(TREE).iter().any(|(_, page)| page[0] == 2));
        for round in 0..120 {
            if round == 30 {
                trial.expect("zunionstore k 1 k", [trial.model.len()]);
            }
            trial.shard.check(trial.model.len());
            trial.steps(10, if round < 60 { 100 } else { usize::MAX });
        }
    }
}

#[test]
fn an_old_set_serves_all_commands_between_the_steps_of_its_conversion() {
    for seed in seeds() {
        let (mut trial, mut steps) = (Trial::new(seed, false), 0);
        trial.steps(100, 100);
        assert_eq!(trial.shard.rows(TREE), []);
        while trial.shard.convert() {
            trial.steps(150, 100);
            steps += 1;
        }
        assert!(steps > 1);
        assert_eq!(trial.shard.rows(OLD_ORDER), []);
        trial.shard.check(trial.model.len());
        trial.shard.run("zpopmin k 99999");
        assert_eq!(trial.shard.rows(TREE), []);
    }
}

#[test]
fn the_deadlines_of_an_old_hash_are_converted() {
    let mut shard = Shard::new(false);
    shard.run(&format!("hsetex k pxat 50 fields 2000 {}", many(2000, "# v")));
    while shard.convert() {
        assert_eq!(shard.run("hpexpireat k 9 fields 2 0 999"), ["1", "1"]);
    }
    assert_eq!(shard.rows(OLD_ORDER), []);
    assert_eq!(shard.run("hpexpiretime k fields 2 998 999"), ["50", "9"]);
    shard.run(&format!("hpersist k fields 2000 {}", many(2000, "#")));
    assert_eq!(shard.rows(TREE), []);
}

#[test]
fn many_new_members_read_and_write_each_page_once() {
    let mut shard = Shard::new(true);
    shard.run(&format!("zadd k {}", many(10_000, "# m#")));
    let line = format!("zadd k {}", many(1000, "#0 new#"));
    let (mut txn, mut generations) = (
        Txn::new(&shard.engine),
        Generations::new(SPACE).with_level(EncodingLevel::Packed),
    );
    apply(&mut txn, SPACE, 1, &mut generations, &op_of(&line)).unwrap();
    assert!(
        txn.work() < 2 * txn.len() as u64,
        "{} for {} rows",
        txn.work(),
        txn.len()
    );
    shard.run(&line);
    shard.check(11_000);
    // The tree is empty before they are put back.
    shard.run(&format!(
        "zadd k {} {}",
        many(10_000, "-1 m#"),
        many(1000, "-2 new# -3 new#")
    ));
    shard.check(11_000);
}

#[test]
fn many_changed_or_removed_members_read_and_write_each_page_once() {
    let mut shard = Shard::new(true);
    shard.run(&format!("zadd k 0 m00 {}", many(10_000, "# m#")));
    for line in [
        format!("zadd k {}", many(1000, "#7 m#0")),
        format!("zrem k {}", many(1000, "m#0")),
    ] {
        let mut generations = Generations::new(SPACE).with_level(EncodingLevel::Packed);
        let mut txn = Txn::new(&shard.engine);
        apply(&mut txn, SPACE, 1, &mut generations, &op_of(&line)).unwrap();
        assert!(
            txn.work() < 2 * txn.len() as u64,
            "{} for {} rows",
            txn.work(),
            txn.len()
        );
        shard.run(&line);
    }
    shard.check(9_001);
}

#[test]
fn members_that_are_read_together_get_the_scores_of_single_commands() {
    let mut rng = Rng::new(1);
    let [mut together, mut singly] = [true; 2].map(Shard::new);
    for shard in [&mut together, &mut singly] {
        shard.run(&format!("zadd k {}", many(3000, "5 m#")));
    }
    for round in 0..60 {
        let options = ["ch", "nx", "xx ch", "gt ch", "lt"][round % 5];
        // Few numbers give repeated members, and the highest ones new members. Some are too long for the key of a row.
        let (numbers, count) = (*rng.pick(&[20, 6000]), *rng.pick(&[10, 40, 300]));
        let pairs = Vec::from_iter((0..count).map(|_| {
            let number = rng.below(numbers);
            let padding = if number % 100 == 99 { 600 } else { 0 };
            format!("{} m{number:0padding$}", rng.below(10))
        }));
        let add = |shard: &mut Shard, pairs: &str| -> u64 {
            shard.run(&format!("zadd k {options} {pairs}"))[0]
                .parse()
                .unwrap()
        };
        let sum = pairs.iter().map(|pair| add(&mut singly, pair)).sum();
        assert_eq!(add(&mut together, &pairs.join(" ")), sum, "round {round}");
    }
    let [all, expected] = [&mut together, &mut singly].map(|shard| shard.run("zrange k 0 -1 withscores"));
    assert!(all == expected);
    together.check(all.len() / 2);

    let reads_before = together.engine.waiting_reads();
    together.run(&format!("zadd k nx {}", many(1000, "0 m1#")));
    let reads = together.engine.waiting_reads() - reads_before;
    assert!(reads < 200, "{reads} single reads for 1,000 members");
}

#[test]
fn an_intersection_adds_the_scores_of_the_smallest_set_first() {
    let mut shard = Shard::new(true);
    for line in ["zadd a 1e16 m 0 x 0 y", "zadd b -1e16 m 0 x", "zadd c 1 m"] {
        shard.run(line);
    }
    assert_eq!(shard.run("zinter 3 a b c withscores"), ["m", "0"]);
    shard.run("zadd c 0 x 0 y 0 z");
    assert_eq!(shard.run("zinter 3 c b a withscores"), ["x", "0", "m", "1"]);
}

#[test]
fn a_damaged_page_is_an_error() {
    let mut shard = Shard::new(true);
    shard.run(&format!("zadd k {}", many(300, "# m#")));
    let pages = shard.rows(TREE);
    let (_, root) = pages.iter().find(|(_, page)| page[0] == 1).unwrap();
    for (row, page) in &pages {
        let cut = (0..page.len())
            .step_by(7)
            .map(|length| Some(page.slice(..length)));
        for value in cut.chain([None, Some(root.clone()), Some(page.clone())]) {
            let is_whole = value.as_ref() == Some(page);
            shard
                .engine
                .write(WriteBatch {
                    changes: vec![(row.clone(), value)],
                })
                .unwrap();
            assert_eq!(shard.attempt(&op_of("zpopmin k 299")).is_ok(), is_whole);
        }
    }
}
