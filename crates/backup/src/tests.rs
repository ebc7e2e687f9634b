//! Tests that the backup format is stable, and that incomplete or damaged backups are refused.

use bytes::Bytes;
use quorate_model_redis::backup::{Definition, decode, encode_index};
use quorate_proto::ordered::{Column, OrderedPiece};
use quorate_proto::{Content, Moment, Record};
use quorate_raft::Index;
use quorate_random::Rng;
use quorate_request::{KeySpace, SLOTS, Span, slot_of};

use super::contents::{Contents, Sum};
use super::format::{Piece, Reader, Refusal, Writer};
use super::ordered::Tally;

#[derive(Clone)]
enum Frame {
    Shard(Moment),
    Page(Vec<u8>),
    Index(Definition),
}

fn shard(start: u16, end: u16) -> Frame {
    Frame::Shard(Moment {
        cluster: quorate_storage::ClusterId(0xc1),
        shard: quorate_storage::ShardId(u64::from(end)),
        span: Span::from_slots(start..end),
        index: Index(77),
        wall_ms: 1_700_000_000_000,
    })
}

fn record(database: u8, key: &'static str, content: Content) -> Record {
    Record {
        database,
        key: key.into(),
        deadline_ms: None,
        is_first: true,
        is_last: true,
        content,
    }
}

