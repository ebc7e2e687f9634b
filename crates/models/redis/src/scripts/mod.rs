//! Scripts, with effects replication: only a shard's leader runs a script ([`run`]), on a scratch
//! transaction. The rows that it changed go into the log, and every replica applies those ([`apply`]).
//! A read-only script can be served as a [`read`] instead.
//!
//! The caller provides the interpreter ([`Runner`]).

mod call;
pub(crate) mod effects;
pub mod gathered;
mod misses;
mod scope;

use std::cell::{OnceCell, RefCell};

use bytes::Bytes;
use quorate_proto::{Answer, Feature, KeyEvents, Library, Publication, Ran, Reply, ReplyWriter, Run};
use quorate_random::{mix, scatter};
use quorate_storage::engine::{EngineError, View};

use self::effects::{SizeLimit, UPKEEP_BYTES_MAX};
use self::misses::MissedCommands;
use crate::commands::{self, Receivers, functions};
use crate::counts::KeyCounts;
use crate::error::Stop;
use crate::keys::clocks::TransactionClock;
use crate::keys::{Keys, Time};
use crate::layout::{Databases, EntryTime, Generations, Spaces, malformed, without_space};
use crate::query::Read;
use crate::txn::Txn;

pub(crate) use call::strip;
pub use call::{ScriptCall, ScriptMode, scripted, scripted_read};
pub use effects::{ENTRY_BYTES_MAX, apply};
pub use scope::{FreeSlots, Scope};

const TOO_MUCH: &[u8] =
    b"ERR what the script writes, publishes and replies has more than 64 MiB; it has changed nothing";
const NO_SCRIPT: &[u8] = b"NOSCRIPT No matching script. Please use EVAL.";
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

    /// Whether there is time for another script before those that have run are proposed.
    fn has_time(&self) -> bool;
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
    /// Counts the receivers of a message.
    pub receivers: Receivers<'a>,
    /// Collects the hits, misses and expired keys of the commands.
    pub counts: &'a RefCell<KeyCounts>,
}

/// The shard as one script sees it.
pub struct Shard<'t, 'v> {
    /// At a shard of database 0, the keys that the script may use. The caller enforces this.
    pub scope: Option<&'t Scope<'t>>,
    /// The seed of the script's random numbers.
    pub seed: u64,
    keys: Keys<'t, 'v>,
    setting: Setting<'t>,
    published_bytes: usize,
    size_limit: SizeLimit,
    is_too_much: bool,
    failure: Option<EngineError>,
    has_left: bool,
    missed: MissedCommands,
    reading: Option<&'t Reading>,
}

/// The state of commands that are served as a read.
#[derive(Default)]
struct Reading {
    /// The expired key that has ended the read, with its database.
    expired: OnceCell<(u8, Bytes)>,
}

/// Where commands run, and the state that is carried from one command to the next.
#[derive(Clone, Copy)]
pub(crate) struct Place<'c> {
    /// The selected database.
    database: u8,
    /// The keys that scripts may use at a shard; `None` at the coordinator.
    scope: Option<&'c Scope<'c>>,
    /// At the coordinator, the times of the shards.
    clock: Option<&'c TransactionClock<'c>>,
    /// Set if the commands are served as a read.
    reading: Option<&'c Reading>,
    /// Whether a script has found that it needs the coordinator, or a read has met an expired key.
    is_left: bool,
    /// This field and the next are copied to and from [`Keys`] for each command.
    own_strings_from: u64,
    upkeep_left: usize,
}

impl<'c> Place<'c> {
    pub(crate) fn cross_shard(database: u8, clock: &'c TransactionClock<'c>) -> Self {
        Self::new(database, None, Some(clock))
    }

    fn new(database: u8, scope: Option<&'c Scope<'c>>, clock: Option<&'c TransactionClock<'c>>) -> Self {
        Self {
            database,
            scope,
            clock,
            reading: None,
            is_left: false,
            own_strings_from: u64::MAX,
            upkeep_left: UPKEEP_BYTES_MAX,
        }
    }
}

impl Shard<'_, '_> {
    /// Runs a command for the script. `None` means that the script must be aborted.
    pub fn call(&mut self, args: Vec<Bytes>) -> Option<Reply> {
        // Old replicas could apply its effects, but the script would work only while this node leads.
        match commands::too_new(&args, self.setting.cluster_version) {
            Some(failure) => Some(Reply::of(|reply| reply.error(failure.text()))),
            None => self.run(args),
        }
    }

