//! The two sides of the comparison: a real Redis, and this crate's commands on an in-memory map.

use std::collections::BTreeMap;
use std::io::{BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quorate_model_redis::{
    EncodingLevel, EntryTime, Generations, KeyEvents, Keys, ReadTime, Space, SweepCursor, SweepQuota, Txn,
    apply, commands, database_sweeps,
};
use quorate_proto::{CLUSTER_VERSION_MAX, Publication, ReplyWriter, Resp};
use quorate_storage::engine::{EngineError, Pairs, View};
use quorate_testing::RedisServer;
use quorate_testing::resp::{Reply, encode};

const SPACE: Space = Space(3);

/// A Redis without persistence.
pub(crate) struct Redis {
    server: RedisServer,
    stream: BufReader<UnixStream>,
}

impl Redis {
    pub(crate) fn start(version: Resp) -> Self {
        Self::of(RedisServer::start(), version)
    }

    pub(crate) fn of(server: RedisServer, version: Resp) -> Self {
        let mut redis = Self {
            stream: BufReader::new(server.connect()),
            server,
        };
        if version == Resp::Three {
            redis.run(&super::line("hello 3"));
        }
        redis
    }

    /// Another connection.
    pub(crate) fn connect(&self) -> UnixStream {
        self.server.connect()
    }

    /// The reply of a command that is alone between MULTI and EXEC.
    pub(crate) fn run_in_transaction(&mut self, args: &[Bytes]) -> Vec<u8> {
        self.run(&super::line("multi"));
        assert_eq!(self.run(args), b"+QUEUED\r\n");
        let replies = self.run(&super::line("exec"));
        replies.strip_prefix(b"*1\r\n").unwrap().to_vec()
    }

    /// The reply as it came.
    pub(crate) fn run(&mut self, args: &[Bytes]) -> Vec<u8> {
        let request = encode(&Vec::from_iter(args.iter().map(|arg| &arg[..])));
        self.stream.get_mut().write_all(&request).unwrap();
        Reply::read(&mut self.stream).into_bytes()
    }
}

/// The commands of this crate, each applied as an entry of its own.
#[derive(Default)]
pub(crate) struct Ours {
    rows: Rows,
    generations: Generations,
    /// The newest, if `None`.
    pub(crate) level: Option<EncodingLevel>,
    /// The newest, if `None`.
    pub(crate) cluster_version: Option<u16>,
    /// The real time, if `None`.
    pub(crate) fixed_ms: Option<u64>,
    commands: u64,
    database: u8,
    pub(crate) key_events: KeyEvents,
    pub(crate) published: Vec<Publication>,
}

impl Ours {
    /// What a client would be sent.
    pub(crate) fn run(&mut self, args: &[Bytes], version: Resp) -> Vec<u8> {
        self.commands += 1;
        self.generations = self
            .generations
            .clone()
            .with_level(self.level.unwrap_or(EncodingLevel::Packed));
        if args[0].eq_ignore_ascii_case(b"flushall") {
            self.rows = Rows::default();
            return b"+OK\r\n".to_vec();
        }
        if args[0].eq_ignore_ascii_case(b"select") {
            self.database = std::str::from_utf8(&args[1]).unwrap().parse().unwrap();
            return b"+OK\r\n".to_vec();
        }
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
        let now_ms = self.fixed_ms.unwrap_or(now_ms);
        let args = &mut args.to_vec();
        commands::correct_as_of(args, self.cluster_version.unwrap_or(CLUSTER_VERSION_MAX));
        commands::dump::name_restore(args);
        let mut reply = ReplyWriter::default();
        let mut txn = Txn::new(&self.rows);
        let writes = commands::find(&args[0]).is_some_and(|spec| spec.writes);
        let mut keys = if writes {
            let time = EntryTime {
                shard_ms: now_ms,
                wall_ms: Some(now_ms),
            };
            Keys::for_write(&mut txn, SPACE, time, &mut self.generations, self.commands)
        } else {
            let time = ReadTime {
                shard_ms: now_ms,
                wall_ms: now_ms,
            };
            Keys::for_read(&mut txn, SPACE, time, &mut self.generations, self.commands)
        };
        if self.database > 0 {
            keys.enter(self.database).unwrap();
        }
        keys.key_events = self.key_events;
        commands::run(&mut keys, args, &mut reply).unwrap();
        self.published.append(&mut keys.publications);
        let changes = txn.into_batch().changes;
        assert!(writes || changes.is_empty(), "a read has changed something");
        self.rows.change(changes);
        let mut out = Vec::new();
        reply.finish().write(version, &mut out);
        out
    }
}

impl Ours {
    /// The strings and numbers of the reply to a line, with blanks between them.
    pub(crate) fn ask(&mut self, text: &str) -> String {
        Reply::read(&mut &self.run(&super::line(text), Resp::Two)[..])
            .texts()
            .join(" ")
    }

    /// Removes what has expired or is gone in the databases from 1 on. Returns whether there was anything.
    pub(crate) fn sweep_databases(&mut self) -> bool {
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
        let time = EntryTime {
            shard_ms: now_ms,
            wall_ms: Some(now_ms),
        };
        let mut txn = Txn::new(&self.rows);
        let (deadlines, marks) = (&mut SweepCursor::default(), &mut SweepCursor::default());
        let quota = SweepQuota {
            keys: 256,
            marks: 8,
            rows: 0,
            rows_per_mark: 0,
        };
        let sweeps =
            database_sweeps(&self.rows, Space::default(), now_ms, [deadlines, marks], quota).unwrap();
        if sweeps.ops.is_empty() {
            return false;
        }
        for op in &sweeps.ops {
            apply(&mut txn, SPACE, time, &mut self.generations, op).unwrap();
        }
        let changes = txn.into_batch().changes;
        self.rows.change(changes);
        true
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = (&Bytes, &Bytes)> {
        self.rows.0.iter()
    }

    /// The total size of all rows.
    pub(crate) fn bytes(&self) -> usize {
        self.rows
            .0
            .iter()
            .map(|(key, value)| key.len() + value.len())
            .sum()
    }

    /// The rows that there are, by their first byte.
    pub(crate) fn kinds(&self) -> Vec<u8> {
        let mut kinds: Vec<u8> = self.rows.0.keys().map(|key| key[0]).collect();
        kinds.dedup();
        kinds
    }
}

#[derive(Default)]
struct Rows(BTreeMap<Bytes, Bytes>);

impl Rows {
    fn change(&mut self, changes: Vec<(Bytes, Option<Bytes>)>) {
        for (key, value) in changes {
            match value {
                Some(value) => self.0.insert(key, value),
                None => self.0.remove(&key),
            };
        }
    }
}

impl View for Rows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        let range = self
            .0
            .range(Bytes::copy_from_slice(start)..Bytes::copy_from_slice(end));
        Box::new(range.map(|(key, value)| Ok((key.clone(), value.clone()))))
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        let range = self
            .0
            .range(Bytes::copy_from_slice(start)..Bytes::copy_from_slice(end));
        Box::new(range.rev().map(|(key, value)| Ok((key.clone(), value.clone()))))
    }
}
