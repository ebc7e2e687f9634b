//! The model for a group of keys with Redis's lists, sets, sorted sets, hashes, numbers and transactions.
//!
//! A transaction changes several keys at once, so the whole group is checked as one object. All operations on a group
//! are [`Command::Run`].

mod keys;

use super::history::{Answer, Command, Operation};
use super::model::Model;
use super::run::{Reply, Run, changed_nothing, split};

pub use keys::{GroupState, Held, Value};

/// A group of keys, as Redis's commands see it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Group;

impl Model for Group {
    type State = GroupState;

    fn initial(&self) -> GroupState {
        GroupState::default()
    }

    fn step(&self, state: &GroupState, operation: &Operation, next: &mut Vec<GroupState>) {
        let Command::Run(run) = &operation.command else {
            return;
        };
        let seen = match operation.answer() {
            // An abort is always allowed, because a watched key may have been changed and changed back.
            Some(Answer::Refused) if !run.only_if.is_empty() => return next.push(state.clone()),
            Some(Answer::Replies(replies)) if replies.len() == run.commands.len() => Some(replies),
            Some(Answer::Done) | None => None,
            Some(_) => return,
        };
        let mut after = state.clone();
        if !holds(&mut after, run) {
            if operation.answer().is_none() {
                next.push(after);
            }
            return;
        }
        for (at, command) in run.commands.iter().enumerate() {
            let Some(reply) = after.run(run.database, command) else {
                return;
            };
            if seen.is_some_and(|seen| !fits(command, &seen[at], &reply)) {
                return;
            }
        }
        after.vanish(next);
    }

    fn only_reads(&self, operation: &Operation) -> bool {
        match (&operation.command, operation.answer()) {
            (_, Some(Answer::Refused)) => true,
            (Command::Run(run), Some(Answer::Replies(replies))) => {
                let mut pairs = run.commands.iter().zip(replies);
                pairs.all(|(command, reply)| changed_nothing(command, reply))
            }
            (command, _) => command.is_read(),
        }
    }

    fn size(&self, state: &GroupState) -> usize {
        state.size()
    }

    fn show(&self, state: &GroupState) -> String {
        state.to_string()
    }
}

fn holds(state: &mut GroupState, run: &Run) -> bool {
    run.only_if.iter().all(|(command, wanted)| {
        let reply = state.run(run.database, command);
        reply.is_some_and(|reply| fits(command, wanted, &reply))
    })
}

/// Whether a client can have been told `seen` when `real` was the reply. Hashes and sets have no order.
fn fits(command: &[bytes::Bytes], seen: &Reply, real: &Reply) -> bool {
    let size = match split(command) {
        Some(("hgetall", _)) => 2,
        Some(("smembers", _)) => 1,
        _ => return seen == real,
    };
    match (seen, real) {
        (Reply::Array(seen), Reply::Array(real)) => {
            let mut members = real.chunks(size);
            seen.len() == real.len() && members.all(|member| seen.chunks(size).any(|other| other == member))
        }
        (seen, real) => seen == real,
    }
}

