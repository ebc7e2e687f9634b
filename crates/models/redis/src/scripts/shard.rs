//! What a running script sees of its shard, and what the shard needs of an interpreter.
//!
//! A script runs at a shard's leader, which replicates the changed rows (key-value pairs of the storage engine). If it
//! needs keys of other shards, it *leaves*, and runs again at a *coordinator* of cross-shard transactions. A *round* is the
//! scripts that a shard runs and proposes together.
//!
//! Codes such as A13 name rules in `docs/internals/rules.md`.

use std::cell::{Cell, OnceCell, RefCell};

use bytes::Bytes;
use quorate_model_common::txn::Budget;
use quorate_proto::{CommandError, KeyEvents, Library, Publication, Reply, ReplyWriter, limits};
use quorate_storage::engine::{EngineError, Temporaries};

use super::awaited::Awaited;
use super::calls::{Recording, engine_error};
use super::effects::SizeLimit;
use super::misses::MissedCommands;
use super::scope::Scope;
use crate::commands::{self, Receivers};
use crate::counts::KeyCounts;
use crate::error::Stop;
use crate::keys::Keys;
use crate::keys::clocks::TransactionClock;
use crate::keys::deferred_copies::DeferredCopies;
use crate::layout::{EntryTime, Spaces};
use crate::request::ScriptCall;

/// The error for a write in a script that may only read.
pub const READ_ONLY: &str = "ERR Write commands are not allowed from read-only scripts.";

/// An interpreter. Its errors are the texts of error replies.
pub trait Runner {
    /// Checks the source of a script.
    ///
    /// # Errors
    ///
    /// Fails if the source does not compile.
    fn compile(&mut self, digest: &[u8], source: &[u8]) -> Result<(), Vec<u8>>;

    /// Runs the code of a library, and returns what it registers.
    ///
    /// # Errors
    ///
    /// Fails if the code raises an error or is aborted.
    fn describe(&mut self, code: &[u8]) -> Result<Library, Vec<u8>>;

    /// Runs a script or a function. An error that the script raises becomes its reply, and its writes up to
    /// then are kept, as in Redis.
    ///
    /// # Errors
    ///
    /// Fails if the script was aborted. None of its writes are kept.
    fn run(
        &mut self,
        call: &ScriptCall<'_>,
        source: &[u8],
        shard: &mut Shard<'_, '_>,
    ) -> Result<Reply, Vec<u8>>;

    /// Says that the work before a round's first script is done, and does not count towards the limit on its time.
    fn start_clock(&mut self) {}

    /// Says that the current request is about to run a second time, and that its first run counts against no limit.
    fn start_again(&mut self) {}

    /// Microseconds of work since [`Runner::start_clock`]. The leader learns from them what scripts cost.
    fn elapsed_us(&self) -> u64 {
        0
    }

    /// Whether there is time for another script before those that have run are proposed.
    fn has_time(&self) -> bool;

    /// How many bytes this node's memory allows a script to get from one command, and to write. It counts only between
    /// the limits on a [value](limits::SizeLimits::value) and on [effects](limits::SizeLimits::effects).
    fn bytes_max(&self) -> usize {
        0
    }
}

/// The environment in which the leader runs scripts.
#[derive(Clone, Copy)]
pub struct Setting<'a> {
    /// The spaces (row prefixes) of the shard's state.
    pub spaces: Spaces,
    /// The time of the log entries.
    pub time: EntryTime,
    /// Which keyspace notifications are enabled.
    pub key_events: KeyEvents,
    /// The version of the cluster that is in force.
    pub cluster_version: u16,
    /// The work and memory that each request may use (A13).
    pub budget: Budget,
    /// Set if a request that writes too many rows may be replicated by its calls instead.
    pub temporaries: Option<&'a Temporaries>,
    /// Counts the receivers of a message.
    pub receivers: Receivers<'a>,
    /// Collects the hits, misses and expired keys of the commands.
    pub counts: &'a RefCell<KeyCounts>,
    /// Is set when a command runs that a full disk refuses, unless its script is aborted or has the flag `allow-oom`.
    pub adds_data: &'a Cell<bool>,
    /// Whether such a request will be refused, so that it must not write temporary data to disk.
    pub is_out_of_space: bool,
    /// The keys on which clients are blocked; `None` if there are none.
    pub awaited: Option<Awaited<'a>>,
}

