//! The subcommands of MEMORY that concern the node's process. MEMORY USAGE is a command on a key, which a shard runs.
//!
//! The data is on disk, so Redis's figures for the dataset and its overhead have no counterpart, and are left out.

use quorate_proto::Reply;

use crate::commands::{Handler, commands};
use crate::connection::{CommandContext, NodeView};
use crate::failure::Handled;
use crate::wire::Args;

const OF_EACH_NODE: &str = "nondeterministic_output request_policy:all_shards response_policy:special";

commands! {
    for Handler { group: "server", since: "4.0.0", complexity: "O(1)" }

    /// Report on the node's memory in words
    "memory|doctor" => doctor {
        arity: 2, tips: OF_EACH_NODE,
    }

    /// Show helpful text about the different subcommands
    "memory|help" => help {
        arity: 2, flags: "loading stale",
    }

    /// Tell that the allocator has no statistics to show
    "memory|malloc-stats" => allocator_stats {
        arity: 2, tips: OF_EACH_NODE,
    }

    /// Do nothing, as in a Redis without jemalloc
    "memory|purge" => purge {
        arity: 2, tips: "request_policy:all_shards response_policy:all_succeeded",
    }

    /// Show the node's memory usage
    "memory|stats" => stats {
        arity: 2, tips: OF_EACH_NODE,
    }
}

/// The resident memory of the process.
pub(super) struct Usage {
    pub(super) bytes: u64,
    pub(super) peak_bytes: u64,
}

impl Usage {
    pub(super) fn of(node: &NodeView) -> Self {
        let bytes = node.stats.memory_bytes;
        Self {
            bytes,
            peak_bytes: node.system.peak_memory_bytes().max(bytes),
        }
    }

    pub(super) fn percent_of_peak(&self) -> f64 {
        100.0 * self.bytes as f64 / self.peak_bytes.max(1) as f64
    }
}

/// MEMORY STATS
fn stats(ctx: &mut CommandContext<'_>, _: &Args) -> Handled {
    let usage = Usage::of(ctx.node);
    let stats = Reply::of(|reply| {
        reply.map(3);
        reply.bulk(b"peak.allocated");
        reply.length(usage.peak_bytes);
        reply.bulk(b"total.allocated");
        reply.length(usage.bytes);
        reply.bulk(b"peak.percentage");
        reply.double(usage.percent_of_peak());
    });
    ctx.reply(|writer| writer.reply(&stats));
    Ok(())
}

/// MEMORY DOCTOR
fn doctor(ctx: &mut CommandContext<'_>, _: &Args) -> Handled {
    let usage = Usage::of(ctx.node);
    let [now, peak, total] = [
        usage.bytes,
        usage.peak_bytes,
        ctx.node.system.total_memory_bytes(),
    ]
    .map(|bytes| bytes >> 20);
    let text = format!(
        "This node has {now} MiB resident, and had at most {peak} MiB, of the machine's {total} MiB. Its data is on \
         disk; memory holds caches, recent writes and the buffers of clients.\n"
    );
    ctx.reply(|writer| writer.verbatim(&text));
    Ok(())
}

/// MEMORY MALLOC-STATS, with the reply of a Redis without jemalloc.
fn allocator_stats(ctx: &mut CommandContext<'_>, _: &Args) -> Handled {
    ctx.reply(|writer| writer.bulk(b"Stats not supported for the current allocator"));
    Ok(())
}

/// MEMORY PURGE
fn purge(ctx: &mut CommandContext<'_>, _: &Args) -> Handled {
    ctx.reply_ok()
}

/// MEMORY HELP
fn help(ctx: &mut CommandContext<'_>, _: &Args) -> Handled {
    ctx.reply_help(
        "MEMORY",
        &[
            ("DOCTOR", "Report on this node's memory in words."),
            (
                "MALLOC-STATS",
                "Accepted; the allocator has no statistics to show.",
            ),
            ("PURGE", "Accepted; it has no effect."),
            (
                "STATS",
                "Return this node's resident memory, now and at its peak.",
            ),
            (
                "USAGE <key> [SAMPLES <count>]",
                "Estimate the bytes of <key> in one replica, from <count> elements (default: 5).",
            ),
        ],
    );
    Ok(())
}