fn list(elements: &[&'static str], is_first: bool, is_last: bool) -> Record {
    let elements = elements.iter().map(|element| Bytes::from(*element));
    Record {
        is_first,
        is_last,
        deadline_ms: Some(4_000_000_000_000),
        ..record(0, "foo", Content::List(elements.collect()))
    }
}

fn page(records: &[Record]) -> Frame {
    let mut bytes = Vec::new();
    records.iter().for_each(|record| record.encode(&mut bytes));
    Frame::Page(bytes)
}

fn sample() -> Vec<Frame> {
    assert!(slot_of(b"bar") < 8192 && slot_of(b"foo") >= 8192);
    let scored = vec![("m".into(), 1.5), ("n".into(), f64::NEG_INFINITY)];
    vec![
        shard(0, 8192),
        page(&[
            record(1, "h", Content::Hash(vec![("f".into(), "v".into())])),
            record(2, "s", Content::Set(vec!["a".into(), "".into()])),
            record(15, "z", Content::SortedSet(scored)),
            record(0, "bar", Content::String("text".into())),
        ]),
        shard(8192, SLOTS),
        page(&[list(&["1", "2"], true, false)]),
        page(&[list(&["3"], false, true)]),
    ]
}

/// A file with right checksums, whatever the frames hold.
fn file(frames: &[Frame]) -> Vec<u8> {
    file_with(None, frames)
}

fn file_with(users: Option<&[u8]>, frames: &[Frame]) -> Vec<u8> {
    let mut out = Vec::new();
    let writer = Writer::begin(&mut out, users, None, &[]).unwrap();
    finished(out, writer, frames)
}

fn file_with_ordered(pieces: &[OrderedPiece]) -> Vec<u8> {
    let mut out = Vec::new();
    let mut writer = Writer::begin(&mut out, None, None, &KeySpace::TIKV).unwrap();
    for piece in pieces {
        let mut bytes = Vec::new();
        piece.encode(&mut bytes);
        writer.ordered(&mut out, &bytes).unwrap();
    }
    finished(out, writer, &sample())
}

fn finished(mut out: Vec<u8>, mut writer: Writer, frames: &[Frame]) -> Vec<u8> {
    let mut contents = Contents::new(0);
    for frame in frames {
        let _ = match frame {
            Frame::Shard(moment) => {
                writer.shard(&mut out, moment).unwrap();
                contents.begin_shard(moment.clone())
            }
            Frame::Index(index) => {
                writer.index(&mut out, index).unwrap();
                Ok(())
            }
            Frame::Page(bytes) => {
                writer.page(&mut out, bytes).unwrap();
                decode(&bytes.clone().into()).and_then(|records| contents.add(&records))
            }
        };
    }
    writer.end(&mut out, contents.sum()).unwrap();
    assert_eq!(writer.bytes, out.len() as u64);
    out
}

fn read(bytes: &[u8]) -> Result<Sum, Refusal> {
    let mut reader = Reader::new(bytes, 0)?;
    while reader.next()? != Piece::End {}
    Ok(reader.contents().sum())
}

/// Backups that were written with these bytes must stay readable.
#[test]
fn the_bytes_of_version_1_are_those_of_the_example_in_the_documentation() {
    let bytes = file(&sample());
    let hex = |line: &[u8]| line.iter().map(|byte| format!("{byte:02x}")).collect::<String>() + "\n";
    let shown: String = bytes.chunks(48).map(hex).collect();
    let page = include_str!("../../../docs/internals/formats-backup.md");
    assert!(page.contains(&format!("```text\n{shown}```")), "\n{shown}");
    assert_eq!(read(&bytes).unwrap().keys, 5);
}

fn index(name: &'static str, kind: &'static str) -> Definition {
    Definition {
        name: name.into(),
        arguments: vec!["SCHEMA".into(), "t".into(), kind.into()],
        aliases: vec!["x".into()],
    }
}

#[test]
fn search_indexes_are_valid_and_in_order_before_the_keys_of_the_first_shard() {
    let bytes = b"\x7f\x01\0\0\0\x01\0\0\0a\x01\0\0\0x\x06\0\0\0SCHEMA\x01\0\0\0t\x03\0\0\0TAG";
    assert_eq!(encode_index(&index("a", "TAG")), &bytes[..]);
    for length in 0..bytes.len() {
        assert!(quorate_model_redis::backup::decode_index(&bytes[..length].to_vec().into()).is_err());
    }
    assert!(
        decode(&bytes.to_vec().into()).is_err(),
        "an older tool must not pass over it"
    );
    let with = |at: usize, indexes: &[Definition]| {
        let mut frames = sample();
        frames.splice(at..at, indexes.iter().cloned().map(Frame::Index));
        read(&file(&frames)).map_err(|refusal| refusal.to_string())
    };
    let (a, b) = (index("a", "TAG"), index("b", "TEXT"));
    assert_eq!(with(1, &[a.clone(), b.clone()]).unwrap().keys, 5);
    for (at, indexes) in [
        (0, vec![a.clone()]),
        (2, vec![a.clone()]),
        (3, vec![a.clone()]),
        (1, vec![b, a]),
    ] {
        assert!(with(at, &indexes).unwrap_err().contains("out of place"));
    }
    assert!(
        with(1, &[index("a", "NONSENSE")])
            .unwrap_err()
            .contains("invalid")
    );
}

#[test]
fn every_cut_and_every_changed_bit_is_refused() {
    for users in [None, Some(&b"users"[..])] {
        is_refused_unless_whole(file_with(users, &sample()));
    }
}

fn is_refused_unless_whole(bytes: Vec<u8>) {
    assert_eq!(read(&bytes).unwrap().keys, 5);
    for end in 0..bytes.len() {
        assert!(matches!(read(&bytes[..end]), Err(Refusal::CutShort(at)) if at == end as u64));
    }
    for bit in 0..bytes.len() * 8 {
        let mut damaged = bytes.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert!(read(&damaged).is_err(), "bit {bit}");
    }
    assert!(read(&[&bytes[..], &bytes].concat()).is_err());
    let mut newer = bytes;
    newer[12] = 17;
    assert!(matches!(read(&newer), Err(Refusal::Newer(17))));
    assert!(matches!(read(b"REDIS0010"), Err(Refusal::Foreign)));
}

#[test]
fn right_checksums_do_not_make_a_backup() {
    let all = || shard(0, SLOTS);
    let string = |database, key| record(database, key, Content::String("v".into()));
    let nan = record(0, "z", Content::SortedSet(vec![("m".into(), f64::NAN)]));
    for (frames, why) in [
        (vec![shard(0, 10)], "from 10 on are missing"),
        (vec![shard(0, 10), shard(11, SLOTS)], "slot 10 is next"),
        (vec![shard(0, 10), shard(9, SLOTS)], "slot 10 is next"),
        (vec![shard(0, SLOTS + 1)], "slot 0 is next"),
        (vec![page(&[string(0, "foo")])], "out of place"),
        (vec![shard(0, 10), page(&[string(0, "foo")])], "out of place"),
        (
            vec![all(), page(&[string(0, "foo"), string(1, "foo")])],
            "out of place",
        ),
        (vec![all(), page(&[string(16, "foo")])], "database"),
        (vec![all(), page(&[nan])], "not a number"),
        (
            vec![all(), page(&[record(0, "d", Content::Json("[1,".into()))])],
            "the document \"d\" is not valid",
        ),
        (vec![all(), page(&[list(&[], true, true)])], "no elements"),
        (vec![all(), page(&[list(&["1"], true, false)])], "lacks its last"),
        (vec![all(), page(&[list(&["1"], false, true)])], "do not follow"),
        (
            vec![all(), page(&vec![string(0, "foo"); 4097])],
            "more than 4096 rows",
        ),
    ] {
        let refusal = read(&file(&frames)).unwrap_err().to_string();
        assert!(refusal.contains(why), "{refusal}, and not: {why}");
    }
}

#[test]
fn libraries_that_a_cluster_would_refuse_are_refused() {
    let mut out = Vec::new();
    let writer = Writer::begin(&mut out, None, Some(b"no dump"), &[]).unwrap();
    let refusal = read(&finished(out, writer, &sample())).unwrap_err().to_string();
    assert!(
        refusal.contains("libraries of functions cannot be read"),
        "{refusal}"
    );
}

#[test]
fn the_digest_depends_on_the_keys_and_not_on_shards_or_records() {
    let sum = |frames: &[Frame]| read(&file(frames)).unwrap();
    let whole = |record| sum(&[shard(0, SLOTS), page(&[record])]);
    let wanted = whole(list(&["1", "2", "3"], true, true));
    let parted = [&[shard(0, 8192)], &sample()[2..]].concat();
    assert_eq!(sum(&parted), wanted);
    assert_ne!(whole(list(&["2", "1", "3"], true, true)), wanted);
    let changes: [fn(&mut Record); 3] = [
        |record| record.database = 1,
        |record| record.key = "bar".into(),
        |record| record.deadline_ms = None,
    ];
    for change in changes {
        let mut record = list(&["1", "2", "3"], true, true);
        change(&mut record);
        assert_ne!(whole(record), wanted);
    }
}

/// The checksums are recomputed, so that the damage reaches the decoder.
#[test]
fn pages_with_random_damage_are_refused_or_have_other_contents() {
    let (mut random, sample) = (Rng::new(21), sample());
    let (wanted, mut refused) = (read(&file(&sample)).unwrap(), 0);
    for _ in 0..20_000 {
        let mut frames = sample.clone();
        let Frame::Page(bytes) = &mut frames[[1, 3, 4][random.below(3) as usize]] else {
            unreachable!()
        };
        let at = random.below(bytes.len() as u64) as usize;
        match random.below(4) {
            0 => bytes.truncate(at),
            1 => bytes.insert(at, random.below(256) as u8),
            2 => drop(bytes.remove(at)),
            _ => bytes[at] ^= 1 + random.below(255) as u8,
        }
        match read(&file(&frames)) {
            Ok(sum) => assert_ne!(sum, wanted),
            Err(_) => refused += 1,
        }
    }
    assert!((10_000..20_000).contains(&refused), "{refused}");
}

#[test]
fn ordered_keys_are_refused_unless_they_are_whole() {
    use OrderedPiece::{RawPairs, RawShard, Snapshot, TxnPairs};
    let Frame::Shard(moment) = shard(0, 1) else {
        unreachable!()
    };
    let shard = |start: &[u8], end: &[u8]| {
        RawShard(Moment {
            span: Span::from_keys(KeySpace::Raw, start, end),
            ..moment.clone()
        })
    };
    let pairs = |key: &str| vec![(Bytes::from(key.to_owned()), Bytes::from("v"))];
    let raw = |column, key| RawPairs {
        column,
        pairs: pairs(key),
    };
    let mut pieces = vec![
        shard(b"", b"m"),
        raw(Column::Default, "b"),
        raw(Column::Lock, "a"),
        shard(b"m", b""),
        raw(Column::Default, "m"),
        Snapshot(7),
        TxnPairs(pairs("")),
        TxnPairs(pairs("a")),
    ];
    let mut tally = Tally::default();
    pieces.iter().for_each(|piece| tally.add(piece).unwrap());
    pieces.push(tally.end());
    is_refused_unless_whole(file_with_ordered(&pieces));
    for at in 0..pieces.len() {
        let (mut lacking, mut repeated, mut swapped) = (pieces.clone(), pieces.clone(), pieces.clone());
        repeated.insert(at, lacking.remove(at));
        swapped.swap(at, (at + 1) % pieces.len());
        for wrong in [lacking, repeated, swapped] {
            assert!(read(&file_with_ordered(&wrong)).is_err(), "{wrong:?}");
        }
    }
    for (wrong, why) in [
        ([shard(b"", b"m"), Snapshot(7)], "are missing"),
        (
            [Snapshot(7), TxnPairs(pairs(&"k".repeat(8193)))],
            "at most 8192 bytes",
        ),
    ] {
        let refusal = read(&file_with_ordered(&wrong)).unwrap_err().to_string();
        assert!(refusal.contains(why), "{refusal}");
    }
}
