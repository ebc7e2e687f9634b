//! Runs the commands of a request that has scripts, each on a scratch transaction, and collects their effects.
//!
//! Only a shard's leader, or a *coordinator* of cross-shard transactions, runs scripts. The log gets their *effects*
//! (`Ran`): the changed rows of the storage engine, the messages and the reply. A *gathered pipeline* is several commands
//! of one connection in one request.
//!
//! Codes such as W5 name rules in `docs/internals/rules.md`.

use std::sync::Arc;

use bytes::Bytes;
use quorate_model_common::Budgeted;
use quorate_model_common::txn::{Budget, Spilling};
use quorate_proto::{Answer, Feature, Publication, Ran, Reply, ReplyWriter, Run};
use quorate_random::{mix, scatter};
use quorate_storage::claims;
use quorate_storage::engine::{Change, EngineError, View};

use super::awaited::{self, BURST_PUSHES};
use super::calls::{Recording, engine_error};
use super::effects::{self, SizeLimit};
use super::gathered;
use super::misses::MissedCommands;
use super::scope::{FreeSlots, Scope};
use super::shard::{Reading, Runner, ScriptSite, Setting, Shard, published_bytes};
use crate::commands::{self, functions};
use crate::error::Stop;
use crate::keys::{Keys, Time};
use crate::layout::spillable::is_spillable;
use crate::layout::{Databases, EncodingLevel, Generations, without_space};
use crate::query::Read;
use crate::request::{Internal, ScriptCall, ScriptMode, StepView};
use crate::txn::Txn;

pub(crate) const TOO_MUCH: &[u8] =
    b"ERR what the script writes, publishes and replies is too large; do less in each call; it has changed nothing";
const NO_SCRIPT: &[u8] = b"NOSCRIPT No matching script. Please use EVAL.";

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
    let scope = Scope::new(slot, run, free);
    let size_limit = SizeLimit::new(setting.budget, runner.bytes_max());
    let begin = ScriptSite::new(database, Some(&scope), None, size_limit);
    let (mut txn, mut place) = (Txn::new(state), begin);
    let (watched, counts) = ((database, &run.watched[..]), *setting.counts.borrow());
    let mut effects = None;
    if let Some((reply, publications)) = run_on(&mut txn, setting, &mut place, watched, run, runner)? {
        let mut changes = txn.into_batch().changes;
        effects::pack(&mut changes, |row| state.get(row))?;
        let fits = size_limit.admits_entry(&changes, published_bytes(&publications) + reply.as_bytes().len());
        effects = fits.then(|| portable(slot, changes, publications, reply));
    } else {
        drop(txn);
    }
    // The changed rows are too many for a log entry. Run the request again with its writes going to disk, and log the
    // commands that it calls instead; see `calls`.
    if let Some(temporaries) = setting.temporaries
        && (effects.is_none() && !place.is_left || place.is_too_much)
        && !(setting.is_out_of_space && setting.adds_data.get())
    {
        let (recording, mut txn) = (Recording::default(), Txn::new(state));
        let mut again = ScriptSite {
            recording: Some(&recording),
            ..begin
        };
        let spilling = Spilling {
            temporaries: Arc::clone(temporaries),
            from_bytes: 0,
        };
        txn.spill_to(spilling, is_spillable);
        txn.set_budget(Some(setting.budget));
        txn.begin_counting(is_spillable);
        let first_counts = setting.counts.replace(counts);
        runner.start_again();
        let ran = run_on(&mut txn, setting, &mut again, watched, run, runner);
        let ran = txn.end_counting(ran)?;
        (place.is_left, place.excess) = (again.is_left, ran.as_ref().err().copied());
        txn.take_spill()?;
        // The other commands of a transaction keep the effects of their first run.
        let has_others = effects.is_some() && (run.is_transaction || run.commands.len() > 1);
        if let (Ok(None), Some(error), false) = (&ran, recording.abort.get(), has_others || place.is_left) {
            effects = Some(nothing(slot, error));
        }
        if let Ok(Some((reply, publications))) = ran {
            let mut ran = portable(slot, txn.into_batch().changes, publications, reply);
            ran.changes
                .insert(0, recording.into_row(setting.time, setting.budget));
            let sent = published_bytes(&ran.publications) + ran.reply.as_bytes().len();
            if size_limit.admits_entry(&ran.changes, sent) {
                return Ok(Some(ran));
            }
        }
        setting.counts.replace(first_counts);
    }
    Ok((!place.is_left).then(|| effects.unwrap_or_else(|| refusal(slot, &place))))
}

