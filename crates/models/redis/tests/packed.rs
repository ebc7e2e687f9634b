//! Large collections in the packed encoding, which stores many elements in one row of the engine. They are compared
//! with the encoding that has a row for each element, also while they are converted.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model_redis::backup::{KeyPrefix, KeyValue};
use quorate_model_redis::{
    EncodingLevel, Generations, Kind, Order, Space, Spaces, Stored, Txn, apply, check_pages, commands,
    data_key, element_range, encodings, sizes,
};
use quorate_proto::{Answer, Op, Run, Token, decode_elements};
use quorate_random::Rng;
use quorate_storage::engine::{Engine, EngineError, ModelDisk, ModelEngine, View};

const SPACE: Space = Space(0);
/// The length of the prefix of an element's row: its kind, space, slot and generation.
const PREFIX_BYTES: usize = 15;

struct Shard {
    engine: ModelEngine,
    level: EncodingLevel,
    /// The rows that the last entry has changed, and their bytes.
    written: (usize, usize),
}

impl Shard {
    fn new(level: EncodingLevel) -> Self {
        Self {
            engine: ModelEngine::open(&ModelDisk::new()).unwrap(),
            level,
            written: (0, 0),
        }
    }

    fn apply(&mut self, op: &Op) -> Answer {
        let (mut txn, mut generations) = (
            Txn::new(&self.engine),
            Generations::new(SPACE).with_level(self.level),
        );
        let answer = apply(&mut txn, SPACE, 1, &mut generations, op).unwrap();
        self.written = (txn.len(), txn.bytes());
        let batch = txn.into_batch();
        self.engine.write(batch).unwrap();
        answer
    }

    fn run(&mut self, line: &str) -> Vec<Token> {
        self.send(line.split(' ').map(|word| Bytes::from(word.to_owned())).collect())
    }

    fn send(&mut self, mut words: Vec<Bytes>) -> Vec<Token> {
        commands::correct(&mut words);
        commands::dump::name_restore(&mut words);
        let run = Run {
            keys: Vec::new(),
            commands: vec![words],
            is_transaction: false,
            watched: Vec::new(),
            seed: 0,
        };
        let Answer::Reply(reply) = self.apply(&Op::Run(run.into())) else {
            panic!("no reply")
        };
        reply.tokens().collect()
    }

    fn convert(&mut self) {
        self.level = EncodingLevel::Packed;
        self.apply(&Op::Convert {
            database: 0,
            key: "k".into(),
        });
    }

    fn is_old(&self) -> bool {
        value_in(&self.engine).is_some_and(|value| encodings::is_old(&value.stored, EncodingLevel::Packed))
    }

    /// Checks the pages of the key, and that it has no others.
    fn check(&self) {
        let Some((value, rows)) =
            value_in(&self.engine).and_then(|value| value.rows().map(|rows| (value, rows.range)))
        else {
            return;
        };
        let row = |name: &[u8]| self.engine.get(&[&rows.start[..], name].concat()).unwrap();
        let pages = self
            .engine
            .scan(&rows.start, &[&rows.start[..], &[1]].concat())
            .count();
        assert_eq!(
            check_pages(value.stored.kind, &value.stored.payload, &row).unwrap(),
            pages as u64
        );
    }

    fn bucket_count(&self) -> usize {
        let Some(rows) = value_in(&self.engine).and_then(|value| value.rows()) else {
            return 0;
        };
        let names = self
            .engine
            .scan(&rows.range.start, &rows.range.end)
            .map(|pair| pair.unwrap().0.slice(PREFIX_BYTES..));
        names
            .filter(|name| matches!((name.len(), &name[..]), (7, [.., 2]) | (12, [0x41, .., 2])))
            .count()
    }

    fn element_rows(&self) -> usize {
        let (start, end) = element_range(SPACE);
        self.engine.scan(&start, &end).count()
    }
}

fn value_in(view: &dyn View) -> Option<KeyValue<'_>> {
    let stored = Stored::decode(&view.get(&data_key(SPACE, b"k")).unwrap()?).unwrap();
    Some(KeyValue {
        view,
        prefix: KeyPrefix::sharded(SPACE),
        key: "k".into(),
        stored,
    })
}

/// Makes commands. `#` stands for an index, `$` for an id, `%` for a count and `@` for an element. What follows a `|` is repeated.
struct Generator {
    rng: Rng,
    /// About the length of the collection.
    length: u64,
    /// One element in so many is long enough for a row of its own.
    long_one_in: u64,
    entries_added: u64,
}

