//! INFO, and the small commands about the server: TIME, LASTSAVE and DEBUG.

mod keyspace;

use std::fmt::{Display, Write as _};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::LazyLock;

use quorate_proto::REDIS_VERSION;
use quorate_store::RouteMode;

use super::memory::Usage;
use super::modules;
use crate::command_stats::{self, Counter};
use crate::commands::cluster::sentinel::port;
use crate::commands::diagnosis::totals;
use crate::commands::{Handler, commands, table};
use crate::connection::CommandContext;
use crate::failure::{Failure, Handled};
use crate::wire::Args;

pub(crate) use keyspace::Keyspace;

commands! {
    for Handler { group: "server" }

    /// A container for debugging commands
    "debug" => debug {
        arity: -2, flags: "admin noscript loading stale", since: "1.0.0", complexity: "Depends on subcommand.",
    }

    /// Get information and statistics about the server
    "info" "[section...]" => info {
        arity: -1, flags: "loading stale", acl: "dangerous",
        tips: "nondeterministic_output request_policy:all_shards response_policy:special", alone: true,
        since: "1.0.0", complexity: "O(S), S being the number of shards, with the keyspace section; otherwise O(1)",
    }

    /// Return the time up to which all changes are on disk, which is always the present
    "lastsave" => last_save {
        arity: 1, flags: "loading stale fast", acl: "admin dangerous", tips: "nondeterministic_output",
        since: "1.0.0", complexity: "O(1)",
    }

    /// Return the current server time
    "time" => time {
        arity: 1, flags: "loading stale fast", tips: "nondeterministic_output", since: "2.6.0", complexity: "O(1)",
    }
}

/// The sections of INFO, in order. The keyspace section has an empty function, because its lines come from the shards.
const SECTIONS: [(&str, Section); 15] = [
    ("Server", server),
    ("Clients", clients),
    ("Memory", memory),
    ("Persistence", persistence),
    ("Stats", stats),
    ("Replication", replication),
    ("CPU", cpu),
    ("Modules", modules),
    ("Commandstats", commandstats),
    ("Errorstats", errorstats),
    ("Latencystats", latencystats),
    ("Cluster", cluster),
    (KEYSPACE, |_, _| ()),
    ("Quorate", quorate),
    ("Sentinel", sentinel),
];
const KEYSPACE: &str = "Keyspace";
/// Sections that are included only if the client names them, or asks for all.
const NOT_BY_DEFAULT: [&str; 2] = ["Commandstats", "Latencystats"];

/// 40 random digits, by which clients notice a restart.
static RUN_ID: LazyLock<String> = LazyLock::new(|| {
    let [a, b, c] = [0, 1, 2].map(|part| RandomState::new().hash_one(part));
    format!("{a:016x}{b:016x}{:08x}", c as u32)
});

