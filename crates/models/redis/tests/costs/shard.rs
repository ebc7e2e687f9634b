//! A shard on the [engine](super::engine) that counts touched rows.

use bytes::Bytes;
use quorate_model_common::Budgeted;
use quorate_model_redis::commands::{self, Internal};
use quorate_model_redis::{
    EncodingLevel, Generations, Read, ReadTime, Space, SweepCursor, SweepQuota, Txn, apply, database_sweeps,
    element_sweeps, encodings, key_stats, part, query,
};
use quorate_proto::{Answer, Op, Query, Run, RunIn, Token};
use quorate_request::SLOTS;
use quorate_storage::engine::{EngineError, View};

use super::engine::{Cost, Rows};

const SPACE: Space = Space(0);

type Changes = Vec<(Bytes, Option<Bytes>)>;

pub(crate) struct Shard {
    pub(super) database: u8,
    pub(crate) now_ms: u64,
    pub(super) rows: Rows,
    generations: Generations,
    frontiers: [SweepCursor; 3],
    seed: u64,
    counts_keys: bool,
    /// Set by [`Shard::try_out`].
    pub(super) has_written: bool,
    /// Whether each command is also run within small budgets.
    pub(super) tries_budgets: bool,
}

impl Default for Shard {
    fn default() -> Self {
        Self::in_database(0)
    }
}

impl Shard {
    /// A shard that writes large keys in the new encodings.
    pub(crate) fn in_database(database: u8) -> Self {
        Self {
            generations: Generations::new(SPACE).with_level(EncodingLevel::Packed),
            ..Self::of_old_forms(database)
        }
    }

    /// A shard that writes the encodings of cluster version 10, until it is upgraded.
    pub(crate) fn of_old_forms(database: u8) -> Self {
        Self {
            database,
            now_ms: 0,
            rows: Rows::default(),
            generations: Generations::new(SPACE),
            frontiers: Default::default(),
            seed: 0,
            counts_keys: false,
            has_written: false,
            tries_budgets: false,
        }
    }

    pub(crate) fn copy(&self) -> Self {
        Self {
            rows: self.rows.clone(),
            generations: self.generations.clone(),
            frontiers: Default::default(),
            ..*self
        }
    }

    /// Converts and counts all keys, as a leader does after an upgrade.
    pub(crate) fn upgrade(&mut self) {
        while let ops @ [_, ..] =
            &encodings::search(&self.rows, SPACE.into(), EncodingLevel::Packed).unwrap()[..]
        {
            ops.iter().for_each(|op| drop(self.apply(op)));
        }
        while !self.counts_keys {
            let mut txn = Txn::new(&self.rows);
            self.counts_keys =
                key_stats::step(&mut txn, SPACE.into(), 0..SLOTS, key_stats::STEP_ROWS).unwrap();
            key_stats::settle(&mut txn, SPACE.into()).unwrap();
            let changes = txn.into_batch().changes;
            self.rows.all.extend(changes);
        }
    }

    /// Allows the new forms, and takes one step of a key's conversion.
    pub(crate) fn convert_once(&mut self, key: &'static str) {
        let (database, key) = (self.database, key.into());
        self.apply(&Op::BeginPacking);
        self.apply(&Op::Convert { database, key });
    }

    /// Runs commands, parted by semicolons, as one entry. Returns their replies.
    pub(crate) fn ask(&mut self, lines: &str) -> Vec<Token> {
        let words = |line: &str| line.split(' ').map(|word| Bytes::from(word.to_owned())).collect();
        self.send(lines.split(';').map(words).collect())
    }

    /// Runs one command in its newest revision.
    pub(super) fn ask_revised(&mut self, line: &str) -> Vec<Token> {
        let mut words = Vec::from_iter(line.split(' ').map(|word| Bytes::from(word.to_owned())));
        commands::correct(&mut words);
        self.send(vec![words])
    }

    /// Whether a command would be left to a job, with a budget of so many rows.
    pub(super) fn passes_budget(&mut self, line: &str, rows: u64) -> bool {
        let run = self.run_of(vec![line.split(' ').map(|word| word.to_owned().into()).collect()]);
        let (op, view) = (self.op_of(run), Budgeted::new(&self.rows, rows));
        let mut generations = self.copy().generations;
        let applied = apply(&mut Txn::new(&view), SPACE, self.now_ms, &mut generations, &op);
        applied.is_err_and(|error| error.is_would_block())
    }

    /// What WATCH compares.
    pub(crate) fn fingerprint(&mut self, key: &'static str) -> Vec<Token> {
        self.send(vec![vec![Internal::Fingerprint.name().into(), key.into()]])
    }

    pub(super) fn run_of(&mut self, commands: Vec<Vec<Bytes>>) -> Run {
        self.seed += 1;
        Run {
            keys: Vec::new(),
            commands,
            is_transaction: false,
            watched: Vec::new(),
            seed: self.seed,
        }
    }

    pub(super) fn op_of(&self, run: Run) -> Op {
        match self.database {
            0 => Op::Run(run.into()),
            database => Op::RunIn(RunIn { database, run }.into()),
        }
    }

    fn send(&mut self, commands: Vec<Vec<Bytes>>) -> Vec<Token> {
        let run = self.run_of(commands);
        let op = self.op_of(run);
        let Answer::Reply(reply) = self.apply(&op) else {
            panic!("no reply")
        };
        reply.tokens().collect()
    }