impl Generator {
    fn element(&mut self) -> String {
        let kinds = [3, 3000][self.rng.below(2) as usize];
        let number = self.rng.below(kinds);
        let width = match number % self.long_one_in == 1 {
            true => [200, 201, 700, 3000][number as usize / 7 % 4],
            false => [1, 1, 12, 90][number as usize % 4],
        };
        // One element is empty.
        format!("{number:0width$}").replace(&"0".repeat(width), "")
    }

    fn line(&mut self, template: &str) -> String {
        let (start, repeated) = template.split_once(" |").unwrap_or((template, ""));
        let most = [1, 3, self.length / 8][self.rng.below(3) as usize];
        let line = start.to_owned() + &repeated.repeat(1 + self.rng.below(most) as usize);
        self.entries_added += u64::from(start.starts_with("xadd"));
        let word = |word: &str| match word {
            "@" => self.element(),
            "#" => (self.rng.below(2 * self.length) as i64 - self.length as i64).to_string(),
            "%" => (1 + self.rng.below(most)).to_string(),
            "-%" => format!("-{}", 1 + self.rng.below(most)),
            "$" => self
                .entries_added
                .saturating_sub(self.rng.below(self.length))
                .to_string(),
            "next" => self.entries_added.to_string(),
            "old" => self
                .entries_added
                .saturating_sub(self.length - self.rng.below(most))
                .to_string(),
            "length" => (self.length - self.rng.below(most)).to_string(),
            _ => word.to_owned(),
        };
        Vec::from_iter(line.split(' ').map(word)).join(" ")
    }
}

#[rustfmt::skip]
const OF_LISTS: &[&str] = &[
    "lpush k | @", "rpush k | @", "lpush k | @", "rpush k | @", "lpop k", "rpop k", "lpop k %", "rpop k %", "lmove k k left right",
    "rpoplpush k k", "lset k # @", "linsert k before @ @", "linsert k after @ @", "lrem k % @", "lrem k -% @", "ltrim k % -%",
    "lindex k #", "lrange k # #", "lpos k @ rank -% count 3", "lpos k @ count 0 maxlen %", "llen k",
];

#[rustfmt::skip]
const OF_STREAMS: &[&str] = &[
    "xadd k next f @", "xadd k next f @", "xadd k maxlen length next f @", "xadd k maxlen ~ length next f @", "xdel k $", "xdel k next",
    "xdel k $ $ $", "xtrim k minid old", "xtrim k minid ~ old", "xtrim k maxlen length acked", "xrange k $ $ count %", "xrevrange k $ - count %",
    "xread count % streams k $", "xreadgroup group g c count % streams k >", "xack g k $", "xclaim k g d 0 $ $ force", "xackdel k g ids 1 $",
    "xinfo stream k", "xlen k",
];

/// Runs the same commands on an unpacked key, a packed one, and one that is converted on the way.
fn compare(kind: Kind, seed: u64, length: u64) {
    let mut generator = Generator {
        rng: Rng::new(seed),
        length,
        long_one_in: [2, 40, 5000][seed as usize % 3],
        entries_added: 0,
    };
    let mut shards = [
        EncodingLevel::Indexed,
        EncodingLevel::Packed,
        EncodingLevel::Indexed,
    ]
    .map(Shard::new);
    let (templates, fill, read, drain) = match kind {
        Kind::List => (
            OF_LISTS,
            OF_LISTS[seed as usize % 2].replace(" |", ""),
            "lrange k 0 -1",
            "rpop k 50",
        ),
        _ => (
            OF_STREAMS,
            OF_STREAMS[0].to_owned(),
            "xrange k - +",
            "xtrim k maxlen 0",
        ),
    };
    let mut run = |shards: &mut [Shard; 3], template: &str| {
        let line = generator.line(template);
        let replies = shards.each_mut().map(|shard| shard.run(&line));
        assert!(
            replies.iter().all(|reply| *reply == replies[0]),
            "seed {seed}: {line:.200}"
        );
    };
    (0..length).for_each(|_| run(&mut shards, &fill));
    if kind == Kind::Stream {
        run(&mut shards, "xgroup create k g 0");
    }
    assert!(shards[0].is_old() && !shards[1].is_old());
    let mut rng = Rng::new(seed + 1);
    for step in 0..400 {
        let before = shards.each_ref().map(|shard| shard.engine.snapshot());
        run(&mut shards, templates[rng.below(templates.len() as u64) as usize]);
        if step % 150 == 20 {
            shards[2].convert();
        }
        if step % 10 == 0 {
            for (shard, before) in shards.iter().zip(before).skip(1) {
                shard.check();
                check_changes(&*before, &shard.engine);
            }
        }
    }
    run(&mut shards, read);
    run(&mut shards, "dump k");
    assert!(!shards[2].is_old());
    while shards[0].run(&format!("{}len k", &read[..1])) != [Token::Int(0)] {
        run(&mut shards, drain);
    }
    for shard in &shards[1..] {
        shard.check();
        assert!(kind == Kind::Stream || shard.element_rows() == 0);
    }
}

