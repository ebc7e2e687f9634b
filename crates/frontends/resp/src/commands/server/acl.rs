//! ACL, and the other commands that change users: CONFIG SET requirepass and QUORATE TOKEN.
//!
//! Users belong to the cluster, not to a node: a change is replicated, and there is no ACL file.

use quorate_acl::{
    CATEGORIES, Change, DEFAULT, MODULE_CATEGORIES, PLACEHOLDER, Rules, Selector, commands_in,
};

use crate::commands::permissions::{self, Refused};
use crate::commands::{Handler, TO_ALL_NODES, commands, integer, ordered, table};
use crate::connection::auth::Success;
use crate::connection::{CommandContext, PendingAction};
use crate::failure::{self, Failure, Handled};
use crate::wire::{Args, Writer};

commands! {
    for Handler { group: "server" }

    /// A container for commands about users
    "acl" {
        arity: -2, since: "6.0.0", complexity: "Depends on subcommand.",
    }

    /// List the categories, or the commands in one
    "acl|cat" "[categoryname]" => cat {
        arity: -2, flags: "noscript loading stale", since: "6.0.0", complexity: "O(1)",
    }

    /// Delete users, and close their connections
    "acl|deluser" "username..." => deluser {
        arity: -3, flags: "admin noscript loading stale", tips: TO_ALL_NODES,
        since: "6.0.0", complexity: "O(N), N being the size of all users",
    }

    /// Tell whether a user may run a command
    "acl|dryrun" "username command [arg...]" => dryrun {
        arity: -4, flags: "admin noscript loading stale", since: "7.0.0", complexity: "O(1)",
    }

    /// Make a random password
    "acl|genpass" "[bits:int]" => genpass {
        arity: -2, flags: "noscript loading stale", since: "6.0.0", complexity: "O(1)",
    }

    /// Get a user's rules
    "acl|getuser" "username" => getuser {
        arity: 3, flags: "admin noscript loading stale",
        since: "6.0.0", complexity: "O(N), N being the number of rules",
    }

    /// Show helpful text about the different subcommands
    "acl|help" => help {
        arity: 2, flags: "loading stale", since: "6.0.0", complexity: "O(1)",
    }

    /// List all users with their rules
    "acl|list" => list {
        arity: 2, flags: "admin noscript loading stale",
        since: "6.0.0", complexity: "O(N), N being the size of all users",
    }

    /// Refused: the cluster keeps the users
    "acl|load" => no_file {
        arity: 2, flags: "admin noscript loading stale", since: "6.0.0", complexity: "O(1)",
    }

    /// List the logins and commands that this node has refused
    "acl|log" "[operation(count:int | RESET)]" => log {
        arity: -2, flags: "admin noscript loading stale", since: "6.0.0", complexity: "O(N), N being the count",
    }

    /// Refused: the cluster keeps the users
    "acl|save" => no_file {
        arity: 2, flags: "admin noscript loading stale", tips: TO_ALL_NODES,
        since: "6.0.0", complexity: "O(1)",
    }

    /// Make or change a user
    "acl|setuser" "username [rule...]" => setuser {
        arity: -3, flags: "admin noscript loading stale", tips: TO_ALL_NODES,
        since: "6.0.0", complexity: "O(N), N being the size of all users",
    }

    /// List the names of all users
    "acl|users" => users {
        arity: 2, flags: "admin noscript loading stale",
        since: "6.0.0", complexity: "O(N), N being the number of users",
    }

    /// Get the name of the connection's user
    "acl|whoami" => whoami {
        arity: 2, flags: "noscript loading stale", since: "6.0.0", complexity: "O(1)",
    }
}

const TOKEN_S_MAX: i64 = 7 * 86_400;

fn too_many_arguments(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    ctx.reply_error(&failure::malformed_subcommand("acl", args.get(1)))
}

fn write_texts<T: AsRef<[u8]>>(texts: impl ExactSizeIterator<Item = T>, writer: &mut Writer<'_>) {
    writer.array(texts.len());
    texts.for_each(|text| writer.bulk(text.as_ref()));
}

fn change(
    ctx: &mut CommandContext<'_>,
    change: Result<Change, quorate_acl::ChangeError>,
    success: Success,
) -> Handled {
    match change {
        Ok(mut change) => {
            let salt = change
                .names()
                .first()
                .and_then(|name| ctx.node.access.users.salt(name));
            if let Some(rules) = change.rules_mut() {
                rules.salt = salt;
            }
            ctx.send_change(change, success);
        }
        Err(error) => return ctx.reply_error(error.to_string().as_bytes()),
    }
    Ok(())
}

