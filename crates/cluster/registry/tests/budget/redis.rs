//! No Redis command on keys allocates much more than its memory budget: alone, in a transaction or in a script.
//! Each runs with random arguments on a *subject*, a value that is large for that budget.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_model_redis::commands::{self, Spec};
use quorate_model_redis::scripts::{self, Runner, ScriptCall, ScriptMode, Setting, Shard};
use quorate_model_redis::{
    self as kv, Budget, EncodingLevel, Generations, KeyEvents, Read, ReadTime, Space, Txn,
};
use quorate_proto::{Answer, CLUSTER_VERSION_MAX, ForwardBody, Library, Op, Ran, Reply, Run, Token, limits};
use quorate_random::Rng;
use quorate_storage::engine::View;

use crate::disk::Disk;
use crate::entry::{Applied, BUDGET, LIMITS, Memory, is_refusal};
use crate::requests::Requests;
use crate::subjects::{SUBJECTS, Subject};

/// Only these writes may be refused when they run alone. Each needs all its input or its result in memory at once.
const MAY_BE_REFUSED: &str = "sort georadius georadiusbymember geosearchstore xautoclaim xreadgroup";

const SPACE: Space = Space(1);
const NOW_MS: u64 = 10;
/// Requests are made for a command and a subject until there are this many, or that many large ones.
const REQUESTS: usize = 150;
const LARGE_REQUESTS: usize = 2;

/// One database of a shard.
#[derive(Clone)]
struct Database {
    disk: Disk,
    generations: Generations,
    number: u8,
    has_pending_entries: bool,
}

/// A fake interpreter, whose scripts call these commands and reply as the last.
struct Calls<'a>(&'a [Vec<Bytes>]);

impl Runner for Calls<'_> {
    fn compile(&mut self, _digest: &[u8], _source: &[u8]) -> Result<(), Vec<u8>> {
        Ok(())
    }

    fn run(&mut self, _: &ScriptCall<'_>, _: &[u8], shard: &mut Shard<'_, '_>) -> Result<Reply, Vec<u8>> {
        let replies = self.0.iter().map(|args| shard.call(args.clone()));
        Ok(replies.last().flatten().ok_or("cut off")?)
    }

    fn describe(&mut self, _code: &[u8]) -> Result<Library, Vec<u8>> {
        unreachable!("no library is loaded")
    }

    fn has_time(&self) -> bool {
        true
    }
}

/// A command in the form in which a node sends it.
fn sent(mut args: Vec<Bytes>) -> Vec<Bytes> {
    commands::dump::name_restore(&mut args);
    commands::correct(&mut args);
    args
}

fn commands_of(lines: &str) -> Vec<Vec<Bytes>> {
    let words = |line: &str| line.split(' ').map(|word| word.to_owned().into()).collect();
    lines.split(';').map(words).map(sent).collect()
}

fn run_of(commands: &[Vec<Bytes>], is_transaction: bool) -> Run {
    Run {
        keys: Vec::new(),
        commands: commands.to_vec(),
        is_transaction,
        watched: Vec::new(),
        seed: 1,
    }
}

fn error_of(answer: &Answer) -> Option<Bytes> {
    match answer {
        Answer::Reply(reply) => reply.tokens().find_map(|token| match token {
            Token::Error(text) => Some(text),
            _ => None,
        }),
        Answer::Error(error) => Some(error.to_string().into()),
        _ => None,
    }
}

impl Database {
    fn of(subject: &Subject, number: u8) -> Self {
        let mut database = Self {
            disk: Disk::default(),
            generations: Generations::new(SPACE).with_level(EncodingLevel::Packed),
            number,
            has_pending_entries: subject.name == "pending_stream",
        };
        database.fill(&Op::BeginPacking);
        for line in subject.lines() {
            database.fill(&database.op_of(&commands_of(&line), false));
        }
        database
    }

    fn fill(&mut self, op: &Op) {
        let applied = Applied::run(&self.disk, None, kv::is_spillable, |txn| {
            kv::apply(txn, SPACE, 1, &mut self.generations, op)
        });
        assert_eq!(error_of(&applied.answer), None);
        applied.write_to(&mut self.disk);
    }