/// Writes a section's lines.
type Section = fn(&mut Lines, &CommandContext<'_>);

/// Lines of INFO.
#[derive(Default)]
struct Lines(String);

impl Lines {
    fn add(&mut self, name: &str, value: impl Display) {
        // Writing to a string cannot fail.
        let _ = write!(self.0, "{name}:{value}\r\n");
    }

    /// Adds a size in bytes, and the same size in a readable form.
    fn add_bytes(&mut self, name: &str, bytes: u64) {
        self.add(name, bytes);
        let units = ["B", "K", "M", "G", "T"];
        let power = (bytes.max(1).ilog2() / 10).min(units.len() as u32 - 1);
        let number = bytes as f64 / f64::from(power * 10).exp2();
        let digits = if power == 0 { 0 } else { 2 };
        self.add(
            &format!("{name}_human"),
            format_args!("{number:.digits$}{}", units[power as usize]),
        );
    }
}

/// `INFO [section ...]`
fn info(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    match sections(ctx, args) {
        Some((text, Some(at))) => Keyspace::ask(ctx, text, at),
        Some((text, None)) => ctx.reply(|writer| writer.verbatim(&text)),
        None => {}
    }
    Ok(())
}

/// The text of INFO, and the offset at which the key counts are to be inserted. `None` if the command was postponed
/// until the other workers' counters arrive.
fn sections(ctx: &mut CommandContext<'_>, args: &Args) -> Option<(String, Option<usize>)> {
    let names = |name: &str| {
        let mut asked = args.iter().skip(1);
        asked.any(|asked| asked.eq_ignore_ascii_case(name.as_bytes()))
    };
    let all = names("all") || names("everything");
    let default = all || args.len() == 1 || names("default");
    if (default || names("stats")) && totals::postpone(ctx, args) {
        return None;
    }
    let mut lines = Lines::default();
    let mut keyspace_at = None;
    for (name, section) in SECTIONS {
        let is_given = names(name) || all || default && !NOT_BY_DEFAULT.contains(&name);
        if !is_given || !port::has_info_section(ctx.client(), name) {
            continue;
        }
        if !lines.0.is_empty() {
            lines.0.push_str("\r\n");
        }
        // Writing to a string cannot fail.
        let _ = write!(lines.0, "# {name}\r\n");
        section(&mut lines, ctx);
        if name == KEYSPACE {
            keyspace_at = Some(lines.0.len());
        }
    }
    Some((lines.0, keyspace_at))
}

fn server(lines: &mut Lines, ctx: &CommandContext<'_>) {
    let node = ctx.node;
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let mode = match ctx.routing().mode {
        _ if ctx.client().is_sentinel => "sentinel",
        RouteMode::Proxy => "standalone",
        RouteMode::Redirect => "cluster",
    };
    lines.add("redis_version", REDIS_VERSION);
    lines.add("quorate_version", node.version);
    lines.add("quorate_cluster_version", node.cluster_version);
    lines.add("quorate_cluster_version_max", quorate_proto::CLUSTER_VERSION_MAX);
    lines.add(
        "quorate_cluster_version_held",
        u8::from(node.stats.is_upgrade_held),
    );
    lines.add("redis_mode", mode);
    let system = match std::env::consts::OS {
        "linux" => "Linux",
        other => other,
    };
    let (release, machine) = (release.trim(), std::env::consts::ARCH);
    lines.add("os", format_args!("{system} {release} {machine}"));
    lines.add("arch_bits", usize::BITS);
    lines.add("process_id", node.pid);
    lines.add("run_id", &*RUN_ID);
    lines.add("tcp_port", port::tcp_port(ctx.client(), node));
    lines.add("server_time_usec", ctx.wall_ms * 1000);
    lines.add("uptime_in_seconds", node.stats.uptime_s);
    lines.add("uptime_in_days", node.stats.uptime_s / 86_400);
    lines.add("io_threads_active", 0);
}

fn clients(lines: &mut Lines, ctx: &CommandContext<'_>) {
    // The client that asks is one of them.
    lines.add("connected_clients", ctx.node.stats.connections.max(1));
    lines.add("maxclients", ctx.node.config.connections_max);
    lines.add("blocked_clients", ctx.node.stats.blocked_clients);
    lines.add("tracking_clients", ctx.node.stats.tracking_clients);
}

fn memory(lines: &mut Lines, ctx: &CommandContext<'_>) {
    let usage = Usage::of(ctx.node);
    lines.add_bytes("used_memory", usage.bytes);
    lines.add_bytes("used_memory_rss", usage.bytes);
    lines.add_bytes("used_memory_peak", usage.peak_bytes);
    lines.add(
        "used_memory_peak_perc",
        format_args!("{:.2}%", usage.percent_of_peak()),
    );
    lines.add_bytes("total_system_memory", ctx.node.system.total_memory_bytes());
    lines.add_bytes("maxmemory", 0);
    lines.add("maxmemory_policy", "noeviction");
}

/// Every acknowledged write is in the log on disk, and nothing is saved in the background.
fn persistence(lines: &mut Lines, ctx: &CommandContext<'_>) {
    lines.add("loading", 0);
    lines.add("async_loading", 0);
    lines.add("rdb_changes_since_last_save", 0);
    lines.add("rdb_bgsave_in_progress", 0);
    lines.add("rdb_last_save_time", ctx.wall_ms / 1000);
    // Redis says this before its first save too, and monitors take any other value for a failure.
    lines.add("rdb_last_bgsave_status", "ok");
    let copies = ctx.node.stats.copies;
    let age_s = |time_ms: u64| ctx.wall_ms.saturating_sub(time_ms) / 1000;
    if let Some(time_ms) = copies.backup_ms {
        lines.add("backup_age_seconds", age_s(time_ms));
    }
    if let Some(archive) = copies.archive {
        lines.add("archive_age_seconds", age_s(archive.time_ms));
        lines.add("archive_restorable", u8::from(archive.is_restorable));
    }
    lines.add("aof_enabled", 1);
    lines.add("aof_rewrite_in_progress", 0);
    lines.add("aof_last_bgrewrite_status", "ok");
    lines.add("aof_last_write_status", "ok");
}

fn stats(lines: &mut Lines, ctx: &CommandContext<'_>) {
    let stats = &ctx.node.stats;
    let kbps = |bytes_per_s: u64| format!("{:.2}", bytes_per_s as f64 / 1024.0);
    for (name, count) in ctx.client().diagnosis.totals(&ctx.node.diagnosis) {
        lines.add(name, count);
    }
    lines.add("instantaneous_ops_per_sec", stats.commands_per_s);
    lines.add("instantaneous_input_kbps", kbps(stats.client_bytes_in_per_s));
    lines.add("instantaneous_output_kbps", kbps(stats.client_bytes_out_per_s));
    lines.add("evicted_keys", 0);
}

/// Every node accepts writes, which is what "master" tells clients. Replication is per shard, so no node is a replica
/// in Redis's sense.
fn replication(lines: &mut Lines, _: &CommandContext<'_>) {
    lines.add("role", "master");
    lines.add("connected_slaves", 0);
    lines.add("master_failover_state", "no-failover");
    lines.add("master_repl_offset", 0);
}

fn cpu(lines: &mut Lines, ctx: &CommandContext<'_>) {
    let (process, thread) = ctx.node.system.cpu_times();
    for (name, seconds) in [
        ("used_cpu_sys", process.system),
        ("used_cpu_user", process.user),
        ("used_cpu_sys_children", process.system_children),
        ("used_cpu_user_children", process.user_children),
        ("used_cpu_sys_main_thread", thread.system),
        ("used_cpu_user_main_thread", thread.user),
    ] {
        lines.add(name, format_args!("{seconds:.6}"));
    }
}

fn modules(lines: &mut Lines, _: &CommandContext<'_>) {
    for module in &modules::MODULES {
        let (name, version) = (module.name, modules::VERSION);
        lines.add(
            "module",
            format_args!("name={name},ver={version},api=1,filters=0,usedby=[],using=[],options=[]"),
        );
    }
}

fn commandstats(lines: &mut Lines, _: &CommandContext<'_>) {
    for spec in table::with_subcommands() {
        let counters = [
            Counter::Calls,
            Counter::Microseconds,
            Counter::Rejected,
            Counter::Failed,
        ];
        let [calls, usec, rejected, failed] = counters.map(|counter| spec.counters().get(counter));
        let each = usec as f64 / calls.max(1) as f64;
        if calls + rejected > 0 {
            lines.add(
                &format!("cmdstat_{}", spec.name),
                format_args!(
                    "calls={calls},usec={usec},usec_per_call={each:.2},rejected_calls={rejected},failed_calls={failed}"
                ),
            );
        }
    }
}

fn errorstats(lines: &mut Lines, _: &CommandContext<'_>) {
    for (code, count) in &command_stats::errors().by_code {
        lines.add(&format!("errorstat_{code}"), format_args!("count={count}"));
    }
}

fn latencystats(lines: &mut Lines, _: &CommandContext<'_>) {
    for spec in table::with_subcommands() {
        if let Some(durations) = spec.counters().durations() {
            let [p50, p99, p999] = [0.5, 0.99, 0.999].map(|share| durations.quantile_us(share).unwrap_or(0));
            lines.add(
                &format!("latency_percentiles_usec_{}", spec.name),
                format_args!("p50={p50}.000,p99={p99}.000,p99.9={p999}.000"),
            );
        }
    }
}

fn cluster(lines: &mut Lines, ctx: &CommandContext<'_>) {
    lines.add(
        "cluster_enabled",
        u8::from(ctx.routing().mode == RouteMode::Redirect),
    );
}

fn sentinel(lines: &mut Lines, ctx: &CommandContext<'_>) {
    for (name, value) in port::info(ctx) {
        lines.add(name, value);
    }
}

fn quorate(lines: &mut Lines, ctx: &CommandContext<'_>) {
    let node = ctx.node;
    let shards = node
        .routes
        .iter()
        .chain(&node.regions)
        .filter(|route| !route.span.is_coordinator());
    let led = shards.clone().filter(|route| route.leader == Some(node.store));
    lines.add("cluster_id", node.cluster);
    lines.add("store_id", node.store);
    lines.add("stores", node.stores.len());
    lines.add("stores_up", node.stores.iter().filter(|store| store.up).count());
    lines.add("shards", shards.clone().count());
    lines.add("shards_led", led.count());
    let held = shards.filter(|route| route.stores.contains(&node.store));
    lines.add("replicas", held.count());
}

/// TIME
fn time(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    let wall_ms = ctx.wall_ms;
    ctx.reply(|writer| {
        writer.array(2);
        writer.bulk_int(wall_ms / 1000);
        writer.bulk_int(wall_ms % 1000 * 1000);
    });
    Ok(())
}

/// LASTSAVE. A write is on disk before it is acknowledged.
fn last_save(ctx: &mut CommandContext<'_>, _: &Args) -> Handled {
    let now_s = ctx.wall_ms / 1000;
    ctx.reply(|writer| writer.int(now_s.cast_signed()));
    Ok(())
}

/// DEBUG
fn debug(_: &mut CommandContext<'_>, _: &Args) -> Handled {
    Err(Failure::Fixed(
        "ERR DEBUG command not allowed: Quorate does not have it, and no setting enables it. `quorate debug` reads the data \
         of a stopped node",
    ))
}
