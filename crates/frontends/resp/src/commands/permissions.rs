//! Maps a command and its arguments to the ACL permissions that it needs: the command, its keys and its channels.
//!
//! Quorate's own commands need the permission of the closest Redis command, or one named after their subcommand.
//!
//! Codes such as IX5 name rules in `docs/internals/rules.md`.

use quorate_acl::{Channels, CheckedCommand, Denial, Rights, Space, User};
use quorate_api::survey_right;
use quorate_model_redis::commands::spec::Route;
use quorate_proto::{Subject, Topic, TopicKind};

use super::table::CommandSpec;
use super::{once, ordered};
use crate::failure::{self, Text};
use crate::wire::Args;

pub(crate) enum Refused {
    /// A missing permission, with the name of the command, key or channel.
    Denied(Denial, Vec<u8>),
    /// This option of SORT would read keys that the command does not name.
    SortOption(&'static str),
}

/// Checks that a user may run a command with these arguments.
pub(crate) fn check(user: &User, spec: &CommandSpec, args: &Args) -> Result<(), Refused> {
    let first_argument = args.iter().nth(1).unwrap_or_default();
    let mut request = CheckedCommand {
        command: spec.name,
        first_argument,
        ..CheckedCommand::default()
    };
    let subcommand;
    match spec.name {
        _ if spec.has_flag("no_auth") => return Ok(()),
        // ONCE STATUS fences a write that has not run, and reveals the answer of one that has. So it needs read and
        // write access.
        "once" if args.is(1, "status") => {
            request.keys = args.iter().skip(4).map(|key| (key, Rights::BOTH)).collect();
            if once::is_raw_status(args) {
                request.space = Space::Tikv;
            }
        }
        "once" => {
            // If there is no well-formed inner command, ONCE (the exactly-once wrapper) itself refuses the request or
            // needs no permission.
            return once::inner(args).map_or(Ok(()), |(spec, inner)| check(user, spec, &inner));
        }
        "publish" | "spublish" | "subscribe" | "ssubscribe" | "psubscribe" => {
            let most = if spec.name.ends_with("publish") {
                1
            } else {
                usize::MAX
            };
            request.channels = Channels {
                names: args.iter().skip(1).take(most).collect(),
                are_patterns: spec.name == "psubscribe",
            };
        }
        // A command that does not parse into a request is HELP, or will be refused for its syntax.
        _ if ordered::is_ordered(spec) => {
            let checked =
                ordered::body(args).map_or(Ok(()), |body| quorate_api::ordered::authorize(user, &body));
            return checked.map_err(|forbidden| Refused::Denied(forbidden.denial, forbidden.object));
        }
        // Its key specification names channels, not keys.
        "sunsubscribe" => {}
        "quorate" if args.is(1, "help") => return Ok(()),
        // Quorate's client sets its mode and order on every connection, so that needs no permission. But `single` selects
        // a database.
        "quorate" if args.is(1, "order") => return Ok(()),
        "quorate" if args.is(1, "mode") && !args.is(2, "single") => return Ok(()),
        "quorate" if args.is(1, "mode") => (request.command, request.first_argument) = ("select", b"1"),
        "quorate" if args.is(1, "reads") => request.command = "readonly",
        "quorate" if args.is(1, "archive") => request.command = "quorate|backup",
        "quorate" if args.is(1, "archives") || args.is(1, "holds") => request.command = "quorate|status",
        "quorate" if args.is(1, "etcd") => {
            let only_reads = args.is(2, "show") || args.is(2, "watches");
            request.command = if only_reads {
                "quorate|map"
            } else {
                "quorate|restore"
            };
        }
        "quorate" if args.is(1, "compact") => request.command = "quorate|store",
        // QUORATE USERS reads password hashes and creates users, so `+quorate` must not be enough. A backup only reads,
        // so it also does with ACL SAVE, which grants nothing else here, and which every release can name in a rule.
        "quorate" if args.is(1, "users") => {
            (request.command, request.first_argument) = ("acl|setuser", b"setuser");
            if args.is(2, "dump") && user.authorize(&request).is_err() {
                (request.command, request.first_argument) = ("quorate|backup", b"backup");
                check_request(user, &request)?;
                (request.command, request.first_argument) = ("acl|save", b"save");
            }
        }
        "quorate" if args.is(1, "hotkeys") || args.is(1, "slowlog") => {
            let subject = if args.is(1, "hotkeys") {
                Subject::HotKeys
            } else {
                Subject::SlowCommands
            };
            let (command, argument) = survey_right(subject);
            (request.command, request.first_argument) = (command, argument.as_bytes());
        }
        "quorate" if args.is(1, "maystop") => {
            let reserves = args.len() > 2;
            let (command, argument) = survey_right(Subject::Stop { reserves });
            (request.command, request.first_argument) = (command, argument.as_bytes());
        }
        // The previous release must be able to read the rules during a held upgrade, so they cannot name this.
        "quorate" if args.is(1, "finishupgrade") => {
            (request.command, request.first_argument) = ("quorate|store", b"store")
        }
        "quorate" => {
            subcommand = format!(
                "quorate|{}",
                failure::quoted(first_argument, 32)
                    .to_ascii_lowercase()
                    .escape_ascii()
            );
            request.command = &subcommand;
        }
        _ => {
            let found = spec.each_key(args, |at, flags| {
                request.keys.push((args.get(at), rights(spec, flags, args)))
            });
            // A command that lacks the keys that it announces will be refused as malformed.
            if found.is_none() {
                request.keys.clear();
            }
        }
    }
    check_request(user, &request)?;
    // Backup and restore read or write every key without naming any.
    let has_all_keys = match request.command {
        "quorate|backup" => user.may_read_any_key(&request),
        "quorate|restore" => user.may_write_any_key(&request),
        _ => true,
    };
    if !has_all_keys {
        return Err(Refused::Denied(Denial::Key(0), b"*".to_vec()));
    }
    match spec
        .name
        .starts_with("sort")
        .then(|| sort_pattern(args))
        .flatten()
    {
        Some(option) if !user.may_read_any_key(&request) => Err(Refused::SortOption(option)),
        _ => Ok(()),
    }
}

/// What a command needs besides [`check`] inside a transaction or a script. A command of search runs there without a look at the
/// prefixes of its index, so its user must be allowed to read all keys (IX5).
pub(crate) fn check_nested(user: &User, spec: &CommandSpec) -> Result<(), Refused> {
    let request = CheckedCommand {
        command: spec.name,
        ..CheckedCommand::default()
    };
    match spec.route {
        Route::ToIndexes if !user.may_read_any_key(&request) => {
            Err(Refused::Denied(Denial::Key(0), b"*".to_vec()))
        }
        _ => Ok(()),
    }
}

/// Redis's words for a missing permission. They name no key or channel, since errors end up in applications' logs.
pub(crate) fn explain(user: &[u8], denial: Denial, object: &[u8]) -> Text {
    match denial {
        Denial::Command | Denial::KeySpace => explain_in_full(user, denial, object),
        Denial::Key(_) => "No permissions to access a key".into(),
        Denial::Channel(_) => "No permissions to access a channel".into(),
    }
}

/// Like [`explain`], but always names the user and the object.
pub(crate) fn explain_in_full(user: &[u8], denial: Denial, object: &[u8]) -> Text {
    let (verb, what) = match denial {
        Denial::Command => ("run", "' command"),
        Denial::Key(_) => ("access", "' key"),
        Denial::Channel(_) => ("access", "' channel"),
        Denial::KeySpace => ("access", "' key space"),
    };
    let middle = format!(" has no permissions to {verb} the '");
    [
        failure::quoting("User ", user, &middle),
        failure::quoting("", object, what),
    ]
    .concat()
}

/// Whether a user may stay subscribed to a topic.
pub(crate) fn may_subscribe(user: &User, topic: &Topic) -> bool {
    let command = match topic.kind {
        TopicKind::Channel => "subscribe",
        TopicKind::Pattern => "psubscribe",
        TopicKind::Sharded => "ssubscribe",
    };
    let channels = Channels {
        names: vec![&topic.name],
        are_patterns: topic.kind == TopicKind::Pattern,
    };
    user.authorize(&CheckedCommand {
        space: Space::Redis,
        command,
        first_argument: &topic.name,
        keys: Vec::new(),
        channels,
    })
    .is_ok()
}

fn check_request(user: &User, request: &CheckedCommand<'_>) -> Result<(), Refused> {
    quorate_api::authorize(user, request)
        .map_err(|forbidden| Refused::Denied(forbidden.denial, forbidden.object))
}

fn rights(spec: &CommandSpec, flags: &str, args: &Args) -> Rights {
    let flags = spec.key_flags.map_or(flags, |of| of(args));
    Rights {
        read: flags.contains("access"),
        write: flags
            .split(' ')
            .any(|flag| matches!(flag, "insert" | "update" | "delete")),
    }
}

/// The first option of a SORT that reads other keys.
fn sort_pattern(args: &Args) -> Option<&'static str> {
    let mut at = 2;
    while at + 1 < args.len() {
        at += match &args.get(at).to_ascii_lowercase()[..] {
            b"get" => return Some("GET"),
            b"by" if args.get(at + 1).contains(&b'*') => return Some("BY"),
            b"by" | b"store" => 2,
            b"limit" => 3,
            _ => 1,
        };
    }
    None
}