    fn op_of(&self, commands: &[Vec<Bytes>], is_transaction: bool) -> Op {
        match run_of(commands, is_transaction).into_body(self.number, true) {
            ForwardBody::Write(op) => op,
            _ => unreachable!("a write was asked for"),
        }
    }

    fn apply(&self, op: &Op, budget: Option<Budget>) -> Applied {
        Applied::run(&self.disk, budget, kv::is_spillable, |txn| {
            kv::apply(txn, SPACE, NOW_MS, &mut self.generations.clone(), op)
        })
    }

    fn read(&self, view: &dyn View, command: &[Bytes]) -> Answer {
        let ForwardBody::Read(query) = run_of(&[command.to_vec()], false).into_body(self.number, false)
        else {
            unreachable!("a read was asked for")
        };
        let time = ReadTime {
            shard_ms: NOW_MS,
            wall_ms: NOW_MS,
        };
        match kv::query(view, SPACE, time, &query).unwrap() {
            Read::Answer(answer) => answer,
            // A node would now remove what has expired, with a write.
            Read::ExpiredByWall { .. } => Answer::Nil,
        }
    }

    /// What the leader makes of a script.
    fn script(&self, commands: &[Vec<Bytes>]) -> Ran {
        let text = &Bytes::from_static(b"text");
        let call = ScriptCall {
            caller: text,
            function: None,
            source: Some(text),
            mode: ScriptMode::Run,
            digest: text,
            keys: &[],
            args: &[],
        };
        let setting = Setting {
            budget: BUDGET,
            temporaries: Some(&Disk::temporaries()),
            counts: &Default::default(),
            adds_data: &Default::default(),
            is_out_of_space: false,
            awaited: None,
            spaces: SPACE.into(),
            time: NOW_MS.into(),
            key_events: KeyEvents::default(),
            cluster_version: CLUSTER_VERSION_MAX,
            receivers: &|_, _| 0,
        };
        let (place, run) = (
            (self.number, kv::slot_of(b"k"), &Default::default()),
            run_of(&[call.command()], false),
        );
        let ran = scripts::run(&Txn::new(&self.disk), setting, place, &run, &mut Calls(commands));
        ran.unwrap().expect("all keys are of one slot")
    }

    fn dump(&self, view: &dyn View, key: &str) -> Option<Bytes> {
        let Answer::Reply(reply) = self.read(view, &commands_of(&format!("dump {key}"))[0]) else {
            return None;
        };
        match reply.tokens().next() {
            Some(Token::Bulk(payload)) => Some(payload),
            Some(Token::Nil) => None,
            other => panic!("{other:?}"),
        }
    }

    /// Whether two writes leave the same values. The pages of their trees may differ.
    fn is_same_after(&self, writes: [&Applied; 2]) -> bool {
        writes[0].changes() == writes[1].changes() || {
            let [one, other] = writes.map(|write| write.result_on(&self.disk));
            let keys = ["k", "{k}1x", "{k}few", "{k}to", "{k}mark"];
            keys.iter()
                .all(|key| self.dump(&one, key) == self.dump(&other, key))
        }
    }

    /// A write within its budget does what it would do without one. One beyond it does nothing.
    fn check_result(
        &self,
        spec: &Spec,
        op: &Op,
        applied: &Applied,
        is_whole_answer: bool,
    ) -> Result<(), String> {
        if is_refusal(&applied.answer) {
            return (!applied.has_written())
                .then_some(())
                .ok_or("was refused, but has written".to_owned());
        }
        // Which members it picks depends on the steps. `a_large_pop_loses_no_member` checks it.
        if spec.name == "spop" {
            return Ok(());
        }
        let wanted = limits::with(&LIMITS, || self.apply(op, None));
        let is_same =
            (!is_whole_answer || wanted.answer == applied.answer) && self.is_same_after([&wanted, applied]);
        is_same
            .then_some(())
            .ok_or("does something else without a budget".to_owned())
    }

