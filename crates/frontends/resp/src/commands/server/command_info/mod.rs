//! COMMAND and its subcommands: describes the command table in Redis's format. `manual` offers the same documentation
//! as Rust values, for `quorate shell`.

pub(crate) mod manual;
mod syntax;

use bytes::Bytes;
use quorate_acl::{CATEGORIES, MODULE_CATEGORIES};
use quorate_model_redis::commands::spec::{Find, KeySpec};
use quorate_model_redis::glob_match;

use super::modules::MODULES;
use crate::commands::table::{self, CommandSpec, find};
use crate::commands::{Handler, commands};
use crate::connection::CommandContext;
use crate::failure::{Failure, Handled};
use crate::wire::{Args, Writer};
use syntax::write_arguments;

commands! {
    for Handler { group: "server", acl: "connection" }

    /// Get array of Redis command details
    "command" => all {
        arity: -1, flags: "loading stale", tips: "nondeterministic_output_order",
        since: "2.8.13", complexity: "O(N), N being the number of commands",
    }

    /// Get total number of Redis commands
    "command|count" => count {
        arity: 2, flags: "loading stale", since: "2.8.13", complexity: "O(1)",
    }

    /// Get array of specific Redis command documentation
    "command|docs" "[command-name...]" => docs {
        arity: -2, flags: "loading stale", tips: "nondeterministic_output_order",
        since: "7.0.0", complexity: "O(N), N being the number of commands asked for",
    }

    /// Extract keys given a full Redis command
    "command|getkeys" "command [arg...]" => getkeys {
        arity: -3, flags: "loading stale", since: "2.8.13", complexity: "O(N), N being the number of arguments",
    }

    /// Extract keys and access flags given a full Redis command
    "command|getkeysandflags" "command [arg...]" => getkeys {
        arity: -3, flags: "loading stale", since: "7.0.0", complexity: "O(N), N being the number of arguments",
    }

    /// Show helpful text about the different subcommands
    "command|help" => help {
        arity: 2, flags: "loading stale", since: "5.0.0", complexity: "O(1)",
    }

    /// Get array of specific Redis command details, or all when no argument is given.
    "command|info" "[command-name...]" => info {
        arity: -2, flags: "loading stale", tips: "nondeterministic_output_order",
        since: "2.8.13", complexity: "O(N), N being the number of commands asked for",
    }

    /// Get an array of Redis command names
    "command|list" "[FILTERBY filterby(MODULE module-name | ACLCAT category | PATTERN pattern)]" => list {
        arity: -2, flags: "loading stale", tips: "nondeterministic_output_order",
        since: "7.0.0", complexity: "O(N), N being the number of commands",
    }
}

/// COMMAND
fn all(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    ctx.reply(write_all);
    Ok(())
}

fn write_all(writer: &mut Writer<'_>) {
    writer.array(table::all().count());
    table::all().for_each(|spec| write_info(spec, writer));
}

/// COMMAND COUNT
fn count(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    ctx.reply(|writer| writer.int(table::all().count() as i64));
    Ok(())
}

/// `COMMAND INFO [name ...]`
fn info(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    ctx.reply(|writer| {
        if args.len() == 2 {
            return write_all(writer);
        }
        writer.array(args.len() - 2);
        for name in args.iter().skip(2) {
            match find(name) {
                Some(spec) => write_info(spec, writer),
                None => writer.null(),
            }
        }
    });
    Ok(())
}

fn write_info(spec: &CommandSpec, writer: &mut Writer<'_>) {
    let (first, last, step) = spec.key_range();
    writer.array(10);
    writer.bulk(spec.name.as_bytes());
    writer.int(i64::from(spec.arity));
    write_flags(spec.flags, writer);
    writer.int(i64::from(first));
    writer.int(i64::from(last));
    writer.int(i64::from(step));
    writer.set(categories(spec).count());
    categories(spec).for_each(|category| writer.simple(&format!("@{category}")));
    writer.set(spec.tips.split_whitespace().count());
    spec.tips
        .split_whitespace()
        .for_each(|tip| writer.bulk(tip.as_bytes()));
    writer.set(spec.keys.len());
    spec.keys.iter().for_each(|keys| write_keys(keys, writer));
    // In RESP3, Redis writes an empty list of subcommands as a set, and a non-empty one as an array.
    if spec.subcommands.is_empty() {
        writer.set(0);
    } else {
        writer.array(spec.subcommands.len());
    }
    spec.subcommands
        .iter()
        .for_each(|subcommand| write_info(subcommand, writer));
}

