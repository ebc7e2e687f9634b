//! ONCE: exactly-once writes for plain Redis clients (rules S).
//!
//! After a timeout a client cannot know whether its write ran. So it opens a session and numbers its writes. The shard
//! stores each write's answer under the session id and sequence number, and answers a retry from that instead of
//! running it again. ONCE STATUS tells whether a write ran, and makes sure that it never will if it did not.
//!
//! Codes such as W3 name rules in `docs/internals/rules.md`.

mod session_ids;
mod statuses;

use bytes::Bytes;
use quorate_acl::User;
use quorate_api::Reach;
use quorate_model_redis::{DATABASES_SLOT, slot_of};
use quorate_proto::ordered::Limit;
use quorate_proto::{ForwardBody, Op, Unsplittable};
use quorate_request::{Address, HELD_MAX, KeySpace, opened_ms, raw_session, session_id, session_of_raw};
use quorate_store::Target;

use super::admin::backup;
use super::data::multi_key;
use super::table::{self, CommandSpec};
use super::{Handler, commands, ordered};
use crate::connection::{CommandContext, Part};
use crate::failure::{Failure, Handled};
use crate::wire::{Args, parse_i64};
use statuses::Statuses;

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
fn once(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let first = args.get(1);
    if args.len() == 2 && first.eq_ignore_ascii_case(b"open") {
        return open(ctx, |id| id);
    }
    if args.len() == 3 && first.eq_ignore_ascii_case(b"open") && args.is(2, "raw") {
        return open(ctx, raw_session);
    }
    if args.len() == 2 && first.eq_ignore_ascii_case(b"help") {
        return help(ctx);
    }
    if first.eq_ignore_ascii_case(b"status") {
        return status(ctx, args);
    }
    let handled = write(ctx, args);
    // Like any EXEC, one that ONCE refuses ends its transaction.
    if ctx.client().transaction.is_open() {
        ctx.client_mut().transaction.end();
    }
    handled
}

/// Whether the command that ONCE wraps is EXEC.
pub(crate) fn is_of_exec(args: &Args) -> bool {
    !args.is(1, "status") && (args.is(3, "exec") || args.is(3, "ack") && args.is(5, "exec"))
}

/// Whether a ONCE STATUS asks about a RAW write.
pub(crate) fn is_raw_status(args: &Args) -> bool {
    args.len() > 2 && id_of(args.get(2)).and_then(session_of_raw).is_some()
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
fn write(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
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
            return ctx.reply_error(&text);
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
    let identity = session_ids::identity(client, seq, lowest, owner(ctx)?)?;
    // Libraries wrap whatever has the flag `write`. What cannot change anything is safe to repeat, and needs no session.
    if spec.is_read_only_form(&inner) {
        return ctx.dispatch(spec, &inner);
    }
    ctx.under_once(identity, |ctx| ctx.dispatch(spec, &inner))
}

/// Replies for each key whether a write has run. If it has not, it never will, because the question goes through the
/// shard's log and fences the write.
fn status(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if args.len() < 5 {
        return Err(Failure::Arity("once"));
    }
    let id = id_of(args.get(2)).ok_or(BAD_ID)?;
    let seq = positive(args.get(3)).ok_or(BAD_SEQ)?;
    if is_raw_status(args)
        && let Err(text) = ctx.check_reach(Reach::of(KeySpace::Raw), args)
    {
        return ctx.reply_error(&text);
    }
    let identity = session_ids::identity(id, seq, 0, owner(ctx)?)?;
    // Keep the keys and one word before them, so that the keys start at index 1 as in other commands.
    let args = args.tail(3);
    let keys = args.len() - 1;
    if keys > KEYS_MAX {
        return Err(TOO_MANY_KEYS);
    }
    let (database, mut second_place) = (ctx.routing().database, None);
    let (slot, parts, question) = if session_of_raw(id).is_some() {
        if keys > 1 || Limit::Key.check(args.get(1).len()).is_err() {
            return Err(BAD_RAW_KEY);
        }
        (0, 1, settle_raw(args.get(1)))
    } else if database > 0 {
        // In an unsharded database, a command on several keys is a single write.
        second_place = Some(settle(Bytes::new()));
        (DATABASES_SLOT, 1, settle_in(database))
    } else {
        (multi_key::slot(ctx, &args, 1)?, keys, settle(args.bytes(1)))
    };
    let mut statuses = Statuses::new(slot, parts, question.clone(), second_place);
    if owner(ctx)?.has_kept_its_keys(opened_ms(identity.client)) {
        statuses.show_answers();
    }
    ctx.under_once(identity, |ctx| match parts {
        1 => ctx.start(statuses, vec![question]),
        _ => ctx.start_per_key(statuses, &args, parts, |args, index| {
            settle(args.bytes(index + 1))
        }),
    });
    Ok(())
}

/// The request that asks a shard whether a write ran, and fences it if not.
fn settle(key: Bytes) -> Part {
    Part::to_slot(slot_of(&key), ForwardBody::Write(Op::Settle { key }))
}

/// Like [`settle`], for an unsharded database, which may have a dedicated shard.
pub(super) fn settle_in(database: u8) -> Part {
    let mut question = settle(Bytes::new());
    question.body = ForwardBody::Write(Op::SettleAt(Unsplittable::Database(database).address()));
    question
}

fn settle_raw(key: &[u8]) -> Part {
    let body = ForwardBody::Write(Op::SettleAt(Address::from_key(KeySpace::Raw, key)));
    Part::new(Target::of_ordered(&body), body)
}

fn owner<'c>(ctx: &'c CommandContext<'_>) -> Result<&'c User, Failure> {
    let login = ctx.client().auth.login();
    Ok(login
        .ok_or(Failure::Fixed("NOAUTH Authentication required."))?
        .user())
}

/// ONCE OPEN. The id contains the time, and cannot be guessed (S1).
fn open(ctx: &mut CommandContext<'_>, name: fn(u128) -> u128) -> Handled {
    let id = session_ids::owned_by(session_id(ctx.wall_ms, ctx.unguessable()), owner(ctx)?);
    ctx.reply(|writer| writer.bulk(format!("{:032x}", name(id)).as_bytes()));
    Ok(())
}

fn help(ctx: &mut CommandContext<'_>) -> Handled {
    ctx.reply_help(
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