/// Checks the changes that `export --follow` is told of against all packed elements of both versions.
fn check_changes(old: &dyn View, new: &dyn View) {
    let (Some(old), Some(new)) = (value_in(old), value_in(new)) else {
        return;
    };
    if old.rows().is_none() || old.rows() != new.rows() {
        return;
    }
    if new.stored.kind == Kind::Stream {
        let mut told = BTreeMap::new();
        new.visit_changed_entries(&old, |id, fields| {
            told.insert(id, fields);
            Ok::<_, EngineError>(())
        })
        .unwrap();
        let head = new.stream_head().unwrap();
        let last_ms = head.history.last_id.0 >> 64;
        for id in (head.first_id.map_or(last_ms + 1, |id| id >> 64)..=last_ms).map(|ms| ms << 64) {
            let rows = new.rows().unwrap().range;
            let row = [&rows.start[..], b"e", &id.to_be_bytes()].concat();
            if old
                .view
                .get(&row)
                .unwrap()
                .or(new.view.get(&row).unwrap())
                .is_none()
            {
                let [before, after] = [&old, &new].map(|value| value.entry(id).unwrap());
                assert_eq!(told.remove(&id), (before != after).then_some(after));
            }
        }
        return;
    }
    let mut told = Vec::new();
    let unpacked = new.visit_changed_elements(&old, |position, element| {
        told.push((position, element));
        Ok::<_, EngineError>(())
    });
    let [before, after] = [&old, &new].map(|value| {
        let (positions, mut all) = (value.list_positions().unwrap(), Vec::new());
        let all_of = |element| {
            all.push(element);
            Ok::<_, EngineError>(())
        };
        value
            .visit_elements((positions.clone(), Order::Ascending), all_of)
            .unwrap();
        BTreeMap::from_iter(positions.zip(all))
    });
    let unpacked = unpacked.unwrap();
    let differs = |(position, element): &(u64, Bytes)| {
        !unpacked.contains(position) && before.get(position).is_some_and(|old| old != element)
    };
    assert_eq!(told, Vec::from_iter(after.into_iter().filter(differs)));
}

#[test]
fn packed_lists_answer_as_unpacked_ones() {
    (0..12).for_each(|seed| compare(Kind::List, seed, [200, 1500, 200, 6000][seed as usize % 4]));
}

#[test]
fn packed_streams_answer_as_unpacked_ones() {
    (0..6).for_each(|seed| compare(Kind::Stream, seed, [200, 5000][seed as usize % 2]));
}

#[rustfmt::skip]
const OF_MEMBERS: [(&str, &[&str]); 3] = [
    ("sadd k | @", &["srem k | @", "smove k other @", "smismember k | @", "sunionstore k k other", "sdiffstore k k other", "scard k", "sintercard 2 k k", "sinterstore k k k"]),
    ("hset k | @ @", &["hdel k | @", "hmget k | @", "hincrby k @ %", "hsetnx k @ @", "hpexpire k 99999 fields 1 @", "hpttl k fields 1 @", "hlen k"]),
    ("zadd k | # @", &["zrem k | @", "zincrby k # @", "zmscore k | @", "zrank k @", "zpopmin k %", "zunionstore k 1 k", "zrangestore k k 0 -%", "zrange k # # withscores"]),
];