fn categories(spec: &CommandSpec) -> impl Iterator<Item = &'static str> {
    CATEGORIES
        .into_iter()
        .chain(MODULE_CATEGORIES)
        .filter(|category| spec.is_in(category))
}

fn write_flags(flags: &str, writer: &mut Writer<'_>) {
    writer.set(flags.split_whitespace().count());
    flags.split_whitespace().for_each(|flag| writer.simple(flag));
}

/// Writes a key specification.
fn write_keys(keys: &KeySpec, writer: &mut Writer<'_>) {
    writer.map(if keys.notes.is_empty() { 3 } else { 4 });
    if !keys.notes.is_empty() {
        writer.bulk(b"notes");
        writer.bulk(keys.notes.as_bytes());
    }
    writer.bulk(b"flags");
    write_flags(keys.flags, writer);
    let range = |last, step, limit| ("range", [("lastkey", last), ("keystep", step), ("limit", limit)]);
    let (kind, numbers) = match keys.find {
        // In Redis's format the last key is relative to the first.
        Find::Range { last, step } => range(if last > 0 { last - keys.at } else { last }, step, 0),
        Find::After(_) => range(0, 1, 0),
        Find::Streams => range(-1, 1, 2),
        Find::Counted { step } => ("keynum", [("keynumidx", 0), ("firstkey", 1), ("keystep", step)]),
        Find::Unknown(_) => {
            for part in ["begin_search", "find_keys"] {
                writer.bulk(part.as_bytes());
                write_search("unknown", 0, writer);
            }
            return;
        }
    };
    write_begin(keys, writer);
    write_find(kind, &numbers, writer);
}

/// Writes `begin_search`: where the search for keys begins.
fn write_begin(keys: &KeySpec, writer: &mut Writer<'_>) {
    writer.bulk(b"begin_search");
    let find = if keys.find == Find::Streams {
        Find::After("STREAMS")
    } else {
        keys.find
    };
    if let Find::After(word) = find {
        write_search("keyword", 2, writer);
        writer.bulk(b"keyword");
        writer.bulk(word.as_bytes());
        writer.bulk(b"startfrom");
    } else {
        write_search("index", 1, writer);
        writer.bulk(b"index");
    }
    writer.int(i64::from(keys.at));
}

/// Writes `find_keys`: how the keys are found from there.
fn write_find(kind: &str, numbers: &[(&str, i32)], writer: &mut Writer<'_>) {
    writer.bulk(b"find_keys");
    write_search(kind, numbers.len(), writer);
    for (name, number) in numbers {
        writer.bulk(name.as_bytes());
        writer.int(i64::from(*number));
    }
}

/// Writes the head of a search. The caller then writes its `fields` fields.
fn write_search(kind: &str, fields: usize, writer: &mut Writer<'_>) {
    writer.map(2);
    writer.bulk(b"type");
    writer.bulk(kind.as_bytes());
    writer.bulk(b"spec");
    writer.map(fields);
}

/// `COMMAND DOCS [name ...]`
fn docs(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let named: Vec<&CommandSpec> = if args.len() == 2 {
        table::all().collect()
    } else {
        args.iter().skip(2).filter_map(find).collect()
    };
    ctx.reply(|writer| write_docs(&named, writer));
    Ok(())
}

fn write_docs(specs: &[&CommandSpec], writer: &mut Writer<'_>) {
    writer.map(specs.len());
    for spec in specs {
        let arguments = syntax::parse(spec.syntax);
        writer.bulk(spec.name.as_bytes());
        writer.map(4 + usize::from(!arguments.is_empty()) + usize::from(!spec.subcommands.is_empty()));
        for (field, text) in [
            ("summary", spec.summary),
            ("since", spec.since),
            ("group", spec.group),
            ("complexity", spec.complexity),
        ] {
            writer.bulk(field.as_bytes());
            writer.bulk(text.as_bytes());
        }
        if !arguments.is_empty() {
            writer.bulk(b"arguments");
            write_arguments(&arguments, writer);
        }
        if !spec.subcommands.is_empty() {
            writer.bulk(b"subcommands");
            write_docs(&spec.subcommands.iter().collect::<Vec<_>>(), writer);
        }
    }
}

