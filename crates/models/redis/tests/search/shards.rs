//! Shards in one space, as after splits. They apply writes and answer queries as replicas do, without a log or a network.

use std::ops::Range;

use bytes::Bytes;
use quorate_model_redis::{
    Documents, EntryTime, Generations, Space, Txn, apply, commands, index_range, key_of_row, slot_of,
};
use quorate_model_search::tasks::{self, Pending};
use quorate_model_search::{
    self as search, Cursors, Error, Fetched, Gather, IndexCache, Indexer, Output, Request, Served, Shard,
    Step,
};
use quorate_proto::{Op, Reply, Run, Token};
use quorate_request::SLOTS;
use quorate_storage::engine::{Engine, ModelDisk, ModelEngine, Pair, View};

const SPACE: Space = Space(7);
const DOCUMENTS: Documents = Documents(SPACE);

pub(super) struct Shards {
    view: ModelEngine,
    /// The first slot of each shard.
    pub(super) borders: Vec<u16>,
    /// The same as the client's node knows them.
    pub(super) known: Vec<u16>,
    pub(super) now_ms: u64,
    pub(super) readable: Vec<Bytes>,
    cache: IndexCache,
    cursors: Cursors,
    last_id: u64,
}

/// Splits a command at spaces. Backticks enclose an argument with spaces, and `f:1,2` is a vector of FLOAT32.
pub(super) fn words(line: &str) -> Vec<Bytes> {
    let word = |word: &str| match word.strip_prefix("f:") {
        Some(numbers) => numbers
            .split(',')
            .flat_map(|number| number.parse::<f32>().unwrap().to_le_bytes())
            .collect(),
        None => Bytes::copy_from_slice(word.as_bytes()),
    };
    let parts = line.split('`').enumerate();
    parts
        .flat_map(|(nth, part)| {
            if nth % 2 == 1 {
                vec![part]
            } else {
                part.split_whitespace().collect()
            }
        })
        .map(word)
        .collect()
}

/// The strings, numbers and errors of a reply, without its nesting.
pub(super) fn texts(reply: &Reply) -> Vec<String> {
    let text = |token| match token {
        Token::Bulk(text) | Token::Status(text) => Some(String::from_utf8_lossy(&text).into_owned()),
        Token::Error(text) => Some(format!("-{}", String::from_utf8_lossy(&text))),
        Token::Int(number) => Some(number.to_string()),
        Token::Double(number) => Some(format!("{number:.6}")),
        Token::Nil => Some("nil".to_owned()),
        _ => None,
    };
    reply.tokens().filter_map(text).collect()
}

impl Shards {
    pub(super) fn new(borders: &[u16], cache_bytes: usize) -> Self {
        Self {
            view: ModelEngine::open(&ModelDisk::new()).unwrap(),
            borders: borders.to_vec(),
            known: borders.to_vec(),
            now_ms: 1_000,
            readable: vec![Bytes::new()],
            cache: IndexCache::new(cache_bytes),
            cursors: Cursors::new(64 << 10),
            last_id: 0,
        }
    }

    fn slots_around(&self, slot: u16) -> Range<u16> {
        let next = self.borders.partition_point(|border| *border <= slot);
        self.borders[next - 1]..self.borders.get(next).copied().unwrap_or(SLOTS)
    }

