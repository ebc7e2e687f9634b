//! LATENCY: a history of the seconds in which something took longer than `latency-monitor-threshold`, and the latency
//! histograms of commands.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use parking_lot::Mutex;

use super::{Diagnosis, Setting};
use crate::commands::{Handler, commands, table};
use crate::connection::CommandContext;
use crate::failure::{self, Handled};
use crate::histogram::BOUNDS_US;
use crate::wire::Args;

commands! {
    for Handler {
        group: "server", since: "2.8.13", flags: "admin noscript loading stale", complexity: "O(1)",
        tips: "nondeterministic_output request_policy:all_nodes response_policy:special"
    }

    /// A container for latency diagnostics commands
    "latency" {
        arity: -2, flags: "", tips: "", complexity: "Depends on subcommand.",
    }

    /// Return a human readable latency analysis report
    "latency|doctor" => doctor {
        arity: 2,
    }

    /// Return a latency graph for the event
    "latency|graph" "event" => graph {
        arity: 3,
    }

    /// Show helpful text about the different subcommands
    "latency|help" => help {
        arity: 2, flags: "loading stale", tips: "",
    }

    /// Return the cumulative distribution of latencies of some or all commands
    "latency|histogram" "[command...]" => histogram {
        arity: -2, since: "7.0.0", complexity: "O(N), N being the number of commands",
    }

    /// Return timestamp-latency samples for the event
    "latency|history" "event" => history {
        arity: 3,
    }

    /// Return the latest latency samples for all events
    "latency|latest" => latest {
        arity: 2,
    }

    /// Reset latency data for one or more events
    "latency|reset" "[event...]" => reset {
        arity: -2, tips: "request_policy:all_nodes response_policy:agg_sum",
    }
}

/// The most spikes that are kept for each event, as in Redis.
const SPIKES_MAX: usize = 160;
const GRAPH_WIDTH: u64 = 50;

/// A kind of operation whose latency is monitored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LatencyEvent {
    /// A command.
    Command,
    /// A sync of the Raft log.
    LogSync,
}

impl LatencyEvent {
    /// Redis's name of the closest event.
    fn name(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::LogSync => "aof-fsync-always",
        }
    }

    fn advice(self) -> &'static str {
        match self {
            Self::Command => {
                "SLOWLOG GET shows the commands, and `quorate ctl status` whether shards lack a leader."
            }
            Self::LogSync => {
                "Writes wait for these syncs of the Raft log: the disk is slow, or busy with other work."
            }
        }
    }
}

#[derive(Debug)]
pub(super) struct LatencyMonitor {
    pub(super) threshold_ms: Setting,
    events: Mutex<BTreeMap<LatencyEvent, History>>,
}

#[derive(Clone, Debug, Default)]
struct History {
    /// Seconds since the Unix epoch, each with its longest duration in milliseconds; the oldest first.
    spikes: VecDeque<(u64, u64)>,
    longest_ms: u64,
}

impl Default for LatencyMonitor {
    fn default() -> Self {
        Self {
            threshold_ms: Setting {
                name: "latency-monitor-threshold",
                range: 0..=i64::MAX,
                value: 0.into(),
            },
            events: Mutex::default(),
        }
    }
}

impl LatencyMonitor {
    #[cold]
    fn add(&self, event: LatencyEvent, took_ms: u64, wall_s: u64) {
        let mut events = self.events.lock();
        let History { spikes, longest_ms } = events.entry(event).or_default();
        *longest_ms = took_ms.max(*longest_ms);
        match spikes.back_mut() {
            Some((at_s, ms)) if *at_s == wall_s => *ms = took_ms.max(*ms),
            _ => spikes.push_back((wall_s, took_ms)),
        }
        if spikes.len() > SPIKES_MAX {
            spikes.pop_front();
        }
    }

    fn history(&self, name: &[u8]) -> Option<History> {
        let events = self.events.lock();
        events
            .iter()
            .find(|(event, _)| event.name().as_bytes() == name)
            .map(|(_, history)| history.clone())
    }
}

impl Diagnosis {
    /// Records a duration if it reaches the threshold.
    #[inline]
    pub fn note_latency(&self, event: LatencyEvent, took_us: u64, wall_ms: u64) {
        let threshold_ms = self.spikes.threshold_ms.get().cast_unsigned();
        if threshold_ms > 0 && took_us / 1000 >= threshold_ms {
            self.spikes.add(event, took_us / 1000, wall_ms / 1000);
        }
    }
}

