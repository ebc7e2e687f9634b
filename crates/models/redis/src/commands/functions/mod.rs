//! FUNCTION and its subcommands. They run in the shard that has databases 1 to 15.
//!
//! A FUNCTION command arrives under one of three internal names. The next argument is [`TO_EACH_NODE`] or
//! empty, and then comes the subcommand.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails.

mod stored;

use bytes::Bytes;
use quorate_proto::{Library, LibraryFunction, Op, Reply, ReplyWriter};

use super::dump::libraries;
use super::limits::{MATCH_STEPS_MAX, MATCH_TOO_LONG, check_reply};
use super::scripts::refuse;
use super::{Args, Done, Failure, Function, Internal, Stop, commands};
use crate::keys::Keys;
use crate::text::glob::{glob_match_within, match_rows};

pub use stored::Code;
pub(crate) use stored::{code_of_function, describe_function};

commands! {
    for Function { added: Functions }

    /// Run a function
    RunFunction => refuse {
        arity: -7, writes: true, frees: Always, order: Announces,
    }

    /// Get the libraries of functions
    FindFunctions => find {
        arity: -2, is_common_to_databases: true,
    }

    /// Add libraries
    AddLibraries => refuse {
        arity: -4, writes: true, order: Plain,
    }

    /// Remove libraries
    RemoveLibraries => remove {
        arity: -3, writes: true, frees: Always, order: Plain,
    }

    /// Tell of libraries
    ShowLibraries => show {
        arity: -3,
    }
}

/// Says that the sender is a cluster client, which repeats the command on each node. So it is no error if the
/// change was already made.
pub const TO_EACH_NODE: &str = "each";

const CODE_BYTES_MAX: usize = 4 << 20;

/// Whether a write at a shard may add or remove libraries.
#[must_use]
#[inline]
pub fn changes_libraries(op: &Op) -> bool {
    match op {
        Op::RunIn(run_in) => (run_in.run.commands.iter())
            .any(|command| Internal::of(command).is_some_and(Internal::changes_libraries)),
        Op::Prepare(prepare) => {
            let codes = stored::row_of_codes();
            prepare.changes.iter().any(|(row, _)| *row == codes)
        }
        _ => false,
    }
}

fn refusal(before: &str, word: &[u8], after: &str) -> Stop {
    Failure::from(format!(
        "ERR {before}{}{after}",
        word[..word.len().min(256)].escape_ascii()
    ))
    .into()
}

fn check_most(args: &Args<'_>, most: usize) -> Done {
    if args.len() > most {
        return Err(refusal(
            "unknown subcommand or wrong number of arguments for '",
            args.get(2)?,
            "'. Try FUNCTION HELP.",
        ));
    }
    Ok(())
}

/// What happens if a library already exists.
#[derive(Clone, Copy, PartialEq)]
enum Policy {
    Refuse,
    Keep,
    Replace,
    /// All libraries are removed first.
    Flush,
}

/// `LOAD [REPLACE] code`, `RESTORE payload [FLUSH | APPEND | REPLACE]` or `ADD payload`
fn parse_addition(args: &Args<'_>) -> Result<(Policy, Vec<Bytes>), Stop> {
    if args.is(2, "load") {
        let (code, options) = args.from(3).split_last().ok_or(Failure::SYNTAX)?;
        if let Some(unknown) = options.iter().find(|word| !word.eq_ignore_ascii_case(b"replace")) {
            return Err(refusal("Unknown option given: ", unknown, ""));
        }
        let policy = if options.is_empty() {
            Policy::Refuse
        } else {
            Policy::Replace
        };
        return Ok((policy, vec![code.clone()]));
    }
    check_most(args, 5)?;
    let policy = match args
        .from(4)
        .first()
        .map(|word| word.to_ascii_lowercase())
        .as_deref()
    {
        None if args.is(2, "add") => Policy::Keep,
        None | Some(b"append") => Policy::Refuse,
        Some(b"replace") => Policy::Replace,
        Some(b"flush") => Policy::Flush,
        Some(_) => {
            return Err(Failure::new(
                "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
            )
            .into());
        }
    };
    Ok((policy, libraries::read(args.get(3)?)?))
}

