//! ONCE: exactly-once writes for plain Redis clients (rules S).
//!
//! After a timeout a client cannot know whether its write ran. So it opens a session and numbers its writes. The shard
//! stores each write's answer under the session id and sequence number, and answers a retry from that instead of
//! running it again. ONCE STATUS tells whether a write ran, and makes sure that it never will if it did not.
//!
//! Codes such as W3 name rules in `docs/internals/rules.md`.

mod session_ids;

use bytes::Bytes;
use quorate_acl::User;
use quorate_model_redis::{DATABASES_SLOT, slot_of};
use quorate_proto::ordered::Limit;
use quorate_proto::{Answer, Feature, ForwardBody, Op};
use quorate_request::{Address, HELD_MAX, KeySpace, opened_ms, raw_session, session_id, session_of_raw};
use quorate_store::{ClientOutcome, Target};

use super::admin::backup;
use super::data::multi_key;
use super::table::{self, CommandSpec};
use super::{Handler, commands, ordered};
use crate::connection::part::MakePart;
use crate::connection::reply::Shape;
use crate::connection::scatter_gather::Gather;
use crate::connection::{ClientContext, ClientSession, Part};
use crate::failure::{Failure, Handled};
use crate::wire::{Args, Writer, parse_i64};

commands! {
    for Handler { group: "generic" }

    /// Open a session, run a write in it at most once, or tell whether one ran
    "once" "what(open(OPEN [RAW]) | status(STATUS session seq:int key...) | run(session seq:int [ACK lowest:int] command \
            [arg...]))" => once {
        arity: -2, flags: "write denyoom movablekeys", may_be_put_off: true, order: Plain,
        since: "1.0.0", complexity: "That of the command",
    }
}

/// The most keys of one command. A shard stores an answer for each key, and at least twice this many per session.
const KEYS_MAX: usize = 1024;
const _: () = assert!(KEYS_MAX * 2 <= HELD_MAX);

const ID_DIGITS: usize = 32;

const BAD_ID: Failure =
    Failure::Fixed("ERR invalid session, must be the 32 hexadecimal digits that ONCE OPEN gave");
const BAD_SEQ: Failure = Failure::Fixed("ERR invalid seq, must be an integer from 1 to 9223372036854775807");
const BAD_LOWEST: Failure =
    Failure::Fixed("ERR invalid ACK, must be an integer from 1 to the seq of this command");
const NO_WRITE: Failure = Failure::Fixed(
    "ERR ONCE takes commands that write keys; send other commands without it, since they are safe to retry",
);
const OTHER_KEY_SPACE: Failure = Failure::Fixed(
    "ERR RAW PUT and RAW DEL need a session from ONCE OPEN RAW, and other writes one from ONCE OPEN",
);
const BAD_RAW_KEY: Failure =
    Failure::Fixed("ERR ONCE STATUS of a RAW write takes one key, of at most 8192 bytes");
const TOO_MANY_KEYS: Failure = Failure::Fixed("ERR ONCE takes at most 1024 keys in one command");

/// `ONCE OPEN [RAW]`, `ONCE STATUS session seq key [key ...]`, and `ONCE session seq [ACK lowest] command [arg ...]`
fn once(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    let first = args.get(1);
    if args.len() == 2 && first.eq_ignore_ascii_case(b"open") {
        return open(session, ctx, |id| id);
    }
    if args.len() == 3 && first.eq_ignore_ascii_case(b"open") && args.is(2, "raw") {
        return open(session, ctx, raw_session);
    }
    if args.len() == 2 && first.eq_ignore_ascii_case(b"help") {
        return help(session);
    }
    if first.eq_ignore_ascii_case(b"status") {
        return status(session, args, ctx);
    }
    let handled = write(session, args, ctx);
    // Like any EXEC, one that ONCE refuses ends its transaction.
    if session.transaction.is_some() {
        session.end_transaction();
    }
    handled
}

/// Whether the command that ONCE wraps is EXEC.
pub(crate) fn is_of_exec(args: &Args) -> bool {
    !args.is(1, "status") && (args.is(3, "exec") || args.is(3, "ack") && args.is(5, "exec"))
}

