//! CONFIG, for clients that read settings when they start. Quorate itself is configured by flags and a file.

use quorate_model_redis::{DATABASES, KeyEvents, glob_match};

use super::acl;
use crate::commands::diagnosis::totals;
use crate::commands::{Handler, TO_ALL_NODES, commands, pubsub};
use crate::connection::CommandContext;
use crate::failure::{self, Failure, Handled, Text};
use crate::wire::Args;

commands! {
    for Handler { group: "server" }

    /// A container for server configuration commands
    "config" {
        arity: -2, since: "2.0.0", complexity: "Depends on subcommand.",
    }

    /// Get the values of configuration parameters
    "config|get" "parameter..." => get {
        arity: -3, flags: "admin noscript loading stale",
        since: "2.0.0", complexity: "O(N), N being the number of patterns",
    }

    /// Show helpful text about the different subcommands
    "config|help" => help {
        arity: 2, flags: "loading stale", since: "5.0.0", complexity: "O(1)",
    }

    /// Reset the stats returned by INFO
    "config|resetstat" => totals::reset {
        arity: 2, alone: true, flags: "admin noscript loading stale", tips: TO_ALL_NODES,
        since: "2.0.0", complexity: "O(1)",
    }

    /// Rewrite the configuration file with the in memory configuration
    "config|rewrite" => rewrite {
        arity: 2, flags: "admin noscript loading stale", tips: TO_ALL_NODES,
        since: "2.8.0", complexity: "O(1)",
    }

    /// Set configuration parameters to the given values
    "config|set" "parameter_value(parameter value)..." => set {
        arity: -4, flags: "admin noscript loading stale",
        tips: TO_ALL_NODES,
        since: "2.0.0", complexity: "O(1)",
    }
}

/// The settings that CONFIG GET shows as empty, whatever they are.
const HIDDEN: [&str; 3] = ["bind", "dir", "requirepass"];

/// The settings that clients ask for. Redis's durability settings get the values that come closest to the truth, which
/// is that every write is on the disks of a majority before it is acknowledged.
fn settings(ctx: &CommandContext<'_>) -> Vec<(&'static str, String)> {
    let config = &ctx.node.config;
    let mut all = vec![
        ("appendfsync", "always".into()),
        ("appendonly", "yes".into()),
        ("bind", String::new()),
        (
            "client-query-buffer-limit",
            config.wire.frame_bytes_max.to_string(),
        ),
        (
            "cluster-enabled",
            match ctx.node.mode_default {
                quorate_store::RouteMode::Proxy => "no".into(),
                quorate_store::RouteMode::Redirect => "yes".into(),
            },
        ),
        ("cluster-require-full-coverage", "no".into()),
        ("databases", DATABASES.to_string()),
        ("dir", String::new()),
        // Up to these sizes, OBJECT ENCODING names Redis's compact encodings.
        ("hash-max-listpack-entries", "512".into()),
        ("hash-max-listpack-value", "64".into()),
        ("set-max-intset-entries", "512".into()),
        ("set-max-listpack-entries", "128".into()),
        ("set-max-listpack-value", "64".into()),
        ("zset-max-listpack-entries", "128".into()),
        ("zset-max-listpack-value", "64".into()),
        ("io-threads", "1".into()),
        ("lazyfree-lazy-user-flush", "no".into()),
        ("list-max-listpack-size", "-2".into()),
        ("maxclients", config.connections_max.to_string()),
        ("maxmemory", "0".into()),
        ("maxmemory-policy", "noeviction".into()),
        ("maxmemory-samples", "5".into()),
        (
            "min-replicas-to-write",
            ctx.node.replicas_of_acknowledged().to_string(),
        ),
        ("notify-keyspace-events", ctx.node.key_events.to_string()),
        ("port", ctx.node.tcp_port.to_string()),
        ("proto-max-bulk-len", config.wire.argument_bytes_max().to_string()),
        // Every node accepts writes, whatever role cluster clients see.
        ("replica-read-only", "no".into()),
        ("requirepass", String::new()),
        ("save", String::new()),
        ("slave-read-only", "no".into()),
        ("tcp-keepalive", "300".into()),
        ("timeout", "0".into()),
        ("tls-port", "0".into()),
    ];
    let settings = ctx.node.diagnosis.settings();
    all.extend(settings.map(|setting| (setting.name, setting.get().to_string())));
    all
}

