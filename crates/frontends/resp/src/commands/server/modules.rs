//! MODULE. Quorate loads no code, but it lists the modules whose types it has built in, because libraries look for them
//! before they send their commands.

use crate::commands::{Handler, commands};
use crate::connection::CommandContext;
use crate::failure::Handled;
use crate::wire::{Args, Writer};

commands! {
    for Handler { group: "server" }

    /// A container for module commands
    "module" {
        arity: -2, since: "4.0.0", complexity: "Depends on subcommand.",
    }

    /// Show helpful text about the different subcommands
    "module|help" => help {
        arity: 2, flags: "loading stale", since: "5.0.0", complexity: "O(1)",
    }

    /// List the modules whose types are built in
    "module|list" => list {
        arity: 2, flags: "admin noscript", tips: "nondeterministic_output_order", since: "4.0.0", complexity: "O(1)",
    }

    /// Show helpful text about the different subcommands
    "json.debug|help" => json_help {
        arity: 2, flags: "loading stale", group: "json", acl: "json", since: "8.0.0", complexity: "O(1)",
    }
}

pub(crate) struct Module {
    pub(super) name: &'static str,
    /// The group of its commands.
    pub(super) group: &'static str,
}

pub(crate) const MODULES: [Module; 3] = [
    Module {
        name: "ReJSON",
        group: "json",
    },
    Module {
        name: "bf",
        group: "bloom",
    },
    Module {
        name: "search",
        group: "search",
    },
];

/// 8.0.0, as modules write it.
pub(super) const VERSION: i64 = 80_000;

/// MODULE LIST
fn list(ctx: &mut CommandContext<'_>, _: &Args) -> Handled {
    ctx.reply(|writer| write_list(&MODULES, writer));
    Ok(())
}

/// Writes the modules as MODULE LIST and HELLO show them.
pub(crate) fn write_list(modules: &[Module], writer: &mut Writer<'_>) {
    writer.array(modules.len());
    for module in modules {
        writer.map(4);
        writer.bulk(b"name");
        writer.bulk(module.name.as_bytes());
        writer.bulk(b"ver");
        writer.int(VERSION);
        writer.bulk(b"path");
        writer.bulk(b"");
        writer.bulk(b"args");
        writer.array(0);
    }
}

/// MODULE HELP
fn help(ctx: &mut CommandContext<'_>, _: &Args) -> Handled {
    ctx.reply_help(
        "MODULE",
        &[("LIST", "Return the built-in modules. Quorate cannot load others.")],
    );
    Ok(())
}

/// JSON.DEBUG HELP
fn json_help(ctx: &mut CommandContext<'_>, _: &Args) -> Handled {
    ctx.reply_help(
        "JSON.DEBUG",
        &[(
            "MEMORY <key> [<path>]",
            "Return the stored size of each match, in bytes.",
        )],
    );
    Ok(())
}