    fn run(&mut self, mut args: Vec<Bytes>) -> Option<Reply> {
        if self.reading.is_some()
            && commands::find(commands::unmarked(args.first()?)).is_some_and(|spec| spec.writes)
        {
            return Some(Reply::of(|reply| reply.error(READ_ONLY.as_bytes())));
        }
        commands::count_receivers(&mut args, self.setting.receivers);
        let (mut reply, before) = (ReplyWriter::default(), self.keys.publications.len());
        let done = self.missed.run(&mut self.keys, &args, &mut reply);
        if let (Err(Stop::Expired(key)), Some(reading)) = (&done, self.reading) {
            reading.expired.get_or_init(|| (self.keys.database, key.clone()));
            self.has_left = true;
            return None;
        }
        self.failure = done.err().map(engine_error);
        self.published_bytes += published_bytes(&self.keys.publications[before..]);
        self.is_too_much |=
            !self
                .size_limit
                .may_go_on(self.keys.txn, self.published_bytes, self.keys.upkeep_left);
        (self.failure.is_none() && !self.is_too_much).then(|| reply.finish())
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

    /// Hands the whole request over to the cross-shard coordinator. The script must be aborted, and its
    /// writes are discarded.
    pub fn leave(&mut self) {
        assert!(!self.keys.spans_shards, "the coordinator reaches every key");
        self.has_left = true;
    }

    /// The version of the cluster that is in force.
    #[must_use]
    pub fn cluster_version(&self) -> u16 {
        self.setting.cluster_version
    }

    /// The current time, which does not advance while the script runs.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.keys.now_ms()
    }