fn portable(slot: u16, changes: Vec<Change>, publications: Vec<Publication>, reply: Reply) -> Ran {
    // The prefix of a shard's rows, its *space*, differs between stores.
    let portable = |(row, value): Change| (without_space(&row), value);
    Ran {
        slot,
        changes: changes.into_iter().map(portable).collect(),
        publications,
        reply,
    }
}

/// The effects of a request that was too large.
fn refusal(slot: u16, place: &ScriptSite<'_>) -> Ran {
    match place.excess {
        Some(excess) => nothing(slot, excess.to_string().as_bytes()),
        None => nothing(slot, TOO_MUCH),
    }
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
    let mut place = ScriptSite {
        reading: Some(&reading),
        ..ScriptSite::new(
            database,
            Some(&scope),
            None,
            SizeLimit::new(setting.budget, runner.bytes_max()),
        )
    };
    let watched = (database, &run.watched[..]);
    let ran = run_on(&mut Txn::new(view), setting, &mut place, watched, run, runner)?;
    let reply = match (reading.expired.get().cloned(), ran) {
        (Some((database, key)), _) => return Ok(Some(Read::ExpiredByWall { database, key })),
        (None, Some((reply, _))) => reply,
        (None, None) if place.is_left => return Ok(None),
        (None, None) => refusal(slot, &place).reply,
    };
    Ok(Some(Read::Answer(Answer::Reply(reply))))
}

/// Runs commands if their watched keys still have the hashes in `watched`. `None` if they exceed the size limit or need
/// the coordinator; `txn` must then be dropped.
pub(crate) fn run_on(
    txn: &mut Txn<'_>,
    setting: Setting<'_>,
    place: &mut ScriptSite<'_>,
    watched: (u8, &[(Bytes, u128)]),
    run: &Run,
    runner: &mut dyn Runner,
) -> Result<Option<(Reply, Vec<Publication>)>, EngineError> {
    if gathered::steps(run).next().is_some() {
        return run_steps(txn, setting, place, run, runner);
    }
    let whole = Atomic {
        commands: &run.commands,
        is_transaction: run.is_transaction,
        seed: run.seed,
    };
    run_atomic(txn, setting, place, watched, whole, runner)
}

/// Commands that take effect together: those of a [`Run`], or of one step of a gathered pipeline.
#[derive(Clone, Copy)]
struct Atomic<'a> {
    commands: &'a [Vec<Bytes>],
    is_transaction: bool,
    seed: u64,
}

/// Returns like [`run_on`].
fn run_atomic(
    txn: &mut Txn<'_>,
    setting: Setting<'_>,
    place: &mut ScriptSite<'_>,
    (watched_in, verdicts): (u8, &[(Bytes, u128)]),
    run: Atomic<'_>,
    runner: &mut dyn Runner,
) -> Result<Option<(Reply, Vec<Publication>)>, EngineError> {
    let (mut publications, mut reply) = (Vec::new(), ReplyWriter::default());
    // Whether this place has the stored scripts and functions, which are kept with the databases 1 to 15.
    let has_texts = place.database > 0 && !Databases::load(txn, setting.spaces.sessions)?.is_dedicated();
    let is_unchanged = |shard: &mut Shard<'_, '_>| {
        for (key, fingerprint) in verdicts {
            if shard.keys.fingerprint(key)? != *fingerprint {
                return Ok(Ok(false));
            }
        }
        Ok(Ok(true))
    };
    let mut watched = ScriptSite {
        database: watched_in,
        ..*place
    };
    let may_run = verdicts.is_empty()
        || step(txn, &mut publications, setting, &mut watched, 0, is_unchanged)? == Ok(true);
    // The check has removed an expired key. Replicas would repeat only the recorded calls, and so would keep it.
    if place.recording.is_some() && txn.change_count() > 0 {
        return Ok(None);
    }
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
    let (mut size_limit, mut sent) = (place.size_limit, 0);
    if has_script {
        size_limit = size_limit.with_long_replies();
    }
    for (at, command) in run.commands.iter().enumerate().filter(|_| may_run) {
        let (seed, published, replied) = (mix(seed, at as u64), publications.len(), reply.len());
        let done = step(
            txn,
            &mut publications,
            setting,
            place,
            seed,
            |shard| match StepView::of(command) {
                StepView::Script(call) => {
                    // A script's SELECT ends with it.
                    let selected = shard.keys.database;
                    script(shard, &call, has_texts, runner).inspect(|_| shard.keys.database = selected)
                }
                StepView::Internal(Internal::AddLibraries, _) if shard.recording.is_some() => {
                    Ok(Err(TOO_MUCH.to_vec()))
                }
                StepView::Internal(Internal::AddLibraries, _) => add_libraries(shard, command, runner),
                _ => Ok(shard.run(command.clone()).ok_or_else(|| TOO_MUCH.to_vec())),
            },
        )?;
        match done {
            Ok(own) => reply.reply(&own),
            Err(text) if place.excess.is_some() || place.recording.is_some() => {
                // The calls of a script that was aborted cannot be taken back.
                place.recording.map(|recording| recording.abort.set(text));
                return Ok(None);
            }
            Err(text) if text == TOO_MUCH && place.scope.is_none() => return Ok(None),
            Err(text) => reply.error(&text),
        }
        sent += published_bytes(&publications[published..]) + reply.len() - replied;
        if place.is_left || !size_limit.may_go_on(txn, sent, place.upkeep_left) {
            return Ok(None);
        }
    }
    Ok(size_limit
        .fits(txn, sent, place.upkeep_left)
        .then(|| (reply.finish(), publications)))
}

