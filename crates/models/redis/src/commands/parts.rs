//! Reads a long reply in parts, so that it need not be in memory at once: HGETALL, HKEYS, HVALS, SMEMBERS and LRANGE.
//! A shard calls `part` again and again on one snapshot, and the parts' RESP tokens together are the reply.

use bytes::Bytes;
use quorate_proto::{Query, Reply, ReplyWriter, Run};
use quorate_storage::engine::{EngineError, View};

use super::read_all::write;
use super::{Args, Stop, unmark};
use crate::counts::KeyCounts;
use crate::keys::Keys;
use crate::layout::{Generations, ReadTime, Spaces};
use crate::txn::Txn;

/// A part ends once it has this many bytes.
const PART_BYTES: usize = 1 << 20;

/// A part of a reply.
#[derive(Debug)]
pub struct Part {
    /// The next tokens of the reply.
    pub tokens: Reply,
    /// Where the next part begins; `None` after the last part.
    pub next: Option<u64>,
    /// The hit or miss of the key.
    pub counts: KeyCounts,
}

/// Reads the part of a reply that begins at `from`, or the first part. All parts must be read from one
/// snapshot. `None` if this query is not read in parts; use [`query`](crate::query()) then.
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn part(
    view: &dyn View,
    spaces: Spaces,
    time: ReadTime,
    query: &Query,
    from: Option<u64>,
) -> Result<Option<Part>, EngineError> {
    let (database, run) = match query {
        Query::Run(run) => (0, run),
        Query::RunIn(run_in) => (run_in.database, &run_in.run),
        _ => return Ok(None),
    };
    let Some(mut words) = command(run).map(<[_]>::to_vec) else {
        return Ok(None);
    };
    let mut txn = Txn::new(view);
    let mut generations = Generations::new(spaces.sessions);
    let mut keys = Keys::for_read(&mut txn, spaces.data, time, &mut generations, run.seed);
    if database > 0 {
        keys.enter(database)?;
    }
    let mut reply = ReplyWriter::default();
    keys.counts_lookups = true;
    keys.revision = unmark(&mut words);
    let next = match write(&mut keys, &Args(&words), from, PART_BYTES, &mut reply) {
        Ok(next) => next,
        Err(Stop::Engine(error)) => return Err(error),
        // Running the command normally will produce the error reply.
        Err(_) => return Ok(None),
    };
    let tokens = reply.finish();
    Ok(Some(Part {
        tokens,
        next,
        counts: keys.counts,
    }))
}

/// The command, if it may have a long reply and is the only one.
fn command(run: &Run) -> Option<&[Bytes]> {
    let [words] = &run.commands[..] else {
        return None;
    };
    let spec = super::find(words.first()?)?;
    let is_one = spec.has_parts && spec.arity_fits(words.len());
    (is_one && !run.is_transaction).then_some(words)
}

#[cfg(test)]
mod tests {
    use quorate_proto::{Resp, Token};
    use quorate_storage::engine::{Engine as _, ModelDisk, ModelEngine};

    use super::*;
    use crate::commands::run_all;
    use crate::layout::Space;

    fn run(line: &[&[u8]]) -> Run {
        let words: Vec<Bytes> = line.iter().map(|word| Bytes::copy_from_slice(word)).collect();
        Run {
            keys: vec![words[1].clone()],
            commands: vec![words],
            is_transaction: false,
            watched: Vec::new(),
            seed: 1,
        }
    }

    /// The reply in parts and as one whole are the same bytes.
    #[test]
    fn parts_make_up_the_whole_reply() {
        let spaces = Spaces::from(Space(1));
        let time = ReadTime {
            shard_ms: 1,
            wall_ms: 1,
        };
        let mut engine = ModelEngine::open(&ModelDisk::new()).unwrap();
        let element = [b'e'; 700];
        for n in 0..6000u32 {
            let name = n.to_string();
            let member = [name.as_bytes(), &element].concat();
            for line in [
                &[&b"rpush"[..], b"list", &member][..],
                &[b"sadd", b"set", &member],
                &[b"hset", b"hash", name.as_bytes(), &element],
            ] {
                let mut txn = Txn::new(&engine);
                let mut generations = Generations::new(Space(1));
                let mut keys = Keys::for_write(&mut txn, Space(1), 1, &mut generations, 1);
                run_all(&mut keys, &run(line)).unwrap();
                let batch = txn.into_batch();
                engine.write(batch).unwrap();
            }
        }
        for (line, parts) in [
            (&[&b"LRANGE"[..], b"list", b"0", b"-1"][..], 5),
            (&[b"lrange", b"list", b"100", b"1700"], 2),
            (&[b"lrange", b"list", b"5", b"4"], 1),
            (&[b"SMEMBERS", b"set"], 5),
            (&[b"hgetall", b"hash"], 5),
            (&[b"hkeys", b"hash"], 1),
            (&[b"hvals", b"hash"], 5),
        ] {
            let query = Query::Run(run(line));
            let (mut found, mut from, mut count) = (Vec::new(), None, 0);
            loop {
                let part = part(&engine, spaces, time, &query, from).unwrap().unwrap();
                part.tokens.write(Resp::Three, &mut found);
                count += 1;
                from = part.next;
                if from.is_none() {
                    break;
                }
            }
            assert_eq!(count, parts, "{line:?}");
            let crate::Read::Answer(quorate_proto::Answer::Reply(whole)) =
                crate::query(&engine, spaces, time, &query).unwrap()
            else {
                panic!("a reply")
            };
            let mut wanted = Vec::new();
            whole.write(Resp::Three, &mut wanted);
            assert!(found == wanted, "{line:?}");
            assert!(!matches!(whole.tokens().next(), Some(Token::Error(_))));
        }
        // Others are not read in parts.
        for line in [&[&b"lrange"[..], b"set", b"0", b"-1"][..], &[b"llen", b"list"]] {
            let query = Query::Run(run(line));
            assert!(part(&engine, spaces, time, &query, None).unwrap().is_none());
        }
    }
}