/// `ACL SETUSER username [rule ...]`
fn setuser(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let rules = Rules::new(args.get(2), args.iter().skip(3));
    if rules
        .as_ref()
        .is_ok_and(|rules| rules.cluster_version() > ctx.node.cluster_version)
    {
        return ctx.reply_error(b"ERR a rule names a command or a role that works only once all nodes run this release and the upgrade is finished");
    }
    change(ctx, rules.map(Change::Set), Success::Ok)
}

/// `ACL DELUSER username [username ...]`
fn deluser(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let names = Vec::from_iter(args.iter().skip(2).map(<[u8]>::to_vec));
    let access = &ctx.node.access;
    let is_other_user = |name: &Vec<u8>| name != DEFAULT && access.users.get(name).is_some();
    if access.trusts_certificates && access.users.default_user().is_open() && names.iter().any(is_other_user)
    {
        return Err(Failure::Fixed(
            "ERR the certificate of a deleted user would act as the default user, which has no password; give that one a \
             password first, or use ACL SETUSER <name> off",
        ));
    }
    change(ctx, Ok(Change::Delete(names)), Success::Count)
}

/// `CONFIG SET requirepass password`
pub(crate) fn require_password(ctx: &mut CommandContext<'_>, password: &[u8]) -> Handled {
    let rule = if password.is_empty() {
        b"nopass".to_vec()
    } else {
        [b">", password].concat()
    };
    let rules = Rules::new(DEFAULT, [b"resetpass", &rule[..]]);
    change(ctx, rules.map(Change::Set), Success::Ok)
}

/// `QUORATE TOKEN seconds`: creates a user that may only join nodes to the cluster, and expires after that time.
pub(crate) fn token(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if args.len() != 3 {
        return Err(Failure::Arity("quorate|token"));
    }
    let seconds = integer(args.get(2))?;
    if !(1..=TOKEN_S_MAX).contains(&seconds) {
        return Err(Failure::Fixed(
            "ERR the lifetime of a token must be from 1 to 604800 seconds",
        ));
    }
    if !ctx.node.access.needs_token {
        return Err(Failure::Fixed(
            "ERR nodes join without a token, because this one has neither --cluster-secret-file nor --tls-ca",
        ));
    }
    let (name, password) = (
        format!("join-{}", random_digits(12, ctx)?),
        random_digits(40, ctx)?,
    );
    let words = format!("on +quorate|join >{password}");
    let rules = Rules::new(name.as_bytes(), words.split(' ').map(str::as_bytes));
    let token = rules.map(|rules| Change::Token(rules, ctx.wall_ms + seconds as u64 * 1000));
    change(ctx, token, Success::Text(format!("{name}.{password}")))
}

fn random_digits(count: usize, ctx: &CommandContext<'_>) -> Result<String, Failure> {
    ctx.node.system.random_digits(count).ok_or(Failure::Fixed(
        "ERR the operating system provides no random numbers",
    ))
}

/// `ACL GENPASS [bits]`
fn genpass(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let bits = match args.len() {
        2 => 256,
        3 => integer(args.get(2))?,
        _ => return too_many_arguments(ctx, args),
    };
    if !(1..=4096).contains(&bits) {
        return Err(Failure::Fixed(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096",
        ));
    }
    let password = random_digits((bits as usize).div_ceil(4), ctx)?;
    ctx.reply(|writer| writer.bulk(password.as_bytes()));
    Ok(())
}

/// `ACL GETUSER username`
fn getuser(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    fn write_fields(selector: &Selector, writer: &mut Writer<'_>) {
        for (field, rules) in selector.fields() {
            writer.bulk(field.as_bytes());
            writer.bulk(&rules);
        }
    }
    ctx.reply(|writer| {
        let Some(user) = ctx.node.access.users.get(args.get(2)) else {
            return writer.null();
        };
        writer.map(6);
        writer.bulk(b"flags");
        writer.set(user.flags().len());
        user.flags().iter().for_each(|flag| writer.bulk(flag.as_bytes()));
        writer.bulk(b"passwords");
        write_texts(
            std::iter::repeat_n(PLACEHOLDER, user.passwords().unwrap_or(0)),
            writer,
        );
        write_fields(&user.selectors()[0], writer);
        writer.bulk(b"selectors");
        writer.array(user.selectors().len() - 1);
        for selector in &user.selectors()[1..] {
            writer.map(3);
            write_fields(selector, writer);
        }
    });
    Ok(())
}

fn list(ctx: &mut CommandContext<'_>, _: &Args) -> Handled {
    ctx.reply(|writer| write_texts(ctx.node.access.users.users().map(|user| user.describe()), writer));
    Ok(())
}

