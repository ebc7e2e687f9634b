//! Elements around the size limits, in entries of cluster version 18 and in those that release 0.1.4 has logged. The limits
//! are shrunk, since only their relations matter.

use bytes::Bytes;
use quorate_model_redis::commands::{self, dump};
use quorate_proto::limits::{self, SHRUNK, SizeLimits};
use quorate_proto::{Answer, Content, Record, Token};

use crate::stream_backups::Shard;

const LIMITS: &SizeLimits = &SHRUNK[0];
const NEW: u16 = quorate_model_redis::commands::spec::Addition::LongElements.version();
const RELEASED: u16 = NEW - 1;

fn repeated(byte: u8, count: usize) -> Bytes {
    vec![byte; count].into()
}

/// The reply, or the text of the error.
fn ask(shard: &mut Shard, version: u16, mut words: Vec<Bytes>) -> Result<Vec<Token>, Bytes> {
    commands::correct_as_of(&mut words, version);
    let reply = shard.ask(&words);
    match &reply[0] {
        Token::Error(text) => Err(text.clone()),
        _ => Ok(reply),
    }
}

/// Runs a command on a key with this content. It must be refused as it was in 0.1.4, and now reply with `wanted`.
#[track_caller]
fn assert_now_replied(key: &Bytes, content: &Content, line: &str, wanted: &Bytes) {
    let (mut shard, mut page) = (Shard::default(), Vec::new());
    let record = Record {
        database: 0,
        key: key.clone(),
        deadline_ms: None,
        is_first: true,
        is_last: true,
        content: content.clone(),
    };
    record.encode(&mut page);
    assert_eq!(shard.load(&page.into()), Answer::Int(1));
    let word = |word: &str| {
        if word == "K" {
            key.clone()
        } else {
            word.to_owned().into()
        }
    };
    let words = Vec::from_iter(line.split(' ').map(word));
    let before = shard.pages();
    assert_eq!(
        ask(&mut shard, RELEASED, words.clone()).err(),
        Some("ERR the reply would be longer than 64 MiB; ask for less at a time".into()),
        "{line}"
    );
    assert!(shard.pages() == before, "{line}");
    let reply = ask(&mut shard, NEW, words).unwrap();
    assert!(reply.contains(&Token::Bulk(wanted.clone())), "{line}");
}

#[test]
fn every_pop_takes_the_longest_element_that_a_release_has_stored() {
    limits::with(LIMITS, || {
        let (key, long) = (
            repeated(b'k', LIMITS.key),
            repeated(b'v', LIMITS.longest_stored()),
        );
        let lists = "lpop K,rpop K 5,lmpop 1 K left,lmove K K left right,rpoplpush K K,blpop K 0,brpop K 0,\
                     blmpop 0 1 K right,blmove K K left left 0,brpoplpush K K 0";
        let sorted_sets = "zpopmin K,zpopmax K 1,zmpop 1 K min,bzpopmin K 0,bzpopmax K 0,bzmpop 0 1 K max";
        for (content, lines) in [
            (Content::List(vec![long.clone()]), lists),
            (Content::Set(vec![long.clone()]), "spop K,spop K 2"),
            (Content::SortedSet(vec![(long.clone(), 0.1)]), sorted_sets),
        ] {
            lines
                .split(',')
                .for_each(|line| assert_now_replied(&key, &content, line, &long));
        }
    });
}

#[test]
fn a_reply_has_room_for_a_key_or_field_besides_the_longest_value() {
    limits::with(LIMITS, || {
        let (key, value) = (repeated(b'k', LIMITS.key), repeated(b'v', LIMITS.value));
        assert_now_replied(&key, &Content::List(vec![value.clone()]), "blpop K 0", &value);
        let field = repeated(b'f', LIMITS.field_and_value - LIMITS.value);
        assert_now_replied(
            &key,
            &Content::Hash(vec![(field, value.clone())]),
            "hscan K 0",
            &value,
        );
    });
}

#[test]
fn xinfo_has_room_for_the_first_and_the_last_entry() {
    limits::with(LIMITS, || {
        let (mut shard, value) = (Shard::default(), repeated(b'v', LIMITS.value - 100));
        for id in ["1", "2"] {
            let words = vec!["xadd".into(), "k".into(), id.into(), "f".into(), value.clone()];
            ask(&mut shard, NEW, words).unwrap();
        }
        let words = Vec::from(["xinfo", "stream", "k"].map(Bytes::from));
        let refusal = ask(&mut shard, RELEASED, words.clone()).unwrap_err();
        assert!(refusal.starts_with(b"ERR the reply would be longer than 64 MiB"));
        let (reply, value) = (ask(&mut shard, NEW, words).unwrap(), Token::Bulk(value));
        assert_eq!(reply.iter().filter(|token| **token == value).count(), 2);
    });
}

#[test]
fn two_long_elements_are_still_too_many_for_one_reply() {
    limits::with(LIMITS, || {
        let (mut shard, value) = (Shard::default(), repeated(b'v', LIMITS.value));
        ask(
            &mut shard,
            NEW,
            vec!["rpush".into(), "k".into(), value.clone(), value],
        )
        .unwrap();
        let refusal = ask(&mut shard, NEW, vec!["lpop".into(), "k".into(), "2".into()]).unwrap_err();
        assert!(refusal.starts_with(b"ERR the reply would be longer than 64 MiB"));
        assert_eq!(shard.run("llen k"), [Token::Int(2)]);
    });
}

#[test]
fn restore_limits_a_field_with_its_value_except_in_old_entries() {
    limits::with(LIMITS, || {
        let restore = |version, field_bytes| {
            let mut payload = vec![4, 1];
            dump::put_string(&mut payload, &repeated(b'f', field_bytes));
            dump::put_string(&mut payload, &repeated(b'v', LIMITS.value));
            let words = vec![
                "restore".into(),
                "k".into(),
                "0".into(),
                dump::seal(payload, 9).into(),
            ];
            ask(&mut Shard::default(), version, words).err()
        };
        let room = LIMITS.field_and_value - LIMITS.value;
        assert_eq!(restore(NEW, room), None);
        assert!(
            restore(NEW, room + 1)
                .unwrap()
                .starts_with(b"ERR a field and its value")
        );
        assert_eq!(restore(RELEASED, room + 1), None);
    });
}
