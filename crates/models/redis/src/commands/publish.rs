//! PUBLISH and SPUBLISH. They change no key, but go through the log, so that a message is delivered only if
//! its entry is committed.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails.

use bytes::Bytes;
use quorate_proto::{Publication, ReplyWriter};

use super::{Args, Done, Failure, Function, commands};
use crate::keys::Keys;
use crate::text::integer;

commands! {
    for Function { group: "pubsub" }

    /// Post a message to a channel
    "publish" "channel message" => publish {
        arity: 3, flags: "pubsub loading stale fast", writes: true, is_extended: true, may_be_put_off: true,
        order: Announces,
        added: Queues, since: "2.0.0", complexity: "O(N), N being the number of patterns and of receivers",
    }

    /// Post a message to a shard channel
    "spublish" "shardchannel message" => publish {
        arity: 3, flags: "pubsub loading stale fast", keys: &[key(1, "not_key")], writes: true, is_extended: true,
        may_be_put_off: true, order: Announces,
        added: Queues, since: "7.0.0", complexity: "O(1)",
    }
}

/// The longest channel name. Nodes match the subscribed patterns against it.
pub const CHANNEL_BYTES_MAX: usize = 64 << 10;

/// Counts the clients that would get a message on a channel. The flag says whether the channel is sharded.
pub type Receivers<'a> = &'a dyn Fn(&[u8], bool) -> u64;

/// Whether a command is a PUBLISH or SPUBLISH that sends a message.
#[inline]
#[must_use]
pub fn publishes(args: &[Bytes]) -> bool {
    matches!(args, [name, channel, _, ..]
        if (name.eq_ignore_ascii_case(b"publish") || name.eq_ignore_ascii_case(b"spublish"))
            && channel.len() <= CHANNEL_BYTES_MAX)
}

/// If this command publishes, appends the number of its receivers, which becomes its reply. Only the leader
/// knows that number, and all replicas must store the same reply for an exactly-once write.
pub fn count_receivers(args: &mut Vec<Bytes>, receivers: Receivers<'_>) {
    if publishes(args) {
        let count = receivers(&args[1], args[0].eq_ignore_ascii_case(b"spublish"));
        // The command may have a count from an earlier proposal.
        args.truncate(3);
        args.push(count.to_string().into());
    }
}

/// `PUBLISH channel message [receivers]`, and SPUBLISH
fn publish(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    if args.get(1)?.len() > CHANNEL_BYTES_MAX {
        return Err(Failure::new("ERR a channel has at most 65536 bytes").into());
    }
    // Copied, because a slice would pin the whole buffer that the log entry was read into.
    keys.publications.push(Publication::Message {
        channel: Bytes::copy_from_slice(args.get(1)?),
        is_sharded: args.is(0, "spublish"),
        payload: Bytes::copy_from_slice(args.get(2)?),
    });
    let receivers = args.from(3).first().and_then(|count| integer::parse(count));
    reply.int(receivers.unwrap_or(0));
    Ok(())
}