/// `COMMAND LIST [FILTERBY (MODULE name | ACLCAT category | PATTERN pattern)]`
fn list(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let all = table::with_subcommands();
    let matching: Vec<&str> = match args.len() {
        2 => all.map(|spec| spec.name).collect(),
        5 if args.is(2, "filterby") => {
            let value = args.get(4);
            let matches: &dyn Fn(&CommandSpec) -> bool = match args.get(3).to_ascii_lowercase().as_slice() {
                b"module" => &|spec| {
                    MODULES
                        .iter()
                        .any(|module| module.group == spec.group && module.name.as_bytes() == value)
                },
                b"aclcat" => {
                    &|spec| categories(spec).any(|category| category.as_bytes().eq_ignore_ascii_case(value))
                }
                b"pattern" => &|spec| glob_match(&value.to_ascii_lowercase(), spec.name.as_bytes()),
                _ => return Err(Failure::Syntax),
            };
            all.filter(|spec| matches(spec)).map(|spec| spec.name).collect()
        }
        _ => return Err(Failure::Syntax),
    };
    ctx.reply(|writer| {
        writer.array(matching.len());
        matching.iter().for_each(|name| writer.bulk(name.as_bytes()));
    });
    Ok(())
}

/// `COMMAND GETKEYS command [arg ...]` and GETKEYSANDFLAGS
fn getkeys(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let keys = keys_of(&args.tail(2))?;
    let with_flags = args.is(1, "getkeysandflags");
    ctx.reply(|writer| {
        writer.array(keys.len());
        for (key, flags) in &keys {
            if with_flags {
                writer.array(2);
            }
            writer.bulk(key);
            if with_flags {
                write_flags(&flags.replace("variable_flags", ""), writer);
            }
        }
    });
    Ok(())
}

/// The keys of a command, each with its flags. Those of ONCE (the exactly-once wrapper) are those of its write.
fn keys_of(command: &Args) -> Result<Vec<(Bytes, &'static str)>, Failure> {
    if command.is(0, "once") && command.is(1, "status") && command.len() > 4 {
        return Ok(command
            .bytes_from(4)
            .map(|key| (key, "RW access update"))
            .collect());
    }
    let wrapped_at = if command.is(3, "ack") { 5 } else { 3 };
    let wrapped = (command.is(0, "once") && wrapped_at < command.len()).then(|| command.tail(wrapped_at));
    let command = wrapped.as_ref().unwrap_or(command);
    let spec = table::look_up(command).map_err(|_| Failure::Fixed("ERR Invalid command specified"))?;
    if spec.keys.iter().all(|keys| keys.flags == "not_key") {
        return Err(Failure::Fixed("ERR The command has no key arguments"));
    }
    if !spec.arity_fits(command.len()) {
        return Err(Failure::Fixed(
            "ERR Invalid number of arguments specified for command",
        ));
    }
    let mut keys = Vec::new();
    let found = spec.each_key(command, |at, flags| {
        keys.push((command.bytes(at), spec.key_flags.map_or(flags, |of| of(command))));
    });
    match found {
        Some(()) if !keys.is_empty() => Ok(keys),
        _ if spec.has_flag("no_mandatory_keys") => Ok(Vec::new()),
        _ => Err(Failure::Fixed("ERR Invalid arguments specified for command")),
    }
}

/// COMMAND HELP
fn help(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    ctx.reply_help(
        "COMMAND",
        &[
            ("(no subcommand)", "Return details about all commands."),
            ("COUNT", "Return the total number of commands in this server."),
            ("LIST", "Return a list of all commands in this server."),
            (
                "INFO [<command-name> ...]",
                "Return details about commands, by default all.",
            ),
            (
                "DOCS [<command-name> ...]",
                "Return documentation of commands, by default all.",
            ),
            ("GETKEYS <full-command>", "Return the keys from a full command."),
            (
                "GETKEYSANDFLAGS <full-command>",
                "Return the keys from a full command, and what it does to each.",
            ),
        ],
    );
    Ok(())
}
