//! Translates commands on a *key group* (the workload's keys with one hash tag), and their replies, into the terms of the
//! linearizability checker's model of Redis.

use bytes::Bytes;
use quorate_proto::{Answer, ForwardBody, Op, Query, Run, Token, double};

use crate::linearizability::{self, Reply};

/// The prefix of group names in database 0. A group's name is the hash tag of its keys.
pub(crate) const GROUP: &str = "group";
/// The name of the one group that has all keys outside database 0.
pub(crate) const DATABASES_GROUP: &str = "databases";
/// The byte that pads long elements. The model gets the length instead of the padding, so that its states are readable
/// and cheap to compare.
pub(crate) const PADDING: u8 = b'~';

/// Group, database and commands of a request on a group.
pub(super) fn on_group(body: &ForwardBody) -> Option<(Bytes, u8, &Run)> {
    let (database, run) = match body {
        ForwardBody::Write(op) => run_of(op)?,
        ForwardBody::Read(Query::Run(run)) => (0, run),
        ForwardBody::Read(Query::RunIn(run_in)) => (run_in.database, &run_in.run),
        _ => return None,
    };
    if database > 0 {
        return Some((DATABASES_GROUP.into(), database, run));
    }
    let key = run.keys.first().filter(|key| key.starts_with(b"{"))?;
    let tag = key.slice(1..key.iter().position(|byte| *byte == b'}')?);
    tag.starts_with(GROUP.as_bytes()).then_some((tag, 0, run))
}

/// Database and commands of a write that has some.
pub(super) fn run_of(op: &Op) -> Option<(u8, &Run)> {
    match op {
        Op::Run(run) => Some((0, run)),
        Op::RunIn(run_in) => Some((run_in.database, &run_in.run)),
        _ => None,
    }
}

/// Replaces a word's padding with its length.
pub(super) fn brief(word: &Bytes) -> Bytes {
    match &word[..] {
        [first, rest @ ..] if !rest.is_empty() && rest.iter().all(|byte| *byte == PADDING) => {
            format!("{}~{}", char::from(*first), word.len()).into()
        }
        _ => word.clone(),
    }
}

/// Translates an answer. A malformed answer becomes an empty list of replies, which the model rejects.
pub(super) fn replies(run: &Run, answer: &Answer) -> linearizability::Answer {
    let reply = match answer {
        Answer::Reply(reply) => {
            let mut tokens = reply.tokens();
            next_reply(&mut tokens).filter(|_| tokens.next().is_none())
        }
        _ => None,
    };
    linearizability::Answer::Replies(match reply {
        Some(reply) if !run.is_transaction => vec![reply],
        Some(Reply::Nil) => return linearizability::Answer::Refused,
        Some(Reply::Array(replies)) => replies,
        _ => Vec::new(),
    })
}

fn next_reply(tokens: &mut impl Iterator<Item = Token>) -> Option<Reply> {
    let count = match tokens.next()? {
        Token::Array(count) | Token::Set(count) => u64::from(count),
        Token::Map(count) | Token::Pairs(count) | Token::Keyed(count) => 2 * u64::from(count),
        Token::Status(text)
        | Token::Bulk(text)
        | Token::Number(text)
        | Token::BigNumber(text)
        | Token::Verbatim(text)
        | Token::Versioned(text) => {
            return Some(Reply::Text(brief(&text)));
        }
        Token::Error(text) => {
            let code = text.split(|byte| *byte == b' ').next()?;
            return Some(Reply::Error(text.slice_ref(code)));
        }
        Token::Int(number) => return Some(Reply::Int(number)),
        Token::Bool(is_true) => return Some(Reply::Int(is_true.into())),
        Token::Double(number) => return Some(Reply::text(double(number))),
        Token::Nil | Token::NilArray => return Some(Reply::Nil),
    };
    let parts: Option<_> = (0..count).map(|_| next_reply(tokens)).collect();
    parts.map(Reply::Array)
}
