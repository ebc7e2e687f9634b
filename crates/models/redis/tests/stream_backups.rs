//! Streams in backups. A cluster that is too old for streams does not restore them.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model_redis::backup::{self, Cursor, DryRun};
use quorate_model_redis::commands::{self, dump};
use quorate_model_redis::{Generations, Keys, ReadTime, Space, Txn};
use quorate_proto::{
    Answer, CLUSTER_VERSION_MAX, Command, CommandError, Content, Format, Op, Record, ReplyWriter, Token,
};
use quorate_storage::engine::{EngineError, Pairs, View};

const SPACE: Space = Space(0);
const SLOTS: std::ops::Range<u16> = 0..16384;

#[derive(Default)]
pub(crate) struct Shard(BTreeMap<Bytes, Bytes>);

impl View for Shard {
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
        Box::new(Vec::from_iter(self.scan(start, end)).into_iter().rev())
    }
}

impl Shard {
    fn change<T>(&mut self, change: impl FnOnce(&mut Keys<'_, '_>) -> T) -> T {
        let (mut txn, mut generations) = (Txn::new(self), Generations::new(SPACE));
        let result = change(&mut Keys::for_write(&mut txn, SPACE, 1000, &mut generations, 0));
        for (key, value) in txn.into_batch().changes {
            match value {
                Some(value) => self.0.insert(key, value),
                None => self.0.remove(&key),
            };
        }
        result
    }

    pub(crate) fn ask(&mut self, args: &[Bytes]) -> Vec<Token> {
        let mut reply = ReplyWriter::default();
        self.change(|keys| commands::run(keys, args, &mut reply).unwrap());
        reply.finish().tokens().collect()
    }

    /// Runs the first revision of a command.
    pub(crate) fn run(&mut self, line: &str) -> Vec<Token> {
        self.run_in(quorate_proto::CLUSTER_VERSION_FIRST, line)
    }

    fn run_in(&mut self, cluster_version: u16, line: &str) -> Vec<Token> {
        let mut args = Vec::from_iter(line.split(' ').map(|word| word.to_owned().into()));
        commands::correct_as_of(&mut args, cluster_version);
        let reply = self.ask(&args);
        assert!(!matches!(reply[0], Token::Error(_)), "{line}: {reply:?}");
        reply
    }

    pub(crate) fn pages(&self) -> Vec<Bytes> {
        let time = ReadTime {
            shard_ms: 1000,
            wall_ms: 1000,
        };
        let (mut pages, mut next) = (Vec::new(), Some(Cursor::first(0)));
        while let Some(cursor) = next {
            let page = backup::page(self, (SPACE.into(), time), &SLOTS, &cursor).unwrap();
            pages.push(page.records);
            next = page.next;
        }
        pages
    }

    pub(crate) fn load(&mut self, page: &Bytes) -> Answer {
        self.change(|keys| backup::load(keys, &SLOTS, page).unwrap())
    }
}

#[test]
fn a_backup_has_all_of_a_stream() {
    let (mut from, mut to) = (Shard::default(), Shard::default());
    for number in 1..=1500 {
        from.run(&format!("xadd long {number} f {number}"));
    }
    for line in [
        "xgroup create empty g $ mkstream",
        "xadd short 7 f v",
        "xgroup create long g 0",
        "xgroup create long gg 5 entriesread 5",
        "xgroup createconsumer long g idle",
        "xreadgroup group g b count 700 streams long >",
        "xreadgroup group g a count 700 streams long >",
        "xreadgroup group gg a count 3 streams long >",
        "xclaim long g a 0 9 idle 500",
        "xdel long 800",
        "xtrim long minid 20",
        "pexpireat long 5000",
    ] {
        from.run(line);
    }
    to.run("set long replaced");
    let pages = from.pages();
    assert!(pages.len() > 2);
    for page in &pages {
        assert!(matches!(to.load(page), Answer::Int(1..)));
        let load = Op::Load {
            slot: 0,
            records: page.clone(),
        };
        assert_eq!(load.format(), Some(Format::Scripts));
    }
    for key in ["empty", "short", "long"] {
        for line in [
            format!("xinfo stream {key} full count 0"),
            format!("pexpiretime {key}"),
        ] {
            assert!(to.run(&line) == from.run(&line), "{line}");
        }
    }
    assert!(to.pages() == pages);
    assert_eq!(dry_run(&pages), Ok(()));
}

/// A shard whose stream has all that Redis 8 has added.
fn with_newer_state() -> Shard {
    let mut shard = Shard::default();
    let mut run = |line: &str| shard.run_in(CLUSTER_VERSION_MAX, line);
    run("xgroup create s g 0 mkstream");
    run("xcfgset s idmp-maxsize 600");
    for number in 0..1500 {
        run(&format!("xadd s idmp p{} m{number} * f v", number % 2));
    }
    run("xgroup createconsumer s g idle");
    run("xreadgroup group g a count 9 claim 5 streams s >");
    run("xnack s g fail ids 2 1000-7 1000-3");
    shard
}