/// The reason why the model does not support these commands, or `None` if it does.
pub(super) fn not_for_a_group(run: &Run) -> Option<String> {
    let reads = run.only_if.iter().map(|(command, _)| command);
    let unknown = |command: &&Vec<bytes::Bytes>| GroupState::default().run(0, command).is_none();
    let command = run.commands.iter().chain(reads).find(unknown)?;
    let words: Vec<_> = command
        .iter()
        .map(|word| word.escape_ascii().to_string())
        .collect();
    Some(format!(
        "unknown command \"{}\", or not with these arguments; known are {}",
        words.join(" "),
        keys::KNOWN
    ))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::history::{History, Outcome};
    use crate::{Budget, Verdict, check_kv};

    fn words(text: &str) -> Vec<Bytes> {
        text.split(' ')
            .map(|word| Bytes::copy_from_slice(word.as_bytes()))
            .collect()
    }

    /// Commands are divided by semicolons.
    fn run(text: &str) -> Run {
        Run {
            database: 0,
            commands: text.split("; ").map(words).collect(),
            only_if: Vec::new(),
        }
    }

    /// `3`, `text` or `=3`, `-` for nothing, `!CODE` for an error, `[a b]` for an array.
    fn reply(text: &str) -> Reply {
        if let Some(inner) = text.strip_prefix('[') {
            let inner = inner.strip_suffix(']').unwrap();
            let parts = inner.split(' ').filter(|part| !part.is_empty());
            return Reply::Array(parts.map(|part| Reply::text(part.to_owned())).collect());
        }
        if let Some(text) = text.strip_prefix('=') {
            return Reply::text(text.to_owned());
        }
        match text.parse() {
            Ok(number) => Reply::Int(number),
            Err(_) if text == "-" => Reply::Nil,
            Err(_) => match text.strip_prefix('!') {
                Some(code) => Reply::Error(code.to_owned().into()),
                None => Reply::text(text.to_owned()),
            },
        }
    }

    /// Operations one after the other: commands, and their replies or `?`.
    fn verdict(operations: &[(&str, &str)]) -> Verdict {
        let mut history = History::default();
        for (at, (commands, replies)) in (0..).zip(operations) {
            let id = history.invoke(1, "g", Command::Run(Box::new(run(commands))), 10 * at);
            if *replies != "?" {
                let replies = replies.split("; ").map(reply).collect();
                history.done(id, 10 * at + 5, Answer::Replies(replies));
            }
        }
        check_kv(&history, &Budget::default())
    }

    fn is_illegal(operations: &[(&str, &str)]) -> bool {
        matches!(verdict(operations), Verdict::NotLinearizable(_))
    }

    #[test]
    fn commands_reply_as_those_of_redis() {
        let operations = [
            ("hset h a 1 b 2", "2"),
            ("hset h a 3", "0"),
            ("hgetall h", "[b 2 a 3]"),
            ("hlen h", "2"),
            ("hdel h a c; hdel h b; hgetall h", "1; 1; []"),
            ("rpush l x y x; lpop l; lrange l 0 -1; llen l", "3; x; [y x]; 2"),
            ("lpop m; llen m", "-; 0"),
            (
                "sadd s 1 2; sadd s 2 3; srem s 1 9; smembers s; scard s",
                "2; 1; 1; [3 2]; 2",
            ),
            (
                "zadd z 5 a 3 b 5 Z; zadd z 1 a; zrange z 0 -1 withscores",
                "3; 0; [a 1 b 3 Z 5]",
            ),
            ("zpopmin z; zcard z; zpopmin y", "[a 1]; 2; []"),
            ("incr n; incr n; get n; get m", "1; 2; =2; -"),
            (
                "incr l; rpush n 1; get s; hgetall z",
                "!WRONGTYPE; !WRONGTYPE; !WRONGTYPE; !WRONGTYPE",
            ),
            (
                "rename l n; lrange n 0 -1; llen l; rename l n",
                "OK; [y x]; 0; !ERR",
            ),
            ("del n s q; smembers s; llen n", "2; []; 0"),
            ("pexpire q 5; pexpire z 0; zcard z", "0; 1; 0"),
            ("zadd z 1 a 2 b; zrem z a c; set z 7; incr z", "2; 1; OK; 8"),
            ("rpush l a b; rpoplpush l z; rpoplpush q z", "2; !WRONGTYPE; -"),
            ("rpoplpush l l; rpoplpush l m; lrange l 0 -1", "b; a; [b]"),
            (
                "pexpire l 9; copy l z replace; persist z; persist z",
                "1; 1; 1; 0",
            ),
            ("copy q z replace; lrange z 0 -1", "0; [b]"),
        ];
        assert_eq!(verdict(&operations), Verdict::Linearizable);
    }

    #[test]
    fn databases_are_exchanged_and_emptied_and_keys_move_between_them() {
        let mut state = GroupState::default();
        let mut step = |database, command: &str, wanted: &str| {
            let found = state.run(database, &words(command));
            assert_eq!(found, Some(reply(wanted)), "{command} in {database}");
        };
        step(1, "rpush l a", "1");
        step(2, "llen l", "0");
        step(1, "move l 2", "1");
        step(1, "move l 2", "0");
        step(2, "lrange l 0 -1", "[a]");
        step(1, "rpush l b", "1");
        step(2, "move l 1", "0");
        step(3, "swapdb 1 2", "OK");
        step(1, "lrange l 0 -1", "[a]");
        step(2, "flushdb", "OK");
        step(2, "llen l", "0");
        step(1, "llen l", "1");
        step(2, "flushall", "OK");
        step(1, "llen l", "0");
    }

    #[test]
    fn what_is_lost_doubled_reordered_or_half_applied_is_seen() {
        let push = ("rpush l a; rpush l b", "1; 2");
        assert!(is_illegal(&[push, ("lrange l 0 -1", "[b a]")]), "reordered");
        assert!(is_illegal(&[push, ("lrange l 0 -1", "[a]")]), "half");
        assert!(
            is_illegal(&[push, ("lpop l", "a"), ("lpop l", "a")]),
            "popped twice"
        );
        assert!(is_illegal(&[("incr n", "1"), ("get n", "=2")]), "doubled");
        assert!(is_illegal(&[("hset h a 1", "1"), ("hgetall h", "[]")]), "lost");
        assert!(
            is_illegal(&[("sadd s a", "1"), ("smembers s", "[a a]")]),
            "there twice"
        );
        // Of unknown outcome: all or nothing, once or never.
        let maybe = ("rpush l a; sadd s a", "?");
        let reads = "llen l; scard s";
        for (seen, is_legal) in [("0; 0", true), ("1; 1", true), ("1; 0", false), ("2; 1", false)] {
            assert_eq!(!is_illegal(&[maybe, (reads, seen)]), is_legal, "{seen}");
        }
        // A command that fails has changed nothing, and the others have.
        let fails = ("rpush l a; sadd l a; incr n", "1; !WRONGTYPE; 1");
        assert!(!is_illegal(&[fails, ("llen l; get n", "1; =1")]));
        assert!(is_illegal(&[fails, ("llen l; get n", "1; -")]));
    }

    #[test]
    fn a_key_with_a_deadline_vanishes_once() {
        let begin = [("rpush l a", "1"), ("pexpire l 50", "1")];
        let with = |more: &[(&'static str, &'static str)]| [&begin, more].concat();
        assert!(!is_illegal(&with(&[("llen l", "1"), ("llen l", "0")])));
        assert!(
            is_illegal(&with(&[("llen l", "0"), ("llen l", "1")])),
            "it came back"
        );
        assert!(!is_illegal(&with(&[
            ("rpush l b", "1"),
            ("lrange l 0 -1", "[b]")
        ])));
        assert!(
            is_illegal(&with(&[("rpush l b", "1"), ("lrange l 0 -1", "[]")])),
            "a new one has none"
        );
    }

    #[test]
    fn a_watched_key_must_hold_what_it_held() {
        let judge = |between: &str, answer: Answer| {
            let mut history = History::default();
            let mut go = |at, run: Run, answer| {
                let id = history.invoke(1, "g", Command::Run(Box::new(run)), at);
                history.done(id, at + 1, answer);
            };
            go(0, run("sadd s a b"), Answer::Replies(vec![Reply::Int(2)]));
            go(10, run(between), Answer::Done);
            let only_if = vec![(words("smembers s"), reply("[b a]"))];
            let watching = Run {
                only_if,
                ..run("incr n")
            };
            go(20, watching, answer);
            check_kv(&history, &Budget::default())
        };
        let ran = || Answer::Replies(vec![Reply::Int(1)]);
        assert_eq!(judge("sadd t c", ran()), Verdict::Linearizable);
        assert_eq!(judge("sadd s c", Answer::Refused), Verdict::Linearizable);
        assert!(matches!(judge("sadd s c", ran()), Verdict::NotLinearizable(_)));
        let without = verdict(&[("incr n", "1")]);
        assert_eq!(without, Verdict::Linearizable);
    }

    #[test]
    fn nothing_is_refused_without_a_condition() {
        let mut history = History::default();
        let id = history.invoke(1, "g", Command::Run(Box::new(run("incr n"))), 1);
        history.done(id, 2, Answer::Refused);
        assert!(matches!(
            check_kv(&history, &Budget::default()),
            Verdict::NotLinearizable(_)
        ));
    }

    #[test]
    fn operations_read_as_sentences() {
        let only_if = vec![(words("llen l"), Reply::Int(2))];
        let run = Run {
            database: 4,
            only_if,
            ..run("lpop l; hset h f v")
        };
        let operation = Operation {
            client: 1,
            key: "g".into(),
            command: Command::Run(Box::new(run)),
            invoked: 1,
            outcome: Outcome::Done {
                at: 2,
                answer: Answer::Replies(vec![Reply::Nil, Reply::Int(1)]),
            },
        };
        assert_eq!(
            operation.to_string(),
            "client 1: in database 4: lpop l; hset h f v, only if llen l is 2 -> nothing; 1"
        );
    }
}