/// Runs [`Internal::AddLibraries`]. On an error the caller must discard the changes.
pub(crate) fn add(
    keys: &mut Keys<'_, '_>,
    command: &[Bytes],
    mut describe: impl FnMut(&[u8]) -> Result<Library, Vec<u8>>,
) -> Result<Reply, Stop> {
    let args = Args(command);
    let (policy, codes) = parse_addition(&args)?;
    if codes.len() > stored::LIBRARIES_MAX {
        return Err(stored::TOO_MANY.into());
    }
    if policy == Policy::Flush {
        stored::remove_all(keys)?;
    }
    let (mut added, mut names, mut bytes) = (Vec::new(), Vec::new(), 0);
    for code in codes {
        if code.len() > CODE_BYTES_MAX {
            return Err(Failure::new("ERR a library has at most 4 MiB").into());
        }
        let library = describe(&code).map_err(Failure::from)?;
        stored::count(&mut bytes, &library, &code)?;
        let quote = if args.is(2, "load") { "'" } else { "" };
        let exists = || {
            Failure::from(format!(
                "ERR Library {quote}{}{quote} already exists",
                library.name.escape_ascii()
            ))
        };
        if names.contains(&library.name) {
            return Err(exists().into());
        }
        names.push(library.name.clone());
        match stored::code(keys, &library.name)? {
            None => {}
            Some(old) if policy == Policy::Keep || old.text == code && args.is(1, TO_EACH_NODE) => continue,
            Some(_) if policy == Policy::Replace => _ = stored::remove(keys, &library.name)?,
            Some(_) => return Err(exists().into()),
        }
        added.push((library, code));
    }
    // Add them only now, since a function may move from one of the replaced libraries to another.
    stored::add(keys, added)?;
    Ok(Reply::of(|reply| match &names[..] {
        [name] if args.is(2, "load") => reply.bulk(name),
        _ => reply.ok(),
    }))
}

/// `DELETE library` or `FLUSH [ASYNC | SYNC]`
fn remove(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    check_most(args, 4)?;
    if args.is(2, "delete") {
        if !stored::remove(keys, args.get(3)?)? && !args.is(1, TO_EACH_NODE) {
            return Err(Failure::new("ERR Library not found").into());
        }
    } else if args.len() == 3 || args.is(3, "sync") || args.is(3, "async") {
        stored::remove_all(keys)?;
    } else {
        return Err(Failure::new("ERR FUNCTION FLUSH only supports SYNC|ASYNC option").into());
    }
    reply.ok();
    Ok(())
}

fn find(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply.array(2 * (args.len() - 1));
    for function in args.from(1) {
        let code = code_of_function(keys, function)?.unwrap_or_default();
        reply.bulk(&code.digest);
        reply.bulk(&code.text);
        check_reply(reply)?;
    }
    Ok(())
}

/// Writes the name of a field, whose value is to follow.
fn field<'r>(reply: &'r mut ReplyWriter, name: &str) -> &'r mut ReplyWriter {
    reply.bulk(name.as_bytes());
    reply
}

fn text_of(keys: &mut Keys<'_, '_>, library: &Library) -> Result<Bytes, Stop> {
    Ok(stored::code(keys, &library.name)?.unwrap_or_default().text)
}

fn show(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let all = stored::all(keys)?;
    if args.is(2, "list") {
        list(keys, args, &all, reply)?;
    } else if args.is(2, "dump") {
        let codes = all.iter().map(|library| text_of(keys, library));
        reply.bulk(&libraries::write(&codes.collect::<Result<Vec<_>, _>>()?));
    } else {
        reply.map(2);
        field(reply, "running_script").nil();
        field(reply, "engines").map(1);
        field(reply, "LUA").map(2);
        field(reply, "libraries_count").length(all.len() as u64);
        field(reply, "functions_count")
            .length(all.iter().map(|library| library.functions.len() as u64).sum());
    }
    Ok(())
}

/// `LIST [LIBRARYNAME pattern] [WITHCODE]`
fn list(keys: &mut Keys<'_, '_>, args: &Args<'_>, all: &[Library], reply: &mut ReplyWriter) -> Done {
    let (mut pattern, mut with_code, mut words) = (None, false, args.from(3).iter());
    while let Some(word) = words.next() {
        if !with_code && word.eq_ignore_ascii_case(b"withcode") {
            with_code = true;
        } else if pattern.is_none() && word.eq_ignore_ascii_case(b"libraryname") {
            let given = words
                .next()
                .ok_or(Failure::new("ERR library name argument was not given"))?;
            pattern = Some(given.to_ascii_lowercase());
        } else {
            return Err(refusal("Unknown argument ", word, ""));
        }
    }
    let pattern = pattern.as_deref().unwrap_or(b"*");
    let (array, mut count, mut steps) = (reply.open_array(), 0, MATCH_STEPS_MAX);
    for library in all {
        keys.txn.charge(match_rows(pattern, &library.name))?;
        if !glob_match_within(pattern, &library.name.to_ascii_lowercase(), &mut steps)
            .ok_or(MATCH_TOO_LONG)?
        {
            continue;
        }
        count += 1;
        reply.map(3 + usize::from(with_code));
        field(reply, "library_name").bulk(&library.name);
        field(reply, "engine").bulk(b"LUA");
        field(reply, "functions").array(library.functions.len());
        for function in &library.functions {
            reply.map(3);
            field(reply, "name").bulk(&function.name);
            field(reply, "description").bulk_or_nil(function.description.as_deref());
            let flags = LibraryFunction::FLAGS
                .iter()
                .enumerate()
                .filter(|(bit, _)| function.flags >> bit & 1 == 1);
            field(reply, "flags").set(flags.clone().count());
            flags.for_each(|(_, flag)| reply.status(flag));
        }
        if with_code {
            field(reply, "library_code").bulk(&text_of(keys, library)?);
        }
    }
    reply.close(array, count);
    Ok(())
}