/// The shard as one script sees it.
pub struct Shard<'t, 'v> {
    /// At a shard of database 0, the keys that the script may use. The caller enforces this.
    pub scope: Option<&'t Scope<'t>>,
    /// The seed of the script's random numbers.
    pub seed: u64,
    pub(super) keys: Keys<'t, 'v>,
    pub(super) setting: Setting<'t>,
    pub(super) published_bytes: usize,
    pub(super) size_limit: SizeLimit,
    pub(super) is_too_much: bool,
    pub(super) failure: Option<EngineError>,
    pub(super) has_left: bool,
    pub(super) adds_data: bool,
    pub(super) missed: MissedCommands,
    pub(super) reading: Option<&'t Reading>,
    pub(super) recording: Option<&'t Recording>,
}

/// The state of commands that are served as a read.
#[derive(Default)]
pub(super) struct Reading {
    /// The expired key that has ended the read, with its database.
    pub(super) expired: OnceCell<(u8, Bytes)>,
}

/// Where commands run, and the state that is carried from one command to the next.
#[derive(Clone, Copy)]
pub(crate) struct ScriptSite<'c> {
    /// The selected database.
    pub(super) database: u8,
    /// The keys that scripts may use at a shard; `None` at the coordinator.
    pub(super) scope: Option<&'c Scope<'c>>,
    /// At the coordinator, the times of the shards.
    pub(super) clock: Option<&'c TransactionClock<'c>>,
    /// See [`Keys::copies`].
    pub(crate) copies: Option<&'c DeferredCopies>,
    /// Set if the commands are served as a read.
    pub(super) reading: Option<&'c Reading>,
    /// Whether a script has found that it needs the coordinator, or a read has met an expired key.
    pub(super) is_left: bool,
    /// Set if the request is replicated by its calls.
    pub(super) recording: Option<&'c Recording>,
    /// Set once the request has exceeded its budget.
    pub(crate) excess: Option<CommandError>,
    /// Set once a script or command has exceeded the size limit by itself.
    pub(super) is_too_much: bool,
    /// This field and the next are copied to and from [`Keys`] for each command.
    pub(super) own_strings_from: u64,
    pub(super) upkeep_left: usize,
    /// The limit, before anything was counted.
    pub(super) size_limit: SizeLimit,
}

impl<'c> ScriptSite<'c> {
    pub(crate) fn cross_shard(database: u8, clock: &'c TransactionClock<'c>, size_limit: SizeLimit) -> Self {
        Self::new(database, None, Some(clock), size_limit)
    }

    /// Returns a function that forgets the copies which are deferred from now on.
    pub(super) fn undo_of_copies(&self) -> impl Fn() + use<'c> {
        let before = self.copies.map(|copies| (copies, copies.len()));
        move || before.into_iter().for_each(|(copies, len)| copies.truncate(len))
    }

    pub(super) fn new(
        database: u8,
        scope: Option<&'c Scope<'c>>,
        clock: Option<&'c TransactionClock<'c>>,
        size_limit: SizeLimit,
    ) -> Self {
        Self {
            database,
            scope,
            clock,
            copies: None,
            reading: None,
            is_left: false,
            recording: None,
            excess: None,
            is_too_much: false,
            own_strings_from: u64::MAX,
            upkeep_left: limits::current().effects_upkeep,
            size_limit,
        }
    }
}

impl Shard<'_, '_> {
    /// Runs a command for the script. `None` means that the script must be aborted.
    pub fn call(&mut self, args: Vec<Bytes>) -> Option<Reply> {
        self.keys.is_in_script = true;
        match commands::refusal_for_script(&args) {
            Some(failure) => Some(Reply::of(|reply| reply.error(failure.text()))),
            // The database may have moved after the script was sent, so this does not depend on what its node expects.
            None if self.lacks_database_of(&args) => {
                self.leave();
                None
            }
            None => self.run(args),
        }
    }