/// The command that ONCE wraps, if it is well-formed.
pub(crate) fn inner(args: &Args) -> Option<(&'static CommandSpec, Args)> {
    let has_ack = args.is(3, "ack");
    let at = if has_ack { 5 } else { 3 };
    let inner = (at < args.len() && !args.is(1, "status")).then(|| args.tail(at))?;
    let spec = table::look_up(&inner).ok()?;
    (spec.arity_fits(inner.len()) && spec.name != "once").then_some((spec, inner))
}

/// `ONCE session seq [ACK lowest] command [arg ...]`
fn write(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    if args.len() < 4 {
        return Err(Failure::Arity("once"));
    }
    let client = id_of(args.get(1)).ok_or(BAD_ID)?;
    let seq = positive(args.get(2)).ok_or(BAD_SEQ)?;
    let (lowest, at) = if args.is(3, "ack") {
        if args.len() < 6 {
            return Err(Failure::Arity("once"));
        }
        let lowest = positive(args.get(4)).filter(|lowest| *lowest <= seq);
        (lowest.ok_or(BAD_LOWEST)?, 5)
    } else {
        (0, 3)
    };
    let inner = args.tail(at);
    let spec = match table::resolve(&inner) {
        Ok(spec) => spec,
        Err(text) => {
            return session.reply_error(&text);
        }
    };
    let (_, last_key, step) = spec.key_range();
    let is_taken = if spec.has_flag("write") && spec.group != "scripting" {
        !spec.keys.is_empty() || ordered::is_raw_write(spec)
    } else {
        spec.writes
    };
    if !is_taken && !backup::is_load(&inner) {
        return Err(NO_WRITE);
    }
    if last_key < 0 && (inner.len() - 1) / step as usize > KEYS_MAX {
        return Err(TOO_MANY_KEYS);
    }
    // A session belongs to one key space. Otherwise STATUS would ask a shard that knows nothing of the write.
    if session_of_raw(client).is_some() != ordered::is_raw_write(spec) {
        return Err(OTHER_KEY_SPACE);
    }
    session.executing.once = Some(session_ids::identity(client, seq, lowest, owner(session)?)?);
    let handled = session.dispatch(spec, &inner, ctx);
    session.executing.once = None;
    handled
}

/// Replies for each key whether a write has run. If it has not, it never will, because the question goes through the
/// shard's log and fences the write.
fn status(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    if args.len() < 5 {
        return Err(Failure::Arity("once"));
    }
    let id = id_of(args.get(2)).ok_or(BAD_ID)?;
    let seq = positive(args.get(3)).ok_or(BAD_SEQ)?;
    let identity = session_ids::identity(id, seq, 0, owner(session)?)?;
    // Keep the keys and one word before them, so that the keys start at index 1 as in other commands.
    let args = args.tail(3);
    let keys = args.len() - 1;
    if keys > KEYS_MAX {
        return Err(TOO_MANY_KEYS);
    }
    let (slot, parts, make): (u16, usize, MakePart) = if session_of_raw(id).is_some() {
        ordered::check_version(ctx)?;
        if keys > 1 || Limit::Key.check(args.get(1).len()).is_err() {
            return Err(BAD_RAW_KEY);
        }
        (0, 1, |args, _| settle_raw(args.get(1)))
    } else if session.routing.database > 0 {
        // In an unsharded database, a command on several keys is a single write.
        (DATABASES_SLOT, 1, |_, _| settle(DATABASES_SLOT, Bytes::new()))
    } else {
        let slot = multi_key::slot(session, &args, 1)?;
        (slot, keys, |args, part| {
            settle(slot_of(args.get(part + 1)), args.bytes(part + 1))
        })
    };
    // Failures are reported like those of a read, because they say nothing about the write in question.
    let gather = Gather::Statuses(Statuses {
        answers: vec![None; parts],
        question: (args.clone(), make),
        shows_answers: owner(session)?.has_kept_its_keys(opened_ms(identity.client)),
    });
    session.executing.once = Some(identity);
    session.send_group(ctx, &args, (slot, false, gather), (parts, make));
    session.executing.once = None;
    Ok(())
}

/// The request that asks a shard whether a write ran, and fences it if not.
fn settle(slot: u16, key: Bytes) -> Part {
    Part::to_slot(slot, ForwardBody::Write(Op::Settle { key }))
}

fn settle_raw(key: &[u8]) -> Part {
    let body = ForwardBody::Write(Op::SettleAt(Address::from_key(KeySpace::Raw, key)));
    Part {
        target: Target::of_ordered(&body),
        body,
    }
}