    /// The memory of what the script has written and published.
    #[must_use]
    pub fn bytes(&self) -> usize {
        effects::held_bytes(self.keys.txn) + self.published_bytes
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

fn published_bytes(publications: &[Publication]) -> usize {
    publications.iter().map(Publication::bytes).sum()
}

/// Converts the error of a write, which can only be an engine error.
fn engine_error(stop: Stop) -> EngineError {
    match stop {
        Stop::Engine(error) => error,
        Stop::Refused(_) | Stop::Expired(_) => malformed("table of scripts"),
    }
}

/// Runs commands that include scripts, and were routed by `slot`. Returns their effects and leaves `state`
/// unchanged. `None` if a script [needs the coordinator](Shard::leave).
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn run(
    state: &Txn<'_>,
    setting: Setting<'_>,
    (database, slot, free): (u8, u16, &FreeSlots),
    run: &Run,
    runner: &mut dyn Runner,
) -> Result<Option<Ran>, EngineError> {
    let mut txn = Txn::new(state);
    let scope = Scope::new(slot, run, free);
    let mut place = Place::new(database, Some(&scope), None);
    let ran = run_on(
        &mut txn,
        setting,
        &mut place,
        (database, &run.watched),
        run,
        runner,
    )?;
    let Some((reply, publications)) = ran else {
        return Ok((!place.is_left).then(|| nothing(slot, TOO_MUCH)));
    };
    let mut changes = txn.into_batch().changes;
    effects::pack(&mut changes, |row| state.get(row))?;
    if !effects::fit_an_entry(&changes, published_bytes(&publications) + reply.as_bytes().len()) {
        return Ok(Some(nothing(slot, TOO_MUCH)));
    }
    // Spaces differ between stores.
    let portable = |(row, value): (Bytes, _)| (without_space(&row), value);
    Ok(Some(Ran {
        slot,
        changes: changes.into_iter().map(portable).collect(),
        publications,
        reply,
    }))
}

/// Like [`run`], for commands that only read. They cannot remove an expired key, so they end if they meet one.
///
/// # Errors
///
/// As [`run`].
pub fn read(
    view: &dyn View,
    setting: Setting<'_>,
    (database, slot, free): (u8, u16, &FreeSlots),
    run: &Run,
    runner: &mut dyn Runner,
) -> Result<Option<Read>, EngineError> {
    let (reading, scope) = (Reading::default(), Scope::new(slot, run, free));
    let mut place = Place {
        reading: Some(&reading),
        ..Place::new(database, Some(&scope), None)
    };
    let watched = (database, &run.watched[..]);
    let ran = run_on(&mut Txn::new(view), setting, &mut place, watched, run, runner)?;
    let reply = match (reading.expired.get().cloned(), ran) {
        (Some((database, key)), _) => return Ok(Some(Read::ExpiredByWall { database, key })),
        (None, Some((reply, _))) => reply,
        (None, None) if place.is_left => return Ok(None),
        (None, None) => nothing(slot, TOO_MUCH).reply,
    };
    Ok(Some(Read::Answer(Answer::Reply(reply))))
}

/// Runs commands if the verdicts on their watched keys allow it. `None` if they exceed the size limit or need
/// the coordinator; `txn` must then be dropped.
pub(crate) fn run_on(
    txn: &mut Txn<'_>,
    setting: Setting<'_>,
    place: &mut Place<'_>,
    (watched_in, verdicts): (u8, &[(Bytes, u128)]),
    run: &Run,
    runner: &mut dyn Runner,
) -> Result<Option<(Reply, Vec<Publication>)>, EngineError> {
    if gathered::steps(run).next().is_some() {
        return run_steps(txn, setting, place, run, runner);
    }
    let (mut publications, mut reply) = (Vec::new(), ReplyWriter::default());
    let has_texts = place.database > 0 && !Databases::load(txn, setting.spaces.sessions)?.is_dedicated();
    let is_unchanged = |shard: &mut Shard<'_, '_>| {
        for (key, fingerprint) in verdicts {
            if shard.keys.fingerprint(key)? != *fingerprint {
                return Ok(Ok(false));
            }
        }
        Ok(Ok(true))
    };
    let mut watched = Place {
        database: watched_in,
        ..*place
    };
    let may_run = verdicts.is_empty()
        || step(txn, &mut publications, setting, &mut watched, 0, is_unchanged)? == Ok(true);
    if !may_run {
        reply.nil_array();
    } else if run.is_transaction {
        reply.array(run.commands.len());
    }
    // Older nodes send scripts whose seeds differ only in their low bits, which mixing in a command's index could cancel.
    let has_script = run
        .commands
        .iter()
        .any(|command| ScriptCall::of(command).is_some());
    let seed = if has_script { scatter(run.seed) } else { run.seed };
    let (mut size_limit, mut sent) = (SizeLimit::new(setting.cluster_version), 0);
    for (at, command) in run.commands.iter().enumerate().filter(|_| may_run) {
        let seed = mix(seed, at as u64);
        let replied = step(
            txn,
            &mut publications,
            setting,
            place,
            seed,
            |shard| match ScriptCall::of(command) {
                Some(call) => {
                    // A script's SELECT ends with it.
                    let selected = shard.keys.database;
                    script(shard, &call, has_texts, runner).inspect(|_| shard.keys.database = selected)
                }
                None if command
                    .first()
                    .is_some_and(|name| name == functions::ADD_LIBRARIES) =>
                {
                    add_libraries(shard, command, runner)
                }
                None => Ok(shard.run(command.clone()).ok_or_else(|| TOO_MUCH.to_vec())),
            },
        )?;
        match replied {
            Ok(replied) => reply.reply(&replied),
            Err(text) if text == TOO_MUCH && place.scope.is_none() => return Ok(None),
            Err(text) => reply.error(&text),
        }
        sent = published_bytes(&publications) + reply.len();
        if place.is_left || !size_limit.may_go_on(txn, sent, place.upkeep_left) {
            return Ok(None);
        }
    }
    Ok(size_limit
        .fits(txn, sent, place.upkeep_left)
        .then(|| (reply.finish(), publications)))
}

/// Runs the first step of a [`gathered`] pipeline, and further ones as long as they are small, stay in `place` and there is time. Returns like
/// [`run_on`].
fn run_steps(
    txn: &mut Txn<'_>,
    setting: Setting<'_>,
    place: &mut Place<'_>,
    pipeline: &Run,
    runner: &mut dyn Runner,
) -> Result<Option<(Reply, Vec<Publication>)>, EngineError> {
    let (mut replies, mut publications, mut bytes) = (Vec::new(), Vec::new(), 0);
    for (at, (marker, words)) in gathered::steps(pipeline).enumerate() {
        let alone = Run {
            keys: Vec::new(),
            commands: words.to_vec(),
            is_transaction: marker.is_transaction,
            watched: Vec::new(),
            seed: mix(pipeline.seed, at as u64),
        };
        let (mut scratch, before) = (Txn::new(txn), *place);
        let ran = run_on(
            &mut scratch,
            setting,
            place,
            (before.database, &[]),
            &alone,
            runner,
        )?;
        let size = |(reply, sent): &(Reply, Vec<Publication>)| {
            scratch.bytes() + published_bytes(sent) + reply.as_bytes().len()
        };
        let fits =
            |ran: &(Reply, _)| at == 0 || size(ran) <= gathered::BYTES_MAX && !commands::is_too_long(&ran.0);
        let Some(ran) = ran.filter(fits) else {
            if at == 0 {
                return Ok(None);
            }
            *place = before;
            break;
        };
        bytes += size(&ran);
        for (row, value) in scratch.into_batch().changes {
            txn.change(row, value);
        }
        replies.push(ran.0);
        publications.extend(ran.1);
        if bytes > gathered::BYTES_MAX || !runner.has_time() {
            break;
        }
    }
    let answer = gathered::answer(txn, setting.spaces.sessions, pipeline, &replies)?;
    Ok(Some((answer, publications)))
}

/// The effects of commands that have done nothing, and reply with an error.
#[must_use]
pub fn nothing(slot: u16, error: &[u8]) -> Ran {
    Ran {
        slot,
        changes: Vec::new(),
        publications: Vec::new(),
        reply: Reply::of(|reply| reply.error(error)),
    }
}

/// Runs `work` on a scratch transaction, and merges its effects into `txn` and `publications` unless it is
/// aborted.
fn step<T>(
    txn: &mut Txn<'_>,
    publications: &mut Vec<Publication>,
    setting: Setting<'_>,
    place: &mut Place<'_>,
    seed: u64,
    work: impl FnOnce(&mut Shard<'_, '_>) -> Result<Result<T, Vec<u8>>, Stop>,
) -> Result<Result<T, Vec<u8>>, EngineError> {
    let (mut scratch, mut generations) = (Txn::new(txn), Generations::new(setting.spaces.sessions));
    if place.scope.is_none() {
        // Replicas store the coordinator's rows as they are, so it need not follow the shards' own stage of
        // conversion.
        generations = generations.with_new_encodings(setting.cluster_version >= Feature::LargeKeys.since());
    }
    let mut keys = Keys::for_write(
        &mut scratch,
        setting.spaces.data,
        setting.time,
        &mut generations,
        seed,
    );
    if place.reading.is_some() {
        keys.time = Time::Read(setting.time.read());
    }
    keys.key_events = setting.key_events;
    keys.own_strings_from = place.own_strings_from;
    keys.upkeep_left = place.upkeep_left;
    keys.spans_shards = place.scope.is_none();
    keys.clock = place.clock;
    if place.database > 0 || keys.spans_shards {
        keys.enter(place.database)?;
    }
    let mut shard = Shard {
        scope: place.scope.filter(|_| place.database == 0),
        seed,
        keys,
        setting,
        published_bytes: 0,
        size_limit: SizeLimit::new(setting.cluster_version),
        is_too_much: false,
        failure: None,
        has_left: false,
        missed: MissedCommands::default(),
        reading: place.reading,
    };
    let done = work(&mut shard).map_err(engine_error)?;
    shard.failure.take().map_or(Ok(()), Err)?;
    (place.database, place.is_left) = (shard.keys.database, shard.has_left);
    place.own_strings_from = shard.keys.own_strings_from;
    place.upkeep_left = shard.keys.upkeep_left;
    if shard.is_too_much
        || !shard
            .size_limit
            .fits(shard.keys.txn, shard.published_bytes, place.upkeep_left)
    {
        return Ok(Err(TOO_MUCH.to_vec()));
    }
    if done.is_ok() {
        *setting.counts.borrow_mut() += shard.keys.counts;
        publications.append(&mut shard.keys.publications);
        for (row, value) in scratch.into_batch().changes {
            txn.change(row, value);
        }
    }
    Ok(done)
}

fn add_libraries(
    shard: &mut Shard<'_, '_>,
    command: &[Bytes],
    runner: &mut dyn Runner,
) -> Result<Result<Reply, Vec<u8>>, Stop> {
    match functions::add(&mut shard.keys, command, |code| runner.describe(code)) {
        Err(Stop::Refused(failure)) => Ok(Err(failure.text().to_vec())),
        added => added.map(Ok),
    }
}

fn script(
    shard: &mut Shard<'_, '_>,
    call: &ScriptCall<'_>,
    has_texts: bool,
    runner: &mut dyn Runner,
) -> Result<Result<Reply, Vec<u8>>, Stop> {
    // A read stores no text, and runs the code by which its node has found it to be read-only.
    let is_read = shard.reading.is_some();
    let has_texts = has_texts && !(is_read && call.source.is_some());
    if let Some(function) = call.function {
        let code = match call.source {
            _ if has_texts => functions::code_of_function(&mut shard.keys, function)?,
            sent => sent.map(|text| functions::Code {
                digest: call.digest.clone(),
                text: text.clone(),
            }),
        };
        return Ok(match &code {
            Some(functions::Code { digest, text }) => {
                runner.run(&ScriptCall { digest, ..*call }, text, shard)
            }
            None => Err("ERR Function not found".into()),
        });
    }
    let source = match call.source {
        Some(source) => Some(source.clone()),
        None if has_texts && is_read => commands::stored_script(&mut shard.keys, call.digest)?,
        None if has_texts => commands::use_script(&mut shard.keys, call.digest)?,
        None => None,
    };
    let Some(source) = source else {
        return Ok(Err(NO_SCRIPT.to_vec()));
    };
    if let Err(text) = runner.compile(call.digest, &source) {
        return Ok(Err(text));
    }
    if has_texts && call.source.is_some() {
        commands::keep_script(
            &mut shard.keys,
            call.digest,
            &source,
            call.mode == ScriptMode::Load,
        )?;
    }
    Ok(match call.mode {
        ScriptMode::Load | ScriptMode::Keep => Ok(Reply::of(|reply| reply.bulk(call.digest))),
        ScriptMode::Run | ScriptMode::Read => runner.run(call, &source, shard),
    })
}