    /// A number that grows while a command writes rows to disk. The time of the longest such command does not count as the script's.
    #[must_use]
    pub fn spilled_bytes(&self) -> u64 {
        self.keys.txn.spilled_bytes()
    }

    pub(super) fn run(&mut self, mut args: Vec<Bytes>) -> Option<Reply> {
        if self.reading.is_some() && commands::is_refused_in_read(&args, self.keys.is_in_script) {
            return Some(Reply::of(|reply| reply.error(READ_ONLY.as_bytes())));
        }
        if commands::is_newer_than(self.setting.cluster_version, &args) {
            return Some(Reply::of(|reply| reply.error(commands::NEEDS_UPGRADE.as_bytes())));
        }
        self.adds_data = self.adds_data || !commands::frees_space(std::slice::from_ref(&args));
        if let Some(awaited) = self.setting.awaited {
            awaited.note(std::slice::from_ref(&args));
        }
        commands::count_receivers(&mut args, self.setting.receivers);
        let allowance = if self.keys.is_in_script {
            self.size_limit.bytes_max
        } else {
            0
        };
        let (mut reply, before) = (
            ReplyWriter::with_allowance(allowance),
            self.keys.publications.len(),
        );
        let done = match self.recording {
            Some(recording) => {
                (recording.run(&mut self.keys, (&args, self.seed), &mut reply)).map_err(Stop::Engine)
            }
            None => self.missed.run(&mut self.keys, &args, &mut reply),
        };
        if let (Err(Stop::Expired(key)), Some(reading)) = (&done, self.reading) {
            reading.expired.get_or_init(|| (self.keys.database, key.clone()));
            self.has_left = true;
            return None;
        }
        self.failure = done.err().map(engine_error);
        self.published_bytes += published_bytes(&self.keys.publications[before..]);
        self.is_too_much |= !self.size_limit.may_go_on(
            self.keys.txn,
            self.published_bytes + self.recording.map_or(0, Recording::bytes),
            self.keys.upkeep_left,
        );
        (self.failure.is_none() && !self.is_too_much).then(|| reply.finish())
    }

    /// Makes a full disk accept what the script has written. Call it after a script with the flag `allow-oom`.
    pub fn allow_on_full_disk(&mut self) {
        self.adds_data = false;
    }

    /// Records that the script reads a key, so that the client's node can track it for client-side caching.
    pub fn tell_read(&mut self, client: u64, key: Bytes) {
        let read = Publication::Read { client, key };
        self.published_bytes += read.bytes();
        self.keys.publications.push(read);
    }

    /// Whether a command needs more than this shard for another reason than the keys that it names.
    #[must_use]
    pub fn is_too_narrow_for(&self, args: &[Bytes]) -> bool {
        !self.keys.spans_shards && commands::reaches_further(self.keys.database, args)
    }

    /// Whether a MOVE, COPY or SWAPDB needs another shard. If the table of databases cannot be read, the command reports that.
    fn lacks_database_of(&self, args: &[Bytes]) -> bool {
        let lacks = |pair| {
            self.keys
                .databases()
                .is_ok_and(|databases| !databases.has_all(pair))
        };
        self.keys.database > 0
            && !self.keys.spans_shards
            && commands::pair_of_databases(self.keys.database, args).is_some_and(lacks)
    }

    /// Hands the whole request over to the cross-shard coordinator. The script must be aborted, and its
    /// writes are discarded.
    pub fn leave(&mut self) {
        assert!(!self.keys.spans_shards, "the coordinator reaches every key");
        self.has_left = true;
    }

    /// The current time, which does not advance while the script runs.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.keys.now_ms()
    }

    /// The memory of what the script has published.
    #[must_use]
    pub fn published_bytes(&self) -> usize {
        self.published_bytes
    }
}

impl std::fmt::Debug for Shard<'_, '_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.keys.fmt(f)
    }
}

impl std::fmt::Debug for Setting<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Setting")
            .field("time", &self.time)
            .finish_non_exhaustive()
    }
}

pub(super) fn published_bytes(publications: &[Publication]) -> usize {
    publications.iter().map(Publication::bytes).sum()
}
