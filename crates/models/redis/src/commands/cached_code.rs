//! The internal commands by which a node confirms the scripts and functions that it has cached, and fetches those that it
//! lacks.
//!
//! The code itself is stored in the shard of slot 0. For functions a node also gets a *lease*, a time for which it may
//! use its copies without asking again.
//!
//! The arguments are the number of names, the names, and the digests of the texts that the node has. A script's name is
//! its digest. The reply has three values for each name: see [`Confirmed`].
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_proto::{Query, Reply, ReplyWriter, Token};

use super::{Args, Done, Failure, Function, Internal, Stop, commands, functions, scripts};
use crate::keys::Keys;
use crate::text::integer;

commands! {
    for Function { added: ReadOnlyScripts, is_common_to_databases: true }

    /// Confirm cached scripts
    ConfirmScripts => confirm_scripts {
        arity: -2,
    }

    /// Get a lease on cached functions
    LeaseFunctions => confirm_functions {
        arity: -2,
    }
}

/// No script or function has a longer name.
pub const NAME_BYTES_MAX: usize = 256;

/// A reply gets no further text once it has this size. The node asks for the others again.
const REPLY_BYTES_MAX: usize = 1 << 20;

/// What a node caches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CodeKind {
    /// Scripts, by their digests.
    Script,
    /// Functions, by their names.
    Function,
}

/// Whether a read asks for a lease on functions.
#[must_use]
#[inline]
pub fn asks_for_lease(query: &Query) -> bool {
    let Query::RunIn(run_in) = query else { return false };
    run_in
        .run
        .commands
        .first()
        .and_then(|command| Internal::of(command))
        == Some(Internal::LeaseFunctions)
}

/// The current code of a script or function.
#[derive(Debug)]
pub struct Confirmed {
    /// The digest of the script, or of the function's library.
    pub digest: Bytes,
    /// Whether it is a function with the flag `no-writes`.
    pub is_read_only: bool,
    /// The text, unless the node has it or the reply is full.
    pub text: Option<Bytes>,
}

impl Confirmed {
    /// Decodes a reply. An item is `None` if its name is unknown. An error has no items.
    pub fn all_of(reply: &Reply) -> impl Iterator<Item = Option<Self>> {
        let mut tokens = reply.tokens().skip(1);
        let bulk = |token| match token {
            Token::Bulk(bytes) => Some(bytes),
            _ => None,
        };
        std::iter::from_fn(move || {
            let (digest, flag, text) = (tokens.next()?, tokens.next()?, tokens.next()?);
            Some(bulk(digest).map(|digest| Self {
                digest,
                is_read_only: flag == Token::Int(1),
                text: bulk(text),
            }))
        })
    }
}

fn confirm_scripts(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let find = |keys: &mut Keys<'_, '_>, digest: &Bytes| {
        Ok(scripts::is_stored(keys, digest)?.then(|| (digest.clone(), false)))
    };
    confirm(keys, args, reply, find, scripts::stored_script)
}

fn confirm_functions(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let text_of = |keys: &mut Keys<'_, '_>, name: &[u8]| {
        Ok(functions::code_of_function(keys, name)?.map(|code| code.text))
    };
    confirm(keys, args, reply, functions::describe_function, text_of)
}

/// `find` returns the digest for a name, and whether it is read-only.
fn confirm(
    keys: &mut Keys<'_, '_>,
    args: &Args<'_>,
    reply: &mut ReplyWriter,
    find: impl Fn(&mut Keys<'_, '_>, &Bytes) -> Result<Option<(Bytes, bool)>, Stop>,
    text_of: impl Fn(&mut Keys<'_, '_>, &[u8]) -> Result<Option<Bytes>, Stop>,
) -> Done {
    let count = integer::parse(args.get(1)?).and_then(|count| usize::try_from(count).ok());
    let (names, known) = count
        .and_then(|count| args.from(2).split_at_checked(count))
        .ok_or(Failure::SYNTAX)?;
    let mut known = BTreeSet::from_iter(known.iter().cloned());
    reply.array(3 * names.len());
    for name in names {
        let (digest, is_read_only) = find(keys, name)?.unzip();
        reply.bulk_or_nil(digest.as_deref());
        reply.int((is_read_only == Some(true)).into());
        let is_sent = reply.len() < REPLY_BYTES_MAX && digest.is_some_and(|digest| known.insert(digest));
        let text = if is_sent { text_of(keys, name)? } else { None };
        reply.bulk_or_nil(text.as_deref());
    }
    Ok(())
}
