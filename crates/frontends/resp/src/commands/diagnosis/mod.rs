//! Tools for finding slow commands, hot keys and the clients that cause them: SLOWLOG, LATENCY, MONITOR and QUORATE
//! HOTKEYS.
//!
//! The workers of a node share one [`Diagnosis`]. Only a function call, or a command that is slow, sampled or
//! monitored, takes any of its locks.

mod hot_keys;
pub(crate) mod latency_monitor;
pub(crate) mod monitor;
mod redaction;
pub(crate) mod running_functions;
pub(crate) mod slow_log;
pub(crate) mod totals;
mod traffic;

use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use quorate_proto::{ClientsQuery, CommandSample, HotKey, SAMPLED_ONE_IN, SlowCommand, Subject, Traffic};
use quorate_random::scatter;

use super::table;
use super::transactions::TransactionState;
use crate::connection::CommandContext;
use crate::connection::routing::Routing;
use crate::failure::{Failure, Handled};
use crate::wire::{Args, parse_i64};

/// A node's slow log, latency events, hot keys, running functions and MONITOR feed.
#[derive(Debug, Default)]
pub struct Diagnosis {
    slow_log: slow_log::SlowLog,
    spikes: latency_monitor::LatencyMonitor,
    feed: monitor::Feed,
    hot_keys: Mutex<hot_keys::HotKeys>,
    traffic: Mutex<traffic::Reservoir>,
    functions: Mutex<running_functions::Calls>,
    /// The totals at the last CONFIG RESETSTAT.
    reset_at: Mutex<totals::Totals>,
}

impl Diagnosis {
    /// This node's newest slow commands, for the cluster-wide QUORATE SLOWLOG.
    #[must_use]
    pub fn slow_commands(&self) -> Vec<SlowCommand> {
        self.slow_log.newest()
    }

    /// This node's most used keys, for the cluster-wide QUORATE HOTKEYS.
    #[must_use]
    pub fn hot_keys(&self, wall_ms: u64) -> Vec<HotKey> {
        self.hot_keys.lock().hottest(wall_ms)
    }

    /// Counts the key of a sampled call of etcd's clients.
    pub fn sample_etcd_key(&self, key_space: &str, key: &[u8], wall_ms: u64) {
        self.hot_keys.lock().add_of_etcd(key_space, key, wall_ms);
    }

    /// The commands that were sampled since the last call, for the store's heartbeat.
    #[must_use]
    pub fn take_traffic(&self) -> Traffic {
        self.traffic.lock().take()
    }

    pub(crate) fn settings(&self) -> [&Setting; 3] {
        [
            &self.spikes.threshold_ms,
            &self.slow_log.threshold_us,
            &self.slow_log.length_max,
        ]
    }

    /// Counts the keys of a sampled command, and notes it for the schedulers. `earlier` is the command before it in its
    /// pipeline, if the two must take effect in their order.
    #[cold]
    pub(crate) fn sample(
        &self,
        args: &Args,
        routing: &Routing,
        transaction: &TransactionState,
        earlier: Option<CommandSample>,
        wall_ms: u64,
    ) {
        let Ok(spec) = table::resolve(args) else { return };
        if let Some(inner) = redaction::write_of_once(spec, args) {
            return self.sample(&inner, routing, transaction, earlier, wall_ms);
        }
        if let Some(sample) = traffic::describe((spec, args), transaction.last_queued(), routing) {
            self.traffic.lock().add(traffic::after(earlier, sample));
        }
        let mut left = hot_keys::KEYS_PER_SAMPLE_MAX;
        spec.each_key(args, |at, flags| {
            if left > 0 && flags != "not_key" {
                left -= 1;
                self.hot_keys.lock().add(routing.database, args.get(at), wall_ms);
            }
        });
    }
}

/// A numeric setting that CONFIG SET can change. The change is local to the node, and lost at a restart.
#[derive(Debug)]
pub(crate) struct Setting {
    pub(crate) name: &'static str,
    range: std::ops::RangeInclusive<i64>,
    value: AtomicI64,
}

impl Setting {
    #[inline]
    pub(crate) fn get(&self) -> i64 {
        self.value.load(Relaxed)
    }

    pub(crate) fn set(&self, value: i64) {
        self.value.store(value, Relaxed);
    }

    /// Parses a value and checks its range.
    pub(crate) fn parse(&self, text: &[u8]) -> Result<i64, String> {
        let value = parse_i64(text).ok_or("argument couldn't be parsed into an integer")?;
        if !self.range.contains(&value) {
            let (least, most) = (self.range.start(), self.range.end());
            return Err(format!("argument must be between {least} and {most} inclusive"));
        }
        Ok(value)
    }
}

/// The diagnostic state of one connection.
#[derive(Debug, Default)]
pub(crate) struct DiagnosisState {
    /// Picks the commands to sample. Taking every n-th would miss short connections, and could fall into step with a
    /// client's loop.
    rng_state: u64,
    /// The last command, if the next one will be sampled.
    before_sample: Option<CommandSample>,
    is_monitor: bool,
    /// The totals of all workers, for the postponed INFO or CONFIG RESETSTAT that is run again with them.
    totals: Option<Box<totals::Totals>>,
    running_function: running_functions::Reported,
}

impl DiagnosisState {
    pub(crate) fn seed(&mut self, client: u64) {
        self.rng_state = scatter(client);
    }

    /// Decides whether the keys of the next command are sampled.
    #[inline]
    pub(crate) fn samples_next(&mut self) -> bool {
        let is_sampled = self.will_sample();
        // A linear congruential generator with Knuth's multiplier.
        self.rng_state = self
            .rng_state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        is_sampled
    }

    /// What the next call of `samples_next` will say.
    #[inline]
    pub(crate) fn will_sample(&self) -> bool {
        self.rng_state <= u64::MAX / SAMPLED_ONE_IN
    }

    /// Remembers the slots of the command before a sampled one.
    #[cold]
    pub(crate) fn note_before_sample(&mut self, args: &Args, routing: &Routing) {
        let spec = table::resolve(args).ok();
        self.before_sample =
            spec.and_then(|spec| traffic::describe((spec, args), std::iter::empty(), routing));
    }

    pub(crate) fn take_before_sample(&mut self) -> Option<CommandSample> {
        self.before_sample.take()
    }

    pub(crate) fn is_monitor(&self) -> bool {
        self.is_monitor
    }

    pub(crate) fn stop_monitoring(&mut self) {
        self.is_monitor = false;
    }
}

/// QUORATE HOTKEYS, SLOWLOG and MAYSTOP: asks all nodes, and combines their answers.
pub(crate) fn survey(ctx: &mut CommandContext<'_>, args: &Args, subject: Subject) -> Handled {
    if args.len() != 2 + usize::from(subject == Subject::Stop { reserves: true }) {
        return Err(Failure::Syntax);
    }
    ctx.ask_clients(ClientsQuery::Survey(subject), true);
    Ok(())
}