/// LATENCY LATEST
fn latest(ctx: &mut CommandContext<'_>, _: &Args) -> Handled {
    let events = ctx.node.diagnosis.spikes.events.lock();
    ctx.reply(|writer| {
        writer.array(events.len());
        for (event, history) in &*events {
            let (at_s, ms) = history.spikes.back().copied().unwrap_or_default();
            writer.array(4);
            writer.bulk(event.name().as_bytes());
            for number in [at_s, ms, history.longest_ms] {
                writer.int(number as i64);
            }
        }
    });
    Ok(())
}

/// LATENCY HISTORY event
fn history(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let history = ctx.node.diagnosis.spikes.history(args.get(2)).unwrap_or_default();
    ctx.reply(|writer| {
        writer.array(history.spikes.len());
        for (at_s, ms) in history.spikes {
            writer.array(2);
            writer.int(at_s as i64);
            writer.int(ms as i64);
        }
    });
    Ok(())
}

/// LATENCY GRAPH event
fn graph(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let Some(history) = ctx.node.diagnosis.spikes.history(args.get(2)) else {
        return ctx.reply_error(&failure::quoting(
            "ERR No samples available for event '",
            args.get(2),
            "'",
        ));
    };
    let lines = history.spikes.iter().map(|(at_s, ms)| {
        let bar = "#".repeat((ms * GRAPH_WIDTH).div_ceil(history.longest_ms) as usize);
        format!(
            "{:>6} s ago {ms:>6} ms {bar}\n",
            (ctx.wall_ms / 1000).saturating_sub(*at_s)
        )
    });
    let graph = String::from_iter(lines);
    ctx.reply(|writer| writer.verbatim(&graph));
    Ok(())
}

/// LATENCY DOCTOR
fn doctor(ctx: &mut CommandContext<'_>, _: &Args) -> Handled {
    let spikes = &ctx.node.diagnosis.spikes;
    let findings = String::from_iter(spikes.events.lock().iter().map(|(event, history)| {
        let (name, count, worst) = (event.name(), history.spikes.len(), history.longest_ms);
        format!(
            "{name}: {count} latency spikes, the worst of {worst} ms. {}\n",
            event.advice()
        )
    }));
    let text = match (findings.as_str(), spikes.threshold_ms.get()) {
        ("", 0) => {
            "Latency monitoring is off. CONFIG SET latency-monitor-threshold <milliseconds> turns it on.\n"
        }
        ("", _) => "This node has seen no latency spike.\n",
        (findings, _) => findings,
    };
    ctx.reply(|writer| writer.verbatim(text));
    Ok(())
}

/// `LATENCY RESET [event ...]`
fn reset(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let is_named = |name: &str| {
        args.len() == 2
            || args
                .iter()
                .skip(2)
                .any(|word| word.eq_ignore_ascii_case(name.as_bytes()))
    };
    let mut events = ctx.node.diagnosis.spikes.events.lock();
    let before = events.len();
    events.retain(|event, _| !is_named(event.name()));
    ctx.reply(|writer| writer.int((before - events.len()) as i64));
    Ok(())
}

/// `LATENCY HISTOGRAM [command ...]`
fn histogram(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let named = BTreeSet::from_iter(args.iter().skip(2).filter_map(table::find).map(|spec| spec.name));
    let is_named = |name: &str| {
        args.len() == 2
            || name
                .split('|')
                .take(1)
                .chain([name])
                .any(|name| named.contains(name))
    };
    let asked = table::with_subcommands().filter(|spec| is_named(spec.name));
    let found = Vec::from_iter(asked.filter_map(|spec| Some((spec.name, spec.counters().durations()?))));
    ctx.reply(|writer| {
        writer.map(found.len());
        for (name, durations) in found {
            writer.bulk(name.as_bytes());
            writer.map(2);
            writer.bulk(b"calls");
            writer.int(durations.count() as i64);
            writer.bulk(b"histogram_usec");
            let buckets = BOUNDS_US
                .into_iter()
                .zip(durations.counts)
                .filter(|(_, count)| *count > 0);
            writer.map(buckets.clone().count());
            let mut sum = 0;
            for (bound_us, count) in buckets {
                sum += count;
                writer.int(bound_us as i64);
                writer.int(sum as i64);
            }
        }
    });
    Ok(())
}

/// LATENCY HELP
fn help(ctx: &mut CommandContext<'_>, _: &Args) -> Handled {
    ctx.reply_help(
        "LATENCY",
        &[
            ("DOCTOR", "Describe the spikes of this node."),
            ("GRAPH <event>", "Draw the spikes of an event."),
            (
                "HISTOGRAM [<command> ...]",
                "Return the cumulative distribution of the durations of commands.",
            ),
            ("HISTORY <event>", "Return the spikes of an event."),
            ("LATEST", "Return the latest and the worst spike of each event."),
            (
                "RESET [<event> ...]",
                "Forget the spikes of these events, or of all.",
            ),
        ],
    );
    Ok(())
}
