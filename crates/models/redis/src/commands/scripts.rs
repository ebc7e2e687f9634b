//! The script cache. It consists of three hashes from digest to source, in a hidden database that is stored
//! with databases 1 to 15.
//!
//! A script from SCRIPT LOAD stays until SCRIPT FLUSH. Clients also rely on scripts that they have sent with
//! EVAL, but some generate a new script for each call. So of those only the most recently used are kept.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails.

use bytes::Bytes;
use quorate_proto::{Reply, ReplyWriter, Token};

use super::{Args, Done, Failure, Function, Stop, commands, hash, key};
use crate::keys::Keys;
use crate::layout::databases::location_of_scripts;

commands! {
    for Function { is_inner: true }

    /// Run a script
    RunScript => refuse {
        arity: -6, writes: true, frees: Always, added: Queues, order: Announces,
    }

    /// Begin a step of a gathered pipeline
    BeginStep => refuse {
        // Only the coordinator stores the answers of steps under ONCE, whose markers have more than their flags.
        arity: 2, added: GatheredPipelines,
        reach: Some(|words| if words.get(1).is_some_and(|step| step.len() > 1) { Reach::Everything } else { Reach::NamedKeys }),
    }

    /// Get a script's text
    FindScript => find_script {
        arity: 2, added: Queues, is_common_to_databases: true,
    }

    /// Tell which scripts are kept
    ScriptsExist => exist {
        arity: -2, added: Queues, is_common_to_databases: true,
    }

    /// Get a script's text for a client
    ShowScript => show {
        arity: 2, added: ValkeyOptions, is_common_to_databases: true,
    }

    /// Forget all scripts
    ForgetScripts => forget {
        arity: 1, writes: true, frees: Always, added: Queues, order: Plain, is_common_to_databases: true,
    }

    /// Reply with an error
    Fail => fail {
        arity: 2, added: Queues,
    }
}

/// The keys of the three hashes: scripts from SCRIPT LOAD, those recently sent with EVAL, and the older ones of
/// those.
const LOADED: &[u8] = b"loaded";
const SEEN: &[u8] = b"seen";
const SEEN_BEFORE: &[u8] = b"seen before";

/// When `SEEN` has this many scripts, it replaces `SEEN_BEFORE`.
const SEEN_MAX: i64 = 1000;

/// The first token of [`reply_to`].
pub(super) fn call(keys: &mut Keys<'_, '_>, name: &str, words: &[&[u8]]) -> Result<Option<Token>, Stop> {
    Ok(reply_to(keys, name, words)?.tokens().next())
}

/// Runs a hash command or a key command in the hidden database of scripts.
pub(super) fn reply_to(keys: &mut Keys<'_, '_>, name: &str, words: &[&[u8]]) -> Result<Reply, Stop> {
    let mut known = hash::COMMANDS.iter().chain(key::COMMANDS);
    let spec = known
        .find(|spec| spec.name == name)
        .ok_or(Failure::UNKNOWN_COMMAND)?;
    // A shard that is dedicated to one database does not have the hidden one.
    if spec.has_flag("write") && keys.databases()?.is_dedicated() {
        return Err(Failure::new(crate::layout::databases::REFUSAL).into());
    }
    let words = std::iter::once(name.as_bytes()).chain(words.iter().copied());
    let args: Vec<Bytes> = words.map(Bytes::copy_from_slice).collect();
    let selected = std::mem::replace(&mut keys.location, location_of_scripts(keys.generations.space()));
    let key_events = std::mem::take(&mut keys.key_events);
    let mut reply = ReplyWriter::default();
    let done = spec.call(keys, &Args(&args), &mut reply);
    (keys.location, keys.key_events) = (selected, key_events);
    done.map(|()| reply.finish())
}

/// Looks a field up in these hashes, in order.
pub(super) fn text_in(
    keys: &mut Keys<'_, '_>,
    hashes: &[&[u8]],
    digest: &[u8],
) -> Result<Option<Bytes>, Stop> {
    for hash in hashes {
        if let Some(Token::Bulk(source)) = call(keys, "hget", &[hash, digest])? {
            return Ok(Some(source));
        }
    }
    Ok(None)
}

/// Whether a script is stored.
pub(super) fn is_stored(keys: &mut Keys<'_, '_>, digest: &[u8]) -> Result<bool, Stop> {
    is_in(keys, &[LOADED, SEEN, SEEN_BEFORE], digest)
}

fn is_in(keys: &mut Keys<'_, '_>, hashes: &[&[u8]], digest: &[u8]) -> Result<bool, Stop> {
    for hash in hashes {
        if call(keys, "hexists", &[hash, digest])? == Some(Token::Int(1)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Looks up the source of a script.
pub(crate) fn stored_script(keys: &mut Keys<'_, '_>, digest: &[u8]) -> Result<Option<Bytes>, Stop> {
    text_in(keys, &[LOADED, SEEN, SEEN_BEFORE], digest)
}

/// Looks up the source of a script that is about to run, and marks it as recently used.
pub(crate) fn use_script(keys: &mut Keys<'_, '_>, digest: &[u8]) -> Result<Option<Bytes>, Stop> {
    if let source @ Some(_) = text_in(keys, &[LOADED, SEEN], digest)? {
        return Ok(source);
    }
    let source = text_in(keys, &[SEEN_BEFORE], digest)?;
    if let Some(source) = &source {
        keep_script(keys, digest, source, false)?;
    }
    Ok(source)
}

/// Stores a script. `is_loaded` says that it comes from SCRIPT LOAD.
pub(crate) fn keep_script(keys: &mut Keys<'_, '_>, digest: &[u8], source: &[u8], is_loaded: bool) -> Done {
    let hashes: &[&[u8]] = if is_loaded { &[LOADED] } else { &[SEEN, LOADED] };
    if is_in(keys, hashes, digest)? {
        return Ok(());
    }
    if !is_loaded && call(keys, "hlen", &[SEEN])? == Some(Token::Int(SEEN_MAX)) {
        call(keys, "rename", &[SEEN, SEEN_BEFORE])?;
    }
    call(keys, "hset", &[hashes[0], digest, source]).map(drop)
}

/// The handler of commands that only the leader runs. Replicas apply a script's effects, never the script.
pub(super) fn refuse(_: &mut Keys<'_, '_>, _: &Args<'_>, _: &mut ReplyWriter) -> Done {
    Err(Failure::new("ERR only a shard's leader runs scripts").into())
}

fn find_script(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply.bulk_or_nil(stored_script(keys, args.get(1)?)?.as_deref());
    Ok(())
}

fn show(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let source = stored_script(keys, &args.get(1)?.to_ascii_lowercase())?;
    reply.bulk(&source.ok_or(Failure::new("NOSCRIPT No matching script."))?);
    Ok(())
}

fn exist(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply.array(args.len() - 1);
    for digest in args.from(1) {
        reply.int(is_stored(keys, &digest.to_ascii_lowercase())?.into());
    }
    Ok(())
}

fn forget(keys: &mut Keys<'_, '_>, _: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    call(keys, "del", &[LOADED, SEEN, SEEN_BEFORE])?;
    reply.ok();
    Ok(())
}

fn fail(_: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply.error(args.get(1)?);
    Ok(())
}