    fn shard(&self, slot: u16) -> Shard<'static> {
        Shard {
            space: SPACE,
            slots: self.slots_around(slot),
            keyspace: &DOCUMENTS,
        }
    }

    fn change<T>(&mut self, change: impl FnOnce(&Self, &mut Txn<'_>) -> T) -> T {
        let mut txn = Txn::new(&self.view);
        let result = change(self, &mut txn);
        let batch = txn.into_batch();
        self.view.write(batch).unwrap();
        result
    }

    /// Runs any command, and returns the [`texts`] of its reply, joined by spaces.
    pub(super) fn run(&mut self, line: &str) -> String {
        texts(&self.send(words(line))).join(" ")
    }

    pub(super) fn send(&mut self, words: Vec<Bytes>) -> Reply {
        match commands::find(&words[0]).unwrap() {
            spec if spec.group != "search" => self.write(words),
            spec if spec.writes => self.define(&words),
            _ => self.ask(words),
        }
    }

    fn write(&mut self, mut words: Vec<Bytes>) -> Reply {
        commands::correct(&mut words);
        let time = EntryTime {
            shard_ms: self.now_ms,
            wall_ms: Some(self.now_ms),
        };
        let run = Run {
            keys: vec![words[1].clone()],
            commands: vec![words],
            is_transaction: false,
            watched: Vec::new(),
            seed: 0,
        };
        self.change(|shards, txn| {
            let journal = txn.begin_journal();
            let answer = apply(
                txn,
                SPACE,
                time,
                &mut Generations::new(SPACE),
                &Op::Run(run.into()),
            )
            .unwrap();
            for key in txn
                .end_journal(journal)
                .iter()
                .filter_map(|row| key_of_row(SPACE, row))
            {
                Indexer::default()
                    .update(txn, &shards.shard(slot_of(key)), key)
                    .unwrap();
            }
            let quorate_proto::Answer::Reply(reply) = answer else {
                panic!("{answer:?}")
            };
            reply
        })
    }

    fn define(&mut self, words: &[Bytes]) -> Reply {
        self.last_id += 1;
        self.change(|shards, txn| {
            let all = Vec::from_iter(shards.borders.iter().map(|border| shards.slots_around(*border)));
            match search::define(
                txn,
                (SPACE, &all),
                (words, &shards.readable),
                shards.last_id,
                &|_| Ok(()),
            ) {
                Ok(()) => Reply::of(|reply| reply.ok()),
                Err(Error::Refused(refusal)) => refusal.into(),
                Err(Error::Engine(error)) => panic!("{error}"),
            }
        })
    }

    /// Lets the shard of a slot work on its tasks.
    pub(super) fn step(&mut self, slot: u16, rows: usize) {
        self.change(|shards, txn| tasks::step(txn, &shards.shard(slot), true, rows).unwrap());
    }

    pub(super) fn finish_tasks(&mut self) {
        for border in self.borders.clone() {
            while tasks::pending(&self.view, SPACE, &self.slots_around(border)).unwrap() != Pending::default()
            {
                self.step(border, 50);
            }
        }
    }

    /// Splits the shard of a slot there, or merges the two that meet there.
    pub(super) fn toggle_border(&mut self, border: u16) {
        match self.borders.binary_search(&border) {
            Ok(at) => {
                self.borders.remove(at);
                self.change(|shards, txn| {
                    search::merge(txn, SPACE, &shards.slots_around(border), border).unwrap()
                });
            }
            Err(at) => {
                self.change(|shards, txn| {
                    search::split(txn, SPACE, &shards.slots_around(border), border).unwrap()
                });
                self.borders.insert(at, border);
            }
        }
    }

    fn ask(&mut self, words: Vec<Bytes>) -> Reply {
        self.last_id += 1;
        let (is_cursor, request) = (
            words[0] == "FT.CURSOR",
            Request::new(words, false, self.readable.clone()),
        );
        let fetched = match is_cursor {
            true => self.cursors.fetch(request, b"user", self.now_ms),
            false => Ok(Fetched::Resume(self.last_id, request)),
        };
        let (id, mut gather) = match fetched {
            Ok(Fetched::Resume(id, request)) => match Gather::new(request) {
                Ok(gather) => (id, gather),
                Err(refusal) => return refusal.into(),
            },
            Ok(Fetched::Reply(reply)) => return reply,
            Err(refusal) => return refusal.into(),
        };
        let mut answers = Vec::new();
        loop {
            match gather.advance(std::mem::take(&mut answers), &self.known) {
                Step::TakeSnapshots => {}
                Step::Done(Output::Reply(reply)) => return reply,
                Step::Done(Output::Page(page)) => {
                    return self
                        .cursors
                        .add((id, "user".into()), gather.request(), page, self.now_ms);
                }
                Step::Ask { messages, .. } => {
                    for (slot, message) in messages {
                        match self.serve(slot, &message) {
                            Ok(bytes) => answers.push(Some(bytes)),
                            Err(reply) => return reply,
                        }
                    }
                }
            }
        }
    }

    fn serve(&mut self, slot: u16, message: &[u8]) -> Result<Bytes, Reply> {
        loop {
            match search::serve(&self.view, &self.shard(slot), &self.cache, self.now_ms, message).unwrap() {
                Served::Reply(reply) => return Err(reply),
                Served::Message { bytes, .. } => return Ok(bytes),
                Served::Behind(_) => self.step(slot, 50),
            }
        }
    }

    /// The rows of each index, without their prefix, in the order in which the indexes were created.
    pub(super) fn index_rows(&self) -> Vec<Vec<Pair>> {
        let (start, end) = index_range(SPACE);
        let (rows, prefix) = (
            Vec::from_iter(self.view.scan(&start, &end).map(Result::unwrap)),
            start.len() + 8,
        );
        let of_index = |rows: &[Pair]| {
            rows.iter()
                .map(|(row, value)| (row.slice(prefix..), value.clone()))
                .collect()
        };
        rows.chunk_by(|one, other| one.0[..prefix] == other.0[..prefix])
            .map(of_index)
            .collect()
    }
}