    /// Returns the faults of a command that was found to be large.
    fn check_large_write(
        &self,
        spec: &Spec,
        command: &[Bytes],
        alone: &Applied,
    ) -> Vec<(&str, Result<(), String>)> {
        let may_be_refused = MAY_BE_REFUSED.split(' ').any(|name| name == spec.name)
            // A payload lists pending entries in another order than they are stored in.
            || spec.name.starts_with("restore") && self.has_pending_entries;
        let succeeds = |answer| match may_be_refused || !is_refusal(answer) {
            true => Ok(()),
            false => Err("was refused".to_owned()),
        };
        let marked = [commands_of("set {k}mark 1"), vec![command.to_vec()]].concat();
        let twice = self.op_of(&[&marked[..], &marked[1..]].concat(), true);
        let (in_transaction, transaction) = Memory::of(|| self.apply(&twice, Some(BUDGET)));
        let (ran, script) = Memory::of(|| self.script(&marked));
        let (of_script, effects) = Memory::of(|| {
            let spaces = SPACE.into();
            Applied::run(&self.disk, Some(Budget::UNLIMITED), kv::is_spillable, |txn| {
                scripts::apply(txn, spaces, &ran)
            })
        });
        let script_result = match (error_of(&of_script.answer), error_of(&alone.answer)) {
            (Some(_), Some(_)) => Ok(()),
            // A script's reply is a part of its entry, which may be too long.
            (Some(_), None) if !of_script.has_written() && alone.answer.bytes() > LIMITS.value / 2 => Ok(()),
            _ => self
                .check_result(spec, &self.op_of(&marked, false), &of_script, false)
                .and(succeeds(&of_script.answer)),
        };
        vec![
            ("alone", succeeds(&alone.answer)),
            (
                "alone",
                self.check_result(spec, &self.op_of(&marked[1..], false), alone, true),
            ),
            ("in a transaction", transaction.check()),
            (
                "in a transaction",
                self.check_result(spec, &twice, &in_transaction, true),
            ),
            ("in a script", script.check()),
            ("as a script's effects", effects.check()),
            ("in a script", script_result),
        ]
    }
}

/// The commands that a shard runs on its keys.
fn specs() -> impl Iterator<Item = &'static Spec> {
    let is_on_keys = |spec: &&Spec| !spec.keys.is_empty() || spec.replaces_databases;
    commands::all()
        .filter(is_on_keys)
        .filter(|spec| (spec.has_flag("write") || spec.has_flag("readonly")) && spec.group != "scripting")
}

fn shown(request: &[Bytes]) -> String {
    let word = |word: &Bytes| match word.len() {
        ..40 => word.escape_ascii().to_string(),
        len => format!("<{len} bytes>{}", word[len - 6..].escape_ascii()),
    };
    Vec::from_iter(request.iter().map(word)).join(" ")
}

/// Returns the faults, and the commands that have worked.
fn check(subject: &Subject, seed: usize) -> (Vec<String>, BTreeSet<&'static str>) {
    let database = Database::of(subject, (seed % 2) as u8);
    let longest = Database::of(&subject.cut_to(LIMITS.value), 0);
    let mut requests = Requests {
        rng: Rng::new(seed as u64),
        subject,
        payloads: Vec::from_iter(
            longest
                .dump(&longest.disk, "k")
                .into_iter()
                .chain(["none".into()]),
        ),
    };
    let (mut faults, mut worked) = (Vec::new(), BTreeSet::new());
    for spec in specs() {
        let (mut tried, mut large) = (BTreeSet::new(), 0);
        for _ in 0..REQUESTS {
            let request = requests.next(spec);
            if large == LARGE_REQUESTS || !tried.insert(request.clone()) {
                continue;
            }
            let command = sent(request.clone());
            let (memory, has_worked, mut results);
            if spec.has_flag("write") {
                let op = database.op_of(std::slice::from_ref(&command), false);
                let alone;
                (alone, memory) = Memory::of(|| database.apply(&op, Some(BUDGET)));
                has_worked = alone.has_written();
                results = match memory.is_large() {
                    true => database.check_large_write(spec, &command, &alone),
                    false => Vec::new(),
                };
            } else {
                let answer;
                (answer, memory) = Memory::of(|| database.read(&database.disk, &command));
                (has_worked, results) = (error_of(&answer).is_none(), Vec::new());
            }
            worked.extend(has_worked.then_some(spec.name));
            results.push(("alone", memory.check()));
            let what = format!("{} ({})", shown(&request), subject.name);
            if memory.is_large() {
                large += 1;
                println!("{what}: {memory}");
            }
            faults.extend(
                results
                    .into_iter()
                    .filter_map(|(how, result)| Some(format!("{what} {how} {}", result.err()?))),
            );
        }
    }
    (faults, worked)
}