/// Runs the first step of a [`gathered`] pipeline, and further ones as long as they are small, stay in `place`, overtake
/// no blocked client and there is time. A long read ends it even as its first step. Returns like [`run_on`].
fn run_steps(
    txn: &mut Txn<'_>,
    setting: Setting<'_>,
    place: &mut ScriptSite<'_>,
    pipeline: &Run,
    runner: &mut dyn Runner,
) -> Result<Option<(Reply, Vec<Publication>)>, EngineError> {
    let (mut replies, mut publications, mut bytes) = (Vec::new(), Vec::new(), 0);
    let is_awaited = setting.awaited.map(|awaited| awaited.contains);
    let pushes = |words| awaited::pushes(words, is_awaited?);
    let is_burst = is_awaited.is_some()
        && gathered::steps(pipeline)
            .filter_map(|(_, words)| pushes(words))
            .sum::<usize>()
            >= BURST_PUSHES;
    let mut may_have_woken = false;
    for (at, (marker, words)) in gathered::steps(pipeline).enumerate() {
        // W5: blocked clients are served between two steps.
        if may_have_woken && !(is_burst && pushes(words).is_some()) {
            break;
        }
        let alone = Atomic {
            commands: words,
            is_transaction: marker.is_transaction,
            seed: mix(pipeline.seed, at as u64),
        };
        if place.recording.is_some() {
            let Some((reply, sent)) = run_atomic(txn, setting, place, (place.database, &[]), alone, runner)?
            else {
                return Ok(None);
            };
            (replies, publications) = (vec![reply], sent);
            break;
        }
        // Writes wait for a pipeline. A long read is better sent by itself: then it runs in the background, and can reply
        // in parts.
        let is_read = setting.cluster_version >= Feature::OrderInShards.since()
            && gathered::is_plain_read(marker, words);
        let budgeted = Budgeted::waiting(txn, gathered::READ_ROWS_MAX);
        let (mut scratch, before) = (Txn::new(if is_read { &budgeted } else { txn }), *place);
        let undo_copies = place.undo_of_copies();
        let ran = run_atomic(
            &mut scratch,
            setting,
            place,
            (before.database, &[]),
            alone,
            runner,
        );
        let ran = if budgeted.is_spent() { None } else { ran? };
        let must_run = at == 0 && !is_read;
        let size = |(reply, sent): &(Reply, Vec<Publication>)| {
            scratch.bytes() + published_bytes(sent) + reply.as_bytes().len()
        };
        let fits = |ran: &(Reply, _)| {
            must_run
                || size(ran) <= gathered::bytes_max() && !commands::is_too_long(&ran.0) && !place.is_too_much
        };
        let Some(ran) = ran.filter(fits) else {
            if must_run {
                return Ok(None);
            }
            *place = before;
            undo_copies();
            break;
        };
        bytes += size(&ran);
        may_have_woken |= is_awaited.is_some_and(|is_awaited| {
            awaited::is_changed_by(scratch.as_layer().1, is_awaited) && awaited::may_wake(words)
        });
        for (row, value) in scratch.into_batch().changes {
            txn.change(row, value);
        }
        replies.push(ran.0);
        publications.extend(ran.1);
        if bytes > gathered::bytes_max() || !runner.has_time() {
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
    place: &mut ScriptSite<'_>,
    seed: u64,
    work: impl FnOnce(&mut Shard<'_, '_>) -> Result<Result<T, Vec<u8>>, Stop>,
) -> Result<Result<T, Vec<u8>>, EngineError> {
    if place.recording.is_some() {
        return step_on(txn, publications, setting, place, seed, work);
    }
    let (mut scratch, undo_copies) = (Txn::new(txn), place.undo_of_copies());
    let room = setting.budget.bytes.saturating_sub(txn.memory_bytes() as u64);
    scratch.set_budget(Some(Budget {
        bytes: room,
        ..setting.budget
    }));
    scratch.begin_counting(|_| false);
    let done = step_on(&mut scratch, publications, setting, place, seed, work);
    let done = scratch.end_counting(done)?.unwrap_or_else(|excess| {
        place.excess = Some(excess);
        Err(TOO_MUCH.to_vec())
    });
    if done.is_ok() {
        let before = txn.memory_bytes();
        for (row, value) in scratch.into_batch().changes {
            txn.change(row, value);
        }
        claims::retain(txn.memory_bytes().saturating_sub(before) as u64);
    } else {
        undo_copies();
    }
    Ok(done)
}

fn step_on<T>(
    txn: &mut Txn<'_>,
    publications: &mut Vec<Publication>,
    setting: Setting<'_>,
    place: &mut ScriptSite<'_>,
    seed: u64,
    work: impl FnOnce(&mut Shard<'_, '_>) -> Result<Result<T, Vec<u8>>, Stop>,
) -> Result<Result<T, Vec<u8>>, EngineError> {
    let mut generations = Generations::new(setting.spaces.sessions);
    if place.scope.is_none() {
        // Replicas store the coordinator's rows as they are, so it need not follow the shards' own stage of
        // conversion.
        generations = generations.with_level(EncodingLevel::of_version(setting.cluster_version));
    }
    let mut keys = Keys::for_write(txn, setting.spaces.data, setting.time, &mut generations, seed);
    if place.reading.is_some() {
        keys.time = Time::Read(setting.time.read());
    }
    keys.key_events = setting.key_events;
    keys.own_strings_from = place.own_strings_from;
    keys.upkeep_left = place.upkeep_left;
    keys.spans_shards = place.scope.is_none();
    (keys.clock, keys.copies) = (place.clock, place.copies);
    if place.database > 0 || keys.spans_shards {
        keys.enter(place.database)?;
    }
    let mut shard = Shard {
        scope: place.scope.filter(|_| place.database == 0),
        seed,
        keys,
        setting,
        published_bytes: 0,
        size_limit: place.size_limit,
        is_too_much: false,
        failure: None,
        has_left: false,
        adds_data: false,
        missed: MissedCommands::default(),
        reading: place.reading,
        recording: place.recording,
    };
    let done = work(&mut shard).map_err(engine_error)?;
    if setting.is_out_of_space && (shard.is_too_much || shard.keys.txn.excess().is_some()) {
        // It is refused for the disk, and gets no second run.
        setting.adds_data.set(setting.adds_data.get() || shard.adds_data);
    }
    shard.failure.take().map_or(Ok(()), Err)?;
    (place.database, place.is_left) = (shard.keys.database, shard.has_left);
    place.own_strings_from = shard.keys.own_strings_from;
    place.upkeep_left = shard.keys.upkeep_left;
    if shard.is_too_much
        || !shard
            .size_limit
            .fits(shard.keys.txn, shard.published_bytes, place.upkeep_left)
    {
        place.is_too_much = true;
        return Ok(Err(TOO_MUCH.to_vec()));
    }
    if done.is_ok() {
        *setting.counts.borrow_mut() += shard.keys.counts;
        setting.adds_data.set(setting.adds_data.get() || shard.adds_data);
        publications.append(&mut shard.keys.publications);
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
    // Nor does a request that is replicated by its calls: storing the text is no call, so replicas would not repeat it.
    let is_read = shard.reading.is_some() || shard.recording.is_some();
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
