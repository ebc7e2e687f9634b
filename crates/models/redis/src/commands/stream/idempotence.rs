//! Idempotent producers: the options IDMP and IDMPAUTO of XADD, and XCFGSET. A stream remembers each producer's
//! recent messages, and answers a repeated one with the id of its first entry instead of adding another.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails.

use bytes::Bytes;
use quorate_proto::ReplyWriter;

use crate::collections::stream::{Idempotence, Message};
use crate::commands::{Args, Done, Failure, Function, commands};
use crate::keys::Keys;

commands! {
    for Function { group: "stream", acl: "stream" }

    /// Set how long, and how many messages of each producer, a stream remembers for XADD with IDMP
    "xcfgset" "key [IDMP-DURATION idmp-duration:int] [IDMP-MAXSIZE idmp-maxsize:int]" => configure {
        arity: -2, flags: "write fast", keys: &[key(1, "RW update")], order: Plain,
        added: Redis8Behavior, since: "8.6.0", complexity: "O(N), N being the number of messages that are forgotten",
    }
}

/// `IDMP producer message`, or `IDMPAUTO producer`
#[derive(Clone, Copy)]
pub(super) struct Producer<'a> {
    name: &'a Bytes,
    message: Option<&'a Bytes>,
}

impl<'a> Producer<'a> {
    /// Parses the option at a position. Returns how many arguments it has; 0 if it is another option.
    pub(super) fn take_option(into: &mut Option<Self>, args: &Args<'a>, at: usize) -> Result<usize, Failure> {
        let (option, producer) = match args.from(at + 1) {
            [name, message, ..] if args.is(at, "idmp") => (
                "IDMP",
                Self {
                    name,
                    message: Some(message),
                },
            ),
            [name, ..] if args.is(at, "idmpauto") => ("IDMPAUTO", Self { name, message: None }),
            _ => return Ok(0),
        };
        if into.replace(producer).is_some() {
            return Err(Failure::new(
                "ERR syntax error, IDMP/IDMPAUTO specified multiple times",
            ));
        }
        for (what, name) in [
            ("producer", Some(producer.name)),
            ("idempotent", producer.message),
        ] {
            if name.is_some_and(Bytes::is_empty) {
                return Err(format!("ERR syntax error, {option} requires a non-empty {what} ID").into());
            }
        }
        Ok(2 + usize::from(producer.message.is_some()))
    }

    /// The identity of the message that has these fields and values.
    pub(super) fn message(self, pairs: &[[Bytes; 2]]) -> Message {
        match self.message {
            Some(name) => Message::named(self.name, name),
            None => Message::of_content(self.name, pairs),
        }
    }
}

/// XCFGSET. As in Redis, a change makes the stream forget all messages.
fn configure(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let key = args.get(1)?;
    let mut opened = keys.stream(key)?.ok_or(Failure::NO_SUCH_KEY)?;
    let (mut duration_s, mut messages_max) = (None, None);
    for at in (2..args.len()).step_by(2) {
        let has = |word| args.is(at, word) && at + 1 < args.len();
        let (setting, name, most, unit) = if has("idmp-duration") {
            (
                &mut duration_s,
                "IDMP-DURATION",
                Idempotence::DURATION_S_MAX,
                "seconds",
            )
        } else if has("idmp-maxsize") {
            (
                &mut messages_max,
                "IDMP-MAXSIZE",
                Idempotence::MESSAGES_MAX,
                "entries",
            )
        } else {
            return Err(Failure::SYNTAX.into());
        };
        if setting.is_some() {
            return Err(Failure::from(format!("ERR {name} specified multiple times")).into());
        }
        *setting = u32::try_from(args.int(at + 1)?)
            .ok()
            .filter(|value| (1..=most).contains(value));
        if setting.is_none() {
            return Err(Failure::from(format!("ERR {name} must be between 1 and {most} {unit}")).into());
        }
    }
    if args.len() == 2 {
        return Err(Failure::new("ERR At least one parameter must be specified").into());
    }
    let before = opened.value.idempotence;
    let settings = &mut opened.value.idempotence;
    settings.duration_s = duration_s.unwrap_or(before.duration_s);
    settings.messages_max = messages_max.unwrap_or(before.messages_max);
    if *settings != before {
        opened.value.forget_messages(keys)?;
        keys.close_stream(key, opened)?;
    }
    reply.ok();
    Ok(())
}