/// `CONFIG GET parameter [parameter ...]`
fn get(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let settings = settings(ctx);
    // The names are in lower case, and patterns match in any case.
    let patterns: Vec<Vec<u8>> = args.iter().skip(2).map(<[u8]>::to_ascii_lowercase).collect();
    let asked = |name: &str| {
        patterns
            .iter()
            .any(|pattern| glob_match(pattern, name.as_bytes()))
    };
    let found: Vec<_> = settings.iter().filter(|(name, _)| asked(name)).collect();
    ctx.reply(|writer| {
        writer.map(found.len());
        for (name, value) in &found {
            writer.bulk(name.as_bytes());
            writer.bulk(value.as_bytes());
        }
    });
    Ok(())
}

/// `CONFIG SET parameter value [parameter value ...]`. The settings of the slow log and the latency monitor can be set
/// together; `requirepass` and `notify-keyspace-events` only alone.
fn set(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if !args.len().is_multiple_of(2) {
        return Err(Failure::Syntax);
    }
    if args.len() == 4 && args.is(2, "requirepass") {
        return acl::require_password(ctx, args.get(3));
    }
    if args.len() == 4 && args.is(2, "notify-keyspace-events") {
        let events = KeyEvents::parse(args.get(3)).ok_or(Failure::Fixed(
            "ERR CONFIG SET failed (possibly related to argument 'notify-keyspace-events') - Invalid event class character. \
             Use 'Ag$lshzxeKEtdnaST'.",
        ))?;
        pubsub::set_key_events(ctx, events);
        return Ok(());
    }
    match set_all(args, ctx) {
        Ok(()) => ctx.reply_ok(),
        Err(text) => ctx.reply_error(&text),
    }
}

/// Changes all of the given settings, or none. A fixed setting may be given the value that it has: applications set
/// what they rely on when they start.
fn set_all(args: &Args, ctx: &CommandContext<'_>) -> Result<(), Text> {
    let current = settings(ctx);
    let (mut named, mut changes) = (Vec::new(), Vec::new());
    for at in (2..args.len()).step_by(2) {
        let (given, value) = (args.get(at), args.get(at + 1));
        let failed = |why: &str| {
            failure::quoting(
                "ERR CONFIG SET failed (possibly related to argument '",
                given,
                &format!("') - {why}"),
            )
        };
        let Some((name, holds)) = current.iter().find(|(name, _)| args.is(at, name)) else {
            return Err(failure::quoting(
                "ERR Unknown option or number of arguments for CONFIG SET - '",
                given,
                "'",
            ));
        };
        if named.contains(name) {
            return Err(failed("duplicate parameter"));
        }
        named.push(*name);
        match ctx
            .node
            .diagnosis
            .settings()
            .into_iter()
            .find(|setting| setting.name == *name)
        {
            Some(setting) => changes.push((setting, setting.parse(value).map_err(|why| failed(&why))?)),
            None if value.eq_ignore_ascii_case(holds.as_bytes()) && !HIDDEN.contains(name) => {}
            None => return Err(failed("can't set immutable config")),
        }
    }
    changes
        .into_iter()
        .for_each(|(setting, value)| setting.set(value));
    Ok(())
}

/// CONFIG REWRITE
fn rewrite(_: &mut CommandContext<'_>, _: &Args) -> Handled {
    Err(Failure::Fixed("ERR The server is running without a config file"))
}

/// CONFIG HELP
fn help(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    ctx.reply_help(
        "CONFIG",
        &[
            (
                "GET <pattern>",
                "Return parameters matching the glob-like <pattern> and their values.",
            ),
            (
                "SET <directive> <value>",
                "Set requirepass, notify-keyspace-events, slowlog-* or latency-monitor-threshold. Others take only their value.",
            ),
            (
                "RESETSTAT",
                "Reset the counters of INFO on this node, but not its metrics.",
            ),
            ("REWRITE", "Refused: there is no configuration to write back."),
        ],
    );
    Ok(())
}