#[test]
fn a_backup_has_active_times_released_entries_and_the_messages_of_producers() {
    let (mut from, mut to) = (with_newer_state(), Shard::default());
    for page in from.pages() {
        assert!(matches!(to.load(&page), Answer::Int(1..)));
    }
    assert!(to.pages() == from.pages());
    for line in [
        "xadd s idmp p1 m1499 * f v",
        "xadd s idmp p0 m0 * f v",
        "xreadgroup group g b count 3 claim 5 streams s >",
        "xinfo stream s full count 0",
    ] {
        let [ours, theirs] = [&mut to, &mut from].map(|shard| shard.run_in(CLUSTER_VERSION_MAX, line));
        assert!(ours == theirs, "{line}");
    }
}

#[test]
fn newer_pieces_that_an_older_release_has_logged_are_refused_as_by_its_replicas() {
    let load = Op::Load {
        slot: 0,
        records: with_newer_state().pages().remove(0),
    };
    assert_eq!(load.format(), Some(Format::TikvTransactions));
    let mut entry = Command::new(1000, None, load).encode_to_bytes().to_vec();
    entry[0] = Format::Scripts as u8;
    let Op::Load { records, .. } = Command::decode(&entry.into()).unwrap().op else {
        panic!("another operation")
    };
    let mut shard = Shard::default();
    assert_eq!(shard.load(&records), Answer::Error(CommandError::BadRecords));
    assert!(shard.0.is_empty());
}

#[test]
fn pieces_that_do_not_fit_are_refused() {
    let mut shard = Shard::default();
    for line in [
        "xadd s 1 f v",
        "xgroup create s g 0",
        "xreadgroup group g c streams s >",
    ] {
        shard.run(line);
    }
    let record = backup::decode(&shard.pages()[0]).unwrap().remove(0);
    let Content::Stream(whole) = &record.content else {
        panic!("{record:?}")
    };
    let mut load = |pieces| {
        let mut page = Vec::new();
        Record {
            content: Content::Stream(pieces),
            ..record.clone()
        }
        .encode(&mut page);
        shard.load(&page.into())
    };
    for at in 0..whole.len() {
        let mut pieces = whole.clone();
        pieces[at].truncate(whole[at].len() - 1);
        assert_eq!(load(pieces), Answer::Error(CommandError::BadRecords));
        let twice = [&whole[..], &whole[at..=at]].concat();
        assert_eq!(load(twice), Answer::Error(CommandError::WrongType));
    }
    // Without the counters, the group or the consumer.
    for at in [0, 2, 3] {
        assert_eq!(
            load([&whole[..at], &whole[at + 1..]].concat()),
            Answer::Error(CommandError::WrongType)
        );
    }
}

#[test]
fn restore_takes_a_stream_only_under_the_name_that_came_with_streams() {
    let mut shard = Shard::default();
    shard.run("xadd s 1 f v");
    let Token::Bulk(payload) = shard.run("dump s").remove(0) else {
        panic!("no payload")
    };
    let mut args = ["RESTORE".into(), "t".into(), "0".into(), payload];
    assert_eq!(shard.ask(&args), [Token::Error("ERR Bad data format".into())]);
    dump::name_restore(&mut args);
    assert_eq!(
        commands::find(&args[0]).unwrap().added,
        commands::spec::Addition::Queues
    );
    assert_eq!(shard.ask(&args), [Token::Status("OK".into())]);
}

fn dry_run(pages: &[Bytes]) -> Result<(), String> {
    let mut dry_run = DryRun::new().unwrap();
    let mut records = pages.iter().flat_map(|page| backup::decode(page).unwrap());
    records.try_for_each(|record| dry_run.check(&record))
}

/// Each piece gets a record of its own, so that the dry run must remember what it refers to.
#[test]
fn a_dry_run_refuses_the_same_streams_as_a_shard() {
    let mut from = Shard::default();
    for line in [
        "xadd s 1 f v",
        "xadd s 2 f v",
        "xgroup create s g 0",
        "xreadgroup group g one count 1 streams s >",
        "xreadgroup group g two count 1 streams s >",
    ] {
        from.run(line);
    }
    let whole = backup::decode(&from.pages()[0]).unwrap().remove(0);
    let Content::Stream(pieces) = &whole.content else {
        panic!("{whole:?}")
    };
    let mut refused = 0;
    for (one, other) in (0..pieces.len()).flat_map(|one| (0..=one).map(move |other| (one, other))) {
        let mut pieces = pieces.clone();
        pieces.swap(one, other);
        let pages = Vec::from_iter(pieces.into_iter().enumerate().map(|(at, piece)| {
            let mut page = Vec::new();
            let record = Record {
                is_first: at == 0,
                content: Content::Stream(vec![piece]),
                ..whole.clone()
            };
            record.encode(&mut page);
            Bytes::from(page)
        }));
        let mut to = Shard::default();
        let is_loaded = pages.iter().all(|page| to.load(page) == Answer::Int(1));
        assert_eq!(dry_run(&pages).is_ok(), is_loaded, "{one} and {other} swapped");
        refused += usize::from(!is_loaded);
    }
    assert!(refused > pieces.len(), "{refused}");
}
