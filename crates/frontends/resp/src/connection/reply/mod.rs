//! Turns the store's answer to a request into a RESP reply.
//!
//! Several commands share one kind of answer: EXPIRETIME and PEXPIRETIME both get a deadline. A [`Shape`] remembers, while
//! the request is in flight, how its answer is to be presented.

pub(crate) mod listing;
pub(crate) mod long;
pub(crate) mod muting;
pub(crate) mod ordered;

use quorate_api::Listing;
use quorate_model_redis::commands::Form;
use quorate_proto::Answer;

use super::output::Output;
use crate::failure;
use crate::wire::{Protocol, Writer};

/// How the answer to a request becomes a command's reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Shape {
    /// The answer as it is: OK, null, a number, a string or an error.
    Plain,
    /// 1 if the write was done, 0 if its condition failed (SETNX).
    Flag,
    /// A deadline in seconds (EXPIRETIME).
    DeadlineS,
    /// A string, which is empty if the key does not exist (GETRANGE).
    BulkOrEmpty,
    /// A list from the controller (QUORATE MAP, REGISTRY and the like).
    Controller(Listing),
    /// OK. The session (a connection's state) keeps the marks that the answer contains (WATCH).
    Watched,
    /// The marks of the keys (WATCHMARK).
    Marks,
    /// A transaction with a SELECT, or with commands for the node. If it has run, the connection switches to this
    /// database, and those commands follow.
    Transaction(u8),
    /// The counts of FUNCTION STATS, to which the session adds the running function.
    FunctionStats,
    /// A page of ordered keys in descending order (REV).
    Descending,
    /// As `Plain`, but an answer about ordered keys stays in its binary encoding (QUORATE BACKUP ORDERED).
    Encoded,
    /// The state of a key space, or null if there is none (QUORATE ETCD).
    EtcdKeySpace,
}

impl From<Form> for Shape {
    #[inline]
    fn from(form: Form) -> Self {
        match form {
            Form::Plain => Self::Plain,
            Form::Flag => Self::Flag,
            Form::BulkOrEmpty => Self::BulkOrEmpty,
            Form::DeadlineS => Self::DeadlineS,
        }
    }
}

impl Shape {
    /// Writes an answer. Large values are not copied.
    pub(crate) fn put(self, answer: Answer, protocol: Protocol, output: &mut Output) {
        match answer {
            Answer::Bulk(value)
                if matches!(self, Shape::Plain | Shape::BulkOrEmpty) && Output::shares(value.len()) =>
            {
                output.bulk(value);
            }
            answer => self.write(&answer, &mut Writer::new(output.tail(), protocol)),
        }
    }

    /// Writes an answer.
    pub(crate) fn write(self, answer: &Answer, writer: &mut Writer<'_>) {
        match (self, answer) {
            (_, Answer::Error(error)) => writer.error(error.to_string().as_bytes()),
            (Shape::Flag, Answer::Ok) => writer.int(1),
            (Shape::Flag, Answer::Nil) => writer.int(0),
            // Without a key or a deadline the answer is negative, and is replied as it is.
            (Shape::DeadlineS, Answer::Int(deadline_ms @ 0..)) => writer.int(rounded_s(*deadline_ms)),
            (Shape::BulkOrEmpty, Answer::Nil) => writer.bulk(b""),
            (Shape::Controller(listing), Answer::Bulk(bytes)) => {
                listing::write_answer(listing, bytes, writer)
            }
            (Shape::EtcdKeySpace, _) => match quorate_api::etcd::describe(answer.clone()) {
                Ok(Some(row)) => listing::write_field(quorate_api::Field::Row(row), writer),
                Ok(None) => writer.null(),
                Err(failed) => writer.error(failed.text.as_bytes()),
            },
            (_, Answer::Ordered(answer)) => ordered::write(answer, self, writer),
            (_, Answer::Ok) => writer.ok(),
            (_, Answer::Nil) => writer.null(),
            (_, Answer::Int(number)) => writer.int(*number),
            (_, Answer::Bulk(bytes)) => writer.bulk(bytes),
            (Shape::Marks, Answer::Reply(_)) => {
                let marks = quorate_model_redis::watches::numbers(answer);
                writer.array(marks.len());
                for mark in marks {
                    writer.bulk(format!("{mark:032x}").as_bytes());
                }
            }
            (Shape::Watched, Answer::Reply(_)) => writer.ok(),
            (_, Answer::Reply(reply)) => writer.reworded_reply(reply, failure::reworded),
            (
                _,
                Answer::Page { .. }
                | Answer::Part { .. }
                | Answer::NeverRuns
                | Answer::Dropped
                | Answer::ReadIndex(_),
            ) => {
                debug_assert!(
                    false,
                    "pages belong to walks, parts to long replies, settled writes to ONCE STATUS"
                );
                writer.error(b"ERR internal error: unexpected answer");
            }
        }
    }
}

/// Milliseconds as seconds, rounded as in Redis. The sum is unsigned, as there, because it overflows `i64` for the
/// largest values.
fn rounded_s(ms: i64) -> i64 {
    ((ms.max(0) as u64 + 500) / 1000) as i64
}

/// Writes answers as the elements of an array.
pub(crate) fn write_array(answers: &[Answer], writer: &mut Writer<'_>) {
    writer.array(answers.len());
    answers
        .iter()
        .for_each(|answer| Shape::Plain.write(answer, writer));
}

#[cfg(test)]
mod tests {
    use quorate_proto::{Reply, ReplyCursor};

    use super::long::Unwritten;
    use super::*;

    /// MULTI, SWAPDB 0 1, EXEC must not tell the client that transactions cannot flush or move keys.
    #[test]
    fn an_outdated_stored_error_is_reworded_in_short_and_long_replies() {
        let stored = "ERR one of the databases is spread over the cluster: it cannot be flushed in a transaction, nor \
                      swapped, nor can a key go from it to another database or back";
        let shown = "ERR one of the databases is spread over the cluster, so it cannot be swapped; to flush it, or to \
                     move a key to or from it, send that command in proxy mode";
        let reply = Reply::of(|reply| {
            reply.array(4);
            reply.error(stored.as_bytes());
            reply.bulk(stored.as_bytes());
            reply.error(b"ERR other");
            reply.error(format!("{stored} script: 1").as_bytes());
        });
        let length = stored.len();
        let want = format!("*4\r\n-{shown}\r\n${length}\r\n{stored}\r\n-ERR other\r\n-{shown} script: 1\r\n");

        let mut output = Output::default();
        Shape::Plain.put(Answer::Reply(reply.clone()), Protocol::Resp2, &mut output);
        assert_eq!(output.split(), want);

        let mut long = Unwritten::Tokens(reply, ReplyCursor::default(), None);
        while !long.write(Protocol::Resp2, &mut output) {}
        assert_eq!(output.split(), want);
    }
}