pub(crate) fn assert_within_budget(name: &str) {
    let seed = SUBJECTS.iter().position(|subject| subject.name == name).unwrap();
    let (faults, _) = check(&SUBJECTS[seed], seed);
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[test]
fn every_command_has_requests_that_work() {
    let worked = (0..)
        .zip(SUBJECTS)
        .flat_map(|(seed, subject)| check(&subject.cut_to(5000), seed).1);
    let worked = BTreeSet::from_iter(worked);
    let idle = Vec::from_iter(
        specs()
            .map(|spec| spec.name)
            .filter(|name| !worked.contains(name)),
    );
    assert!(
        idle.is_empty(),
        "requests.rs must learn the arguments of {idle:?}"
    );
}

/// A leader executes small writes in advance for the scripts behind them, before it knows their budgets.
#[test]
fn a_small_write_changes_the_same_rows_with_and_without_a_budget() {
    let budget = Budget {
        bytes: limits::DEFAULT.budget_min as u64,
        rows: limits::DEFAULT.work_rows,
    };
    for (seed, subject) in (0..).zip(SUBJECTS) {
        let subject = &subject.cut_to(80_000);
        let database = Database::of(subject, 0);
        let mut requests = Requests {
            rng: Rng::new(seed),
            subject,
            payloads: vec![database.dump(&database.disk, "k").unwrap_or_default()],
        };
        for spec in specs().filter(|spec| spec.has_flag("write")) {
            for request in BTreeSet::from_iter((0..REQUESTS / 3).map(|_| requests.next(spec))) {
                let op = database.op_of(&[sent(request.clone())], false);
                let [with, without] = [Some(budget), None].map(|budget| {
                    let mut txn = Txn::new(&database.disk);
                    txn.set_budget(budget);
                    let answer = kv::apply(&mut txn, SPACE, NOW_MS, &mut database.generations.clone(), &op);
                    (answer.unwrap(), BTreeMap::from_iter(txn.into_batch().changes))
                });
                assert!(with == without, "{} ({})", shown(&request), subject.name);
            }
        }
    }
}

#[test]
fn a_large_pop_loses_no_member() {
    let subject = SUBJECTS
        .iter()
        .find(|subject| subject.name == "set_of_numbers")
        .unwrap();
    let database = Database::of(subject, 0);
    let pop = database.op_of(&commands_of(&format!("spop k {}", subject.elements / 2)), false);
    let popped = limits::with(&LIMITS, || database.apply(&pop, Some(BUDGET)));
    let left = database.read(&popped.result_on(&database.disk), &commands_of("smembers k")[0]);
    let [popped, left] = [popped.answer, left].map(|answer| match answer {
        Answer::Reply(reply) => Vec::from_iter(reply.tokens().filter_map(|token| match token {
            Token::Bulk(member) => Some(member),
            _ => None,
        })),
        other => panic!("{other:?}"),
    });
    assert_eq!(popped.len(), subject.elements / 2);
    let mut all = [popped, left].concat();
    all.sort();
    assert!(all == Vec::from_iter((1..=subject.elements).map(|number| subject.element(number))));
}

#[test]
fn a_lookup_in_a_stream_does_not_hold_its_page() {
    let mut database = Database::of(&SUBJECTS[0].cut_to(0), 0);
    for ms in 1..=1000 {
        database.fill(&database.op_of(&commands_of(&format!("xadd k {ms}-0 field value")), false));
    }
    // Each id is absent, and in another page than the one before.
    let ids = (0..3000).map(|nth| format!("{}-1", 1 + nth * 331 % 900));
    let claim = format!("xdelex k ids 3000 {}", Vec::from_iter(ids).join(" "));
    let applied = limits::with(&LIMITS, || {
        database.apply(&database.op_of(&commands_of(&claim), false), Some(BUDGET))
    });
    assert!(
        matches!(&applied.answer, Answer::Reply(reply) if reply.tokens().count() == 3001),
        "{:?}",
        applied.answer
    );
}

#[test]
fn a_lookup_in_a_bucket_holds_no_more_than_one_in_a_row() {
    let mut database = Database::of(&SUBJECTS[0].cut_to(0), 0);
    let members = |count: u64| Vec::from_iter((0..count).map(|nth| (nth % 1000).to_string())).join(" ");
    for line in [
        format!("sadd {{k}}rows {}", members(1000)),
        "copy {k}rows {k}buckets".into(),
    ] {
        database.fill(&database.op_of(&commands_of(&line), false));
    }
    for key in ["{k}rows", "{k}buckets"] {
        let add = commands_of(&format!("sadd {key} {}", members(BUDGET.bytes / 100)));
        let applied = limits::with(&LIMITS, || {
            database.apply(&database.op_of(&add, false), Some(BUDGET))
        });
        assert_eq!(error_of(&applied.answer), None, "{key}");
    }
}

#[test]
fn indexing_an_old_stream_does_not_hold_its_entries() {
    let mut database = Database {
        disk: Disk::default(),
        generations: Generations::new(SPACE).with_level(EncodingLevel::First),
        number: 0,
        has_pending_entries: false,
    };
    for ms in 1..=2 * BUDGET.bytes / 2000 {
        database.fill(&database.op_of(&commands_of(&format!("xadd k {ms}-0 f {ms:02000}")), false));
    }
    database.fill(&Op::BeginPacking);
    let convert = Op::Convert {
        database: 0,
        key: "k".into(),
    };
    let applied = limits::with(&LIMITS, || database.apply(&convert, Some(BUDGET)));
    assert!(matches!(applied.answer, Answer::Ok), "{:?}", applied.answer);
}

#[test]
fn commands_that_keep_nothing_of_their_keys_take_any_number() {
    let mut database = Database::of(&SUBJECTS[0].cut_to(0), 0);
    let names = Vec::from_iter((0..200).map(|number| format!("{{k}}many{number}")));
    let elements = Vec::from_iter((0..1200).map(|number| number.to_string())).join(" ");
    for name in &names {
        database.fill(&database.op_of(&commands_of(&format!("pfadd {name} {elements}")), false));
    }
    let (keys, pairs) = (names.join(" "), names.join(" x ") + " x");
    let lines =
        ["del", "unlink", "exists", "touch", "pfcount", "pfmerge"].map(|name| format!("{name} {keys}"));
    let sets = [format!("mset {pairs}"), format!("msetex 200 {pairs} XX")];
    for line in lines.into_iter().chain(sets) {
        let op = database.op_of(&commands_of(&line), true);
        let (applied, memory) = Memory::of(|| database.apply(&op, Some(BUDGET)));
        assert_eq!(
            (error_of(&applied.answer), memory.check()),
            (None, Ok(())),
            "{line:.9}"
        );
    }
}

#[test]
fn a_pop_works_with_little_left_of_the_budget() {
    let mut database = Database::of(&SUBJECTS[0].cut_to(0), 0);
    database.fill(&database.op_of(&commands_of("sadd {k}set a"), false));
    let pop = database.op_of(&commands_of("spop {k}set 1"), false);
    let popped = database.apply(
        &pop,
        Some(Budget {
            bytes: 2000,
            ..BUDGET
        }),
    );
    assert_eq!(popped.answer, database.apply(&pop, None).answer);
}