/// All pages of a scan, which lists members in the order of their hashes whatever rows they are in.
fn scan_all(shard: &mut Shard, kind: &str, count: u64) -> Vec<Token> {
    let (mut all, mut cursor) = (Vec::new(), "0".to_owned());
    loop {
        let mut reply = shard
            .run(&format!("{kind}scan k {cursor} count {count}"))
            .into_iter();
        let Some(Token::Bulk(next)) = reply.nth(1) else {
            panic!("no cursor")
        };
        all.extend(reply.skip(1));
        cursor = String::from_utf8(next.to_vec()).unwrap();
        if cursor == "0" {
            return all;
        }
    }
}

#[test]
fn members_in_buckets_answer_as_those_in_rows() {
    for (seed, (fill, others)) in (0..9).zip(OF_MEMBERS.into_iter().cycle()) {
        let long_one_in = [5000, 400, 40][seed as usize / 3];
        let mut generator = Generator {
            rng: Rng::new(seed),
            length: 3000,
            long_one_in,
            entries_added: 0,
        };
        let (mut shards, mut had_buckets) = (
            [EncodingLevel::Indexed, EncodingLevel::Packed].map(Shard::new),
            false,
        );
        for step in 0..400 {
            let line = match step % 130 {
                ..30 if step < 30 => generator.line(fill),
                30 => "rename k far".to_owned(),
                31 => "copy far k".to_owned(),
                32 => "del far".to_owned(),
                _ if generator.rng.one_in(3) && step < 250 => generator.line(fill),
                _ => {
                    let template = *generator.rng.pick(others);
                    generator.line(template)
                }
            };
            let replies = shards.each_mut().map(|shard| shard.run(&line));
            assert!(replies[0] == replies[1], "seed {seed}: {line:.200}");
            if step % 20 == 13 {
                let [rows, buckets] = shards
                    .each_mut()
                    .map(|shard| scan_all(shard, &fill[..1], 1 + step % 70));
                assert!(rows == buckets, "seed {seed}: after {line:.200}");
                had_buckets |= shards[1].bucket_count() > 0;
            }
        }
        assert!(had_buckets, "seed {seed}");
    }
}

#[test]
fn a_whole_collection_takes_few_rows_and_leaves_none() {
    let mut shard = Shard::new(EncodingLevel::Packed);
    let members = |range: std::ops::Range<usize>| {
        range.fold(String::new(), |line, number| format!("{line} member:{number}"))
    };
    shard.run(&format!("sadd from{}", members(0..20_000)));
    let Token::Bulk(dump) = shard.run("dump from").remove(0) else {
        panic!("no dump")
    };
    let restore = ["restore".into(), "k".into(), "0".into(), dump, "replace".into()];
    for line in [
        "copy from k",
        "sunionstore k from from",
        "rename k other",
        "rename from k",
        "",
    ] {
        match line {
            "" => shard.send(restore.to_vec()),
            _ => shard.run(line),
        };
        assert!(shard.written.0 < 1000, "{line} writes {} rows", shard.written.0);
    }
    // Buckets that overflow are unpacked, and a rehash moves those that are left.
    let buckets = shard.bucket_count();
    shard.run(&format!("sadd k{}", members(20_000..50_000)));
    assert!((1..buckets).contains(&shard.bucket_count()));
    shard.run(&format!("srem k{}", members(0..49_000)));
    assert_eq!(scan_all(&mut shard, "s", 10).len(), 1000);
    let rows = value_in(&shard.engine).unwrap().rows().unwrap().range;
    assert_eq!(shard.run("spop k 999").len(), 1 + 999);
    shard.run("spop k");
    assert_eq!(shard.engine.scan(&rows.start, &rows.end).count(), 0);
}

fn long_list() -> Shard {
    let mut shard = Shard::new(EncodingLevel::Packed);
    for first in (0..200_000).step_by(10) {
        shard.run(&(first..first + 10).fold("rpush k".to_owned(), |line, number| {
            format!("{line} element:{number}")
        }));
    }
    shard
}

#[test]
fn a_change_in_a_long_list_writes_a_few_rows() {
    let mut shard = long_list();
    assert!(shard.element_rows() < 2000, "{} rows", shard.element_rows());
    for line in [
        "linsert k before element:100000 x",
        "lrem k 1 element:90000",
        "lrem k -1 x",
        "lset k 70000 y",
        "lpop k",
        "rpop k",
    ] {
        shard.run(line);
        assert!(
            shard.written.0 <= 6 && shard.written.1 < 6000,
            "{line} writes {:?}",
            shard.written
        );
    }
    // Pages are split evenly, so insertions at one place do not make a page each.
    let rows = shard.element_rows();
    (0..1000).for_each(|_| drop(shard.run("linsert k before element:5000 inserted")));
    assert!(shard.element_rows() < rows + 20);
    shard.check();
}

