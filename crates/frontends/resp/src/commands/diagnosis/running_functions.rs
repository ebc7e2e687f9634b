//! The functions that are running on a node, for FUNCTION STATS.
//!
//! A node reports its longest-running function as a line of text: the milliseconds so far, and each word of the FCALL
//! in hexadecimal. The client's node shows the longest of all.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use bytes::Bytes;
use quorate_model_redis::scripts::{ScriptCall, ScriptMode};
use quorate_proto::{Answer, Reply, ReplyWriter, Token};

use super::{Diagnosis, DiagnosisState};

/// At most this many words of a call are kept, and this many bytes of each key and argument.
const WORDS_MAX: usize = 32;
const WORD_BYTES_MAX: usize = 1024;

/// The calls in the order in which they began, each with the wall clock then and its words.
pub(super) type Calls = BTreeMap<u64, (u64, Vec<Bytes>)>;

/// Lists a function as running until it is dropped.
#[derive(Debug)]
pub struct RunningFunction<'a> {
    diagnosis: &'a Diagnosis,
    number: u64,
}

impl Drop for RunningFunction<'_> {
    fn drop(&mut self) {
        self.diagnosis.functions.lock().remove(&self.number);
    }
}

impl Diagnosis {
    /// Notes that a call begins. `None` if it is that of a script, which FUNCTION STATS does not show.
    #[must_use]
    pub fn begin_function(&self, call: &ScriptCall<'_>, wall_ms: u64) -> Option<RunningFunction<'_>> {
        let name = call.function?.clone();
        let command = if call.mode == ScriptMode::Read {
            "fcall_ro"
        } else {
            "fcall"
        };
        let head = [command.into(), name, call.keys.len().to_string().into()];
        let shortened = |word: &Bytes| word.slice(..word.len().min(WORD_BYTES_MAX));
        let words = head
            .into_iter()
            .chain(call.keys.iter().chain(call.args).map(shortened));
        let words = words.take(WORDS_MAX).collect();
        let mut calls = self.functions.lock();
        let number = calls.last_key_value().map_or(0, |(last, _)| last + 1);
        calls.insert(number, (wall_ms, words));
        Some(RunningFunction {
            diagnosis: self,
            number,
        })
    }

    /// This node's answer to [`ClientsQuery::RunningFunction`](quorate_proto::ClientsQuery::RunningFunction). It is
    /// empty if no function runs.
    #[must_use]
    pub fn running_function(&self, wall_ms: u64) -> String {
        let Some((began_ms, words)) = self.functions.lock().values().next().cloned() else {
            return String::new();
        };
        let mut line = wall_ms.saturating_sub(began_ms).to_string();
        for word in words {
            line.push(' ');
            // Writing to a string cannot fail.
            word.iter().for_each(|byte| _ = write!(line, "{byte:02x}"));
        }
        line + "\n"
    }
}

/// What the nodes have reported for a connection's FUNCTION STATS.
#[derive(Debug, Default)]
pub(crate) struct Reported {
    /// The command, which has waited for the nodes, can go on.
    is_answered: bool,
    /// The value of `running_script`, if a function runs.
    longest: Option<Reply>,
}

impl DiagnosisState {
    /// Whether the nodes have reported, so that the postponed FUNCTION STATS can go on. True once for each report.
    pub(crate) fn take_functions_reported(&mut self) -> bool {
        std::mem::take(&mut self.running_function.is_answered)
    }

    /// Takes the lines of the nodes.
    pub(crate) fn take_running_functions(&mut self, lines: &str) {
        let longest = lines.lines().filter_map(parse).max();
        self.running_function = Reported {
            is_answered: true,
            longest: longest.map(|(ms, words)| Reply::of(|reply| write(ms, &words, reply))),
        };
    }

    /// Puts the running function in place of the null in the shard's answer to FUNCTION STATS.
    #[cold]
    pub(crate) fn add_running_function(&mut self, answer: &mut Answer) {
        if let (Some(longest), Answer::Reply(stats)) = (self.running_function.longest.take(), answer) {
            *stats = Reply::of(|reply| {
                for token in stats.tokens() {
                    match token {
                        Token::Nil => reply.reply(&longest),
                        token => reply.token(&token),
                    }
                }
            });
        }
    }
}

/// The duration and the words of a node's line.
fn parse(line: &str) -> Option<(u64, Vec<Vec<u8>>)> {
    let bytes = |digits: &str| {
        let pairs = (0..digits.len()).step_by(2);
        pairs
            .map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok())
            .collect::<Option<Vec<u8>>>()
    };
    let mut fields = line.split(' ');
    Some((
        fields.next()?.parse().ok()?,
        fields.map(bytes).collect::<Option<_>>()?,
    ))
}

fn write(ms: u64, words: &[Vec<u8>], reply: &mut ReplyWriter) {
    reply.map(3);
    reply.bulk(b"name");
    reply.bulk(words.get(1).map_or(&[], Vec::as_slice));
    reply.bulk(b"command");
    reply.array(words.len());
    words.iter().for_each(|word| reply.bulk(word));
    reply.bulk(b"duration_ms");
    reply.length(ms);
}
