//! JSON documents and Bloom filters, the types that Redis has in modules. This file has the shared helpers,
//! and checks the replies against `transcript.txt`. `Ours` runs this crate's commands on a map in memory.

mod bloom;
mod formats;
mod generator;
mod json;
mod summaries;

use bytes::Bytes;
use quorate_proto::Resp;
use quorate_random::Rng;
use quorate_testing::resp::Reply;

pub(crate) use self::generator::Documents;
use crate::redis::line;
use crate::redis::peer::Ours;

/// The string, number or error that a command replies.
fn send(ours: &mut Ours, words: &[&[u8]]) -> Vec<u8> {
    let words = Vec::from_iter(words.iter().map(|word| Bytes::copy_from_slice(word)));
    Reply::read(&mut &ours.run(&words, Resp::Two)[..])
        .content()
        .unwrap_or_default()
        .to_vec()
}

/// Changes, removes or repeats a few bytes.
fn damaged(rng: &mut Rng, valid: &[u8]) -> Vec<u8> {
    let mut bytes = valid.to_vec();
    for _ in 0..=rng.below(3) {
        let at = rng.below(bytes.len() as u64) as usize;
        match rng.below(4) {
            0 => bytes[at] = rng.next_u64() as u8,
            1 => bytes[at] = *rng.pick(valid),
            2 => bytes.insert(at, *rng.pick(valid)),
            _ => bytes = [&bytes[..at], &bytes[at + 1..]].concat(),
        }
    }
    bytes
}

fn shown(reply: &Reply) -> String {
    match (reply, reply.content()) {
        (Reply::Aggregate(_, all), _) => format!("({})", Vec::from_iter(all.iter().map(shown)).join(" ")),
        (_, None) => "nil".into(),
        (_, Some(text)) if reply.kind() == b'$' => String::from_utf8_lossy(text).into(),
        (Reply::Scalar(line), _) => String::from_utf8_lossy(line.trim_ascii_end()).into(),
    }
}

#[test]
fn commands_reply_as_in_the_transcript() {
    let mut differences = Vec::new();
    for version in [Resp::Two, Resp::Three] {
        let mut ours = Ours::default();
        for case in include_str!("transcript.txt")
            .lines()
            .filter(|case| !case.is_empty() && !case.starts_with('#'))
        {
            let cells = Vec::from_iter(case.split(" => "));
            let reply = shown(&Reply::read(&mut &ours.run(&line(cells[0]), version)[..]));
            if reply != cells[if version == Resp::Two { 1 } else { cells.len() - 1 }] {
                differences.push(format!("{case}, but in {version:?}: {reply}"));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