#[test]
fn a_queue_writes_few_rows_besides_its_key() {
    let (mut shard, mut rows) = (long_list(), 0);
    for line in ["rpush k element:1234567", "lpop k"].repeat(5000) {
        shard.run(line);
        rows += shard.written.0 - 1;
        assert!(value_in(&shard.engine).unwrap().stored.payload.len() < 1800);
    }
    assert!(rows < 500, "{rows} rows");
}

#[test]
fn lrem_removes_more_elements_than_one_step_holds() {
    for count in ["0", "-15000", "15000"] {
        let replies = [EncodingLevel::Indexed, EncodingLevel::Packed].map(|level| {
            let mut shard = Shard::new(level);
            shard.run(&(0..10_000).fold("rpush k".to_owned(), |line, number| {
                format!("{line} x {number} x")
            }));
            let replies =
                [format!("lrem k {count} x"), "lrange k 0 -1".to_owned()].map(|line| shard.run(&line));
            shard.check();
            replies
        });
        assert!(replies[0] == replies[1], "count {count}");
    }
}

#[test]
fn a_damaged_page_is_an_error() {
    let shard = long_list();
    let (start, end) = element_range(SPACE);
    let op = Op::Run(std::sync::Arc::new(Run {
        keys: Vec::new(),
        commands: vec!["lrem k 0 element:199000".split(' ').map(Bytes::from).collect()],
        is_transaction: false,
        watched: Vec::new(),
        seed: 0,
    }));
    for (row, page) in shard
        .engine
        .scan(&start, &end)
        .map(Result::unwrap)
        .step_by(97)
        .take(12)
    {
        assert_eq!(row[PREFIX_BYTES], 0);
        for damaged in [
            None,
            Some(page.slice(..page.len() - 1)),
            Some(Bytes::from_static(b"\x01x")),
            // All items but the last, which leaves a well-formed page.
            decode_elements(page.clone())
                .last()
                .map(|last| page.slice(..page.len() - last.unwrap().len() - 1)),
        ] {
            let mut txn = Txn::new(&shard.engine);
            txn.change(row.clone(), damaged);
            assert!(apply(&mut txn, SPACE, 1, &mut Generations::new(SPACE), &op).is_err());
        }
    }
}

/// Admission control guesses a command's work from the heads of its keys.
#[test]
fn the_head_of_a_key_tells_its_size_in_every_encoding() {
    for level in [EncodingLevel::Indexed, EncodingLevel::Packed] {
        for add in [
            "rpush k #",
            "sadd k #",
            "zadd k 1 #",
            "hset k # v",
            "xadd k * f #",
        ] {
            let mut shard = Shard::new(level);
            for number in 0..1000 {
                shard.run(&add.replace('#', &number.to_string()));
            }
            shard.run("copy k copy");
            let spaces = Spaces {
                data: SPACE,
                sessions: SPACE,
                only: None,
            };
            for key in ["k", "copy"] {
                let size = sizes::rows_of_keys(&shard.engine, spaces, 0, &[key.into()]);
                assert_eq!(size, Some(1000), "{key} after {add} at {level:?}");
            }
        }
    }
}

#[test]
fn memory_usage_is_near_the_size_of_the_rows() {
    for add in [
        "rpush from #",
        "sadd from #",
        "hset from # v",
        "xadd from 1799000000000-# f v",
    ] {
        let mut shard = Shard::new(EncodingLevel::Packed);
        for number in 10_000..13_000 {
            shard.run(&add.replace('#', &number.to_string()));
        }
        shard.run("copy from k");
        let rows = value_in(&shard.engine).unwrap().rows().unwrap().range;
        let rows = shard.engine.scan(&rows.start, &rows.end).map(Result::unwrap);
        let stored: usize = rows.map(|(name, row)| name.len() + row.len()).sum();
        let [Token::Int(estimate)] = shard.run("memory usage k")[..] else {
            panic!("no number")
        };
        let near = stored * 2 / 3..stored * 3 / 2;
        assert!(
            near.contains(&(estimate as usize)),
            "{add}: {estimate} for {stored}"
        );
    }
}