/// The reply to ONCE STATUS.
#[derive(Debug)]
pub(crate) struct Statuses {
    /// The stored answer for each key; `None` if the shard has forgotten the write.
    answers: Vec<Option<Answer>>,
    question: (Args, MakePart),
    /// Whether the user may see the answers. Shards do not store the keys of an answer, so it may concern other keys
    /// than those that were named and checked. It is hidden if the user may have lost keys since the session began.
    shows_answers: bool,
}

impl Statuses {
    /// Takes the status of one position of the write, and returns the next request if there is one.
    ///
    /// A blocking command that was woken and found nothing retries at the next position (W3). So a null reply is final
    /// only once the next position is known never to run.
    pub(crate) fn take(&mut self, position: usize, outcome: ClientOutcome) -> Option<(usize, Part)> {
        let answer = match outcome {
            ClientOutcome::Done(answer) => Some(answer),
            _ => None,
        };
        let [only] = &mut self.answers[..] else {
            self.answers[position] = answer;
            return None;
        };
        let continues = matches!(&answer, Some(Answer::Reply(reply)) if reply.is_nil());
        if position == 0 || answer != Some(Answer::NeverRuns) {
            *only = answer;
        }
        let (args, make) = &self.question;
        continues.then(|| (position + 1, make(args, 0)))
    }

    pub(crate) fn write(&self, writer: &mut Writer<'_>) {
        writer.array(2 * self.answers.len());
        for answer in &self.answers {
            writer.bulk(match answer {
                None => b"forgotten",
                Some(Answer::NeverRuns) => b"never",
                Some(_) => b"ran",
            });
            match answer {
                None | Some(Answer::NeverRuns) => writer.null(),
                Some(answer) if self.shows_answers => Shape::Plain.write(answer, writer),
                Some(_) => {
                    writer.error(b"NOPERM this user's rules have changed; repeat the write to get its answer")
                }
            }
        }
    }
}

fn owner(session: &ClientSession) -> Result<&User, Failure> {
    let login = session.login_state.login.as_ref();
    Ok(login
        .ok_or(Failure::Fixed("NOAUTH Authentication required."))?
        .user())
}

/// ONCE OPEN. The id contains the time, and cannot be guessed (S1).
fn open(session: &mut ClientSession, ctx: &ClientContext<'_>, name: fn(u128) -> u128) -> Handled {
    let mut id = session_id(ctx.wall_ms, session.identity.next_random(ctx.node.secret));
    if ctx.node.knows(Feature::SessionOwners) {
        id = session_ids::owned_by(id, owner(session)?);
    }
    session.reply(|writer| writer.bulk(format!("{:032x}", name(id)).as_bytes()));
    Ok(())
}

fn help(session: &mut ClientSession) -> Handled {
    session.reply_help(
        "ONCE",
        &[
            (
                "OPEN [RAW]",
                "Open a session; return its id. With RAW, one for RAW PUT and RAW DEL.",
            ),
            (
                "<session> <seq> [ACK <lowest>] <command> [<arg> ...]",
                "Run a write, unless it ran before; return the answer that it gave then.",
            ),
            (
                "STATUS <session> <seq> <key> [<key> ...]",
                "Tell for each key whether the write ran, and its answer; if it did not, it never will.",
            ),
            (
                "",
                "<seq> counts the session's writes; those below <lowest> are not asked for again.",
            ),
        ],
    );
    Ok(())
}

fn id_of(text: &[u8]) -> Option<u128> {
    // `from_str_radix` alone would accept a sign.
    let digits = text.len() == ID_DIGITS && text.iter().all(u8::is_ascii_hexdigit);
    let text = std::str::from_utf8(text).ok().filter(|_| digits)?;
    u128::from_str_radix(text, 16).ok()
}

fn positive(text: &[u8]) -> Option<u64> {
    parse_i64(text)
        .and_then(|number| u64::try_from(number).ok())
        .filter(|number| *number > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_32_digits() {
        assert_eq!(id_of(b"0000000000000000000000000000000f"), Some(15));
        assert_eq!(id_of(b"FFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFF"), Some(u128::MAX));
        for bad in [&b""[..], b"f", b"+000000000000000000000000000000f", &[0xff; 32]] {
            assert_eq!(id_of(bad), None);
        }
    }
}