fn users(ctx: &mut CommandContext<'_>, _: &Args) -> Handled {
    ctx.reply(|writer| write_texts(ctx.node.access.users.users().map(|user| user.name()), writer));
    Ok(())
}

fn whoami(ctx: &mut CommandContext<'_>, _: &Args) -> Handled {
    let name = ctx.client().auth.user_name().to_vec();
    ctx.reply(|writer| writer.bulk(&name));
    Ok(())
}

/// `QUORATE WARNINGS`: lists this node's configuration problems, security warnings and last refusal.
pub(crate) fn warnings(ctx: &mut CommandContext<'_>) -> Handled {
    let settings = &ctx.node.settings;
    let all = [
        &settings.faults[..],
        &settings.warnings,
        &ctx.node.access.warnings,
        ctx.node.stats.refusal.as_slice(),
    ]
    .concat();
    ctx.reply(|writer| write_texts(all.iter(), writer));
    Ok(())
}

/// `ACL CAT [category]`
fn cat(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let names = match args.len() {
        2 => Some([&CATEGORIES[..], &MODULE_CATEGORIES].concat()),
        3 => std::str::from_utf8(args.get(2)).ok().and_then(commands_in),
        _ => return too_many_arguments(ctx, args),
    };
    ctx.reply(|writer| match names {
        Some(names) => write_texts(names.iter(), writer),
        None => writer.error(&failure::quoting(
            "ERR Unknown category '",
            failure::quoted(args.get(2), 128),
            "'",
        )),
    });
    Ok(())
}

/// `ACL LOG [count | RESET]`
fn log(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let most = match args.len() {
        2 => 10,
        3 if args.is(2, "reset") => {
            ctx.audit(args);
            ctx.notify(PendingAction::ResetLog);
            return ctx.reply_ok();
        }
        3 => usize::try_from(integer(args.get(2))?).unwrap_or(0),
        _ => return too_many_arguments(ctx, args),
    };
    ctx.send_pending_action(|id| PendingAction::Log { id, most });
    Ok(())
}

/// `ACL DRYRUN username command [arg ...]`
fn dryrun(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let Some(user) = ctx.node.access.users.get(args.get(2)) else {
        return ctx.reply_error(&failure::quoting("ERR User '", args.get(2), "' not found"));
    };
    let args = args.tail(3);
    let checked = match table::look_up(&args) {
        Ok(spec) if !spec.arity_fits(args.len()) => return Err(Failure::Arity(spec.name)),
        Ok(spec) => Some(permissions::check(user, spec, &args).and_then(|()| {
            let Some(Ok(body)) = ordered::is_ordered(spec).then(|| ordered::body(&args)) else {
                return Ok(());
            };
            let (access, reach) = (&ctx.node.access, quorate_api::ordered::reach(&body));
            let checked = access.authorize_reach(user, reach, ctx.node.cluster_version);
            checked.map_err(|forbidden| Refused::Denied(forbidden.denial, forbidden.object))
        })),
        Err(_) => None,
    };
    ctx.reply(|writer| match checked {
        None => writer.error(&failure::quoting("ERR Command '", args.get(0), "' not found")),
        Some(Ok(()) | Err(Refused::SortOption(_))) => writer.ok(),
        Some(Err(Refused::Denied(denial, name))) => {
            writer.bulk(&permissions::explain_in_full(user.name(), denial, &name));
        }
    });
    Ok(())
}

/// ACL LOAD and ACL SAVE. The first sentence of the error is Redis's, which tools match on.
fn no_file(_: &mut CommandContext<'_>, _: &Args) -> Handled {
    Err(Failure::Fixed(
        "ERR This Redis instance is not configured to use an ACL file. The cluster stores each change of users by itself.",
    ))
}

fn help(ctx: &mut CommandContext<'_>, _: &Args) -> Handled {
    ctx.reply_help(
        "ACL",
        &[
            ("CAT [<category>]", "List the categories, or the commands in one."),
            (
                "DELUSER <username> [<username> ...]",
                "Delete users, and close their connections.",
            ),
            (
                "DRYRUN <username> <command> [<arg> ...]",
                "Tell whether a user may run a command.",
            ),
            (
                "GENPASS [<bits>]",
                "Make a random password, of 256 bits by default.",
            ),
            ("GETUSER <username>", "Return a user's rules."),
            ("LIST", "List all users with their rules."),
            (
                "LOG [<count> | RESET]",
                "List the logins and commands that this node has refused.",
            ),
            (
                "SETUSER <username> [<rule> ...]",
                "Make or change a user, on all nodes.",
            ),
            ("USERS", "List the names of all users."),
            ("WHOAMI", "Return the name of the connection's user."),
        ],
    );
    Ok(())
}