    /// Runs a command that must not fail. Returns the strings and integers of its reply.
    pub(crate) fn run(&mut self, line: &str) -> Vec<String> {
        let text = |token| match token {
            Token::Error(text) => panic!("{text:?}"),
            Token::Bulk(text) => Some(String::from_utf8(text.to_vec()).unwrap()),
            Token::Int(number) => Some(number.to_string()),
            _ => None,
        };
        self.ask(line).into_iter().filter_map(text).collect()
    }

    /// Runs a command for each number below `count`, which takes the place of `#`.
    pub(crate) fn fill(&mut self, line: &str, count: usize) {
        for number in 0..count {
            self.run(&line.replace('#', &format!("{number:06}")));
        }
        self.cost();
    }

    /// Does what a leader does in a tick. Returns whether there was anything to do.
    pub(crate) fn sweep(&mut self) -> bool {
        let [elements, deadlines, marks] = &mut self.frontiers;
        let quota = SweepQuota {
            keys: 256,
            marks: 64,
            rows: 0,
            rows_per_mark: 0,
        };
        let mut ops = element_sweeps(&self.rows, SPACE.into(), elements, quota)
            .unwrap()
            .ops;
        ops.extend(
            database_sweeps(&self.rows, SPACE, self.now_ms, [deadlines, marks], quota)
                .unwrap()
                .ops,
        );
        for op in &ops {
            self.apply(op);
        }
        !ops.is_empty()
    }

    /// Removes expired keys in database 0. Returns whether there were any.
    pub(crate) fn sweep_keys(&mut self) -> bool {
        let mut found = quorate_model_redis::due(&self.rows, SPACE, self.now_ms, None, 256).unwrap();
        found.reach(self.now_ms);
        let has_work = !found.entries.is_empty();
        self.apply(&Op::Sweep { due: found.entries });
        has_work
    }

    /// Rows that were read, passed over or written since the last call.
    pub(crate) fn cost(&self) -> usize {
        self.full_cost().rows
    }

    /// The rows that were touched, and their bytes.
    pub(crate) fn full_cost(&self) -> Cost {
        self.rows.touched.take()
    }

    #[track_caller]
    pub(crate) fn has_cost_at_most(&self, rows: usize, what: &str) {
        let cost = self.cost();
        assert!(cost <= rows, "{what}: {cost} rows instead of {rows} at most");
    }

    /// Rows that are there, but for the two that count generations.
    pub(crate) fn rows(&self) -> usize {
        self.rows
            .all
            .iter()
            .filter(|(key, value)| value.is_some() && !b"Bn".contains(&key[0]))
            .count()
    }

    /// Wherever a budget ends, the work must say so. If it took that for the end of a range, its result would be wrong.
    fn swallows_no_postponement<T: PartialEq>(
        &self,
        what: &dyn std::fmt::Debug,
        work: impl Fn(&dyn View) -> Result<T, EngineError>,
    ) {
        if !self.tries_budgets {
            return;
        }
        let cost = self.full_cost();
        for rows in (0..12).chain([16, 23, 40]) {
            let view = Budgeted::new(&self.rows, rows);
            match work(&view) {
                Err(error) => assert!(error.is_would_block(), "{what:?} within {rows} rows: {error}"),
                Ok(_) if !view.is_spent() => break,
                // It may have read ahead.
                Ok(result) => assert!(result == work(&self.rows).unwrap(), "{what:?} within {rows} rows"),
            }
        }
        self.rows.touched.set(cost);
    }

    pub(super) fn read(&self, asked: &Query) -> Answer {
        let time = ReadTime {
            shard_ms: self.now_ms,
            wall_ms: self.now_ms,
        };
        self.swallows_no_postponement(asked, |view| query(view, SPACE, time, asked));
        if let Some(part) = part(&self.rows, SPACE.into(), time, asked, None).unwrap() {
            assert_eq!(part.next, None);
            return Answer::Reply(part.tokens);
        }
        match query(&self.rows, SPACE, time, asked).unwrap() {
            Read::Answer(answer) => answer,
            other => panic!("{other:?}"),
        }
    }

    /// Counts what an entry would cost, and changes nothing.
    pub(super) fn try_out(&mut self, op: &Op) -> Answer {
        let generations = self.generations.clone();
        self.swallows_no_postponement(op, |view| {
            let mut txn = Txn::new(view);
            let answer = apply(&mut txn, SPACE, self.now_ms, &mut generations.clone(), op)?;
            Ok((answer, txn.into_batch().changes))
        });
        let (answer, changes) = self.changes_of(op);
        self.generations = generations;
        self.has_written |= !changes.is_empty();
        answer
    }

    fn apply(&mut self, op: &Op) -> Answer {
        let (answer, changes) = self.changes_of(op);
        self.frontiers
            .iter_mut()
            .for_each(|frontier| frontier.note(&changes));
        self.rows.all.extend(changes);
        answer
    }

    fn changes_of(&mut self, op: &Op) -> (Answer, Changes) {
        let mut txn = Txn::new(&self.rows);
        let answer = apply(&mut txn, SPACE, self.now_ms, &mut self.generations, op).unwrap();
        if self.counts_keys {
            key_stats::settle(&mut txn, SPACE.into()).unwrap();
        }
        let changes = txn.into_batch().changes;
        changes
            .iter()
            .for_each(|(key, value)| self.rows.touch(key, value.as_ref()));
        (answer, changes)
    }
}
