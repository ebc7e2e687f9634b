//! The main loop of `import --follow`. The *follower* (this process, not a Raft follower) takes events from the Redis
//! masters' replication streams, and commits them to the cluster in batches until the *cutover*, which ends the import.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_client::Endpoint;

use super::batch::Batch;
use super::checkpoint::Phase;
use super::cutover::{Cutover, CutoverState};
use super::halt::Halt;
use super::monitor::Monitor;
use super::streams::Streams;
use super::target::Target;
use super::translate::Translator;
use super::{Following, Signals, expiry, source, suspects};
use crate::failure::Failure;
use crate::import::hidden;
use crate::item::Reason;
use crate::observer::{Observer, Progress};
use crate::plan::Planner;
use crate::read::replication::Event;
use crate::tally::Outcome;

/// How long a batch collects events, unless it is full earlier. Fewer and larger transactions cost the cluster less.
const LINGER: Duration = Duration::from_millis(50);
/// How often the lag is logged, and the source's topology is checked.
const REPORT_EVERY: Duration = Duration::from_secs(10);
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// Each snapshot makes the source fork, so the follower gives up after this many without having caught up.
const COPIES_MAX: u32 = 5;
/// How far ahead deadlines are withheld once the cutover is prepared. This outlasts the election of a leader.
const PREPARED_WITHHOLD_MS: i64 = 10_000;
/// Installing more deadlines than this takes over a second.
const FEW_WITHHELD: usize = 20_000;

pub(super) struct Follower<'a> {
    pub(super) target: &'a mut Target,
    pub(super) url: &'a Endpoint,
    pub(super) planner: Planner,
    pub(super) observer: Arc<dyn Observer>,
    /// The cluster's databases that are written.
    pub(super) databases: Range<u64>,
    pub(super) settings: &'a Following,
    /// How far ahead deadlines are withheld.
    pub(super) withhold_ms: i64,
    /// Once the cutover is being prepared: the latest pass over the withheld deadlines, and its number.
    pub(super) release: Option<(expiry::Release, u64)>,
    /// Whether this run has advised to prepare the cutover, or has been told to.
    pub(super) knows_of_preparing: bool,
    pub(super) signals: &'a Signals,
    pub(super) cutover: Cutover,
    pub(super) monitor: Monitor,
    /// Whether this run has warned of suspect keys.
    pub(super) has_warned_of_suspects: bool,
    /// The number of copies that were begun since the follower was last up to date.
    pub(super) copies: u32,
}

pub(super) enum End {
    CaughtUp,
    /// All that was received is applied, but the source is out of reach for this reason.
    SourceLost(String),
}

impl Follower<'_> {
    pub(super) fn run(&mut self) -> Result<End, Failure> {
        loop {
            match self.follow() {
                Ok(end) => return Ok(end),
                Err(Halt::Failed(failure)) => return Err(failure),
                Err(Halt::Diverged(why)) => {
                    // If this fails, the next run meets the same change, or the error among the last replies.
                    let _ = self.require_copy();
                    return Err(Failure::new(why));
                }
                // A new snapshot need not have all writes from before the signal, and the writers would wait for all of it.
                Err(Halt::CopyAnew(why)) if self.is_stopping() => {
                    self.require_copy()?;
                    return Err(Failure::new(why));
                }
                Err(Halt::CopyAnew(why)) if self.copies >= COPIES_MAX => {
                    return Err(Failure::new(format!(
                        "gave up after {COPIES_MAX} copies in a row: {why}"
                    )));
                }
                Err(Halt::CopyAnew(why)) => {
                    self.observer
                        .note(&format!("warning: {why}; a new copy is needed"));
                    self.require_copy()?;
                }
            }
        }
    }

    fn require_copy(&mut self) -> Result<(), Halt> {
        // A copy holds up the follower for longer than a prepared cutover allows.
        (self.withhold_ms, self.release) = (self.settings.withhold.as_millis() as i64, None);
        self.target.roll_back()?;
        (self.target.checkpoint.needs_copy, self.target.checkpoint.lag_ms) = (true, None);
        self.target.commit(Batch::default())
    }

    /// Attaches to the masters, and applies their streams for as long as they can be continued.
    fn follow(&mut self) -> Result<End, Halt> {
        if self.target.checkpoint.needs_copy {
            if let Some(end) = self.find_masters()? {
                return Ok(end);
            }
            self.copies += 1;
        }
        let (checkpoint, shape) = (&self.target.checkpoint, &self.target.cluster.shape);
        let mut streams = Streams::attach(
            self.url,
            &checkpoint.masters,
            checkpoint.needs_copy,
            shape,
            &self.observer,
        );
        let mut reported = None;
        loop {
            self.watch_peers();
            self.apply(&mut streams)?;
            if self.target.checkpoint.phase == Phase::Following
                && !self.target.checkpoint.needs_copy
                && streams.was_empty()
                && !self.is_stopping()
            {
                self.prepare_cutover()?;
            }
            let (state, text) = self.describe(&streams);
            if reported
                .is_none_or(|(last, at): (&str, Instant)| last != state || at.elapsed() >= REPORT_EVERY)
            {
                self.check_topology(&streams)?;
                if let Some(doubt) = self.target.audit()? {
                    self.observer.note(&format!("warning: {doubt}"));
                }
                self.advise_preparing()?;
                self.observer.note(&text);
                reported = Some((state, Instant::now()));
            }
            self.observer.progress(Progress::default(), text);
            match self.judge(streams.lag().is_some())? {
                CutoverState::Behind => {}
                CutoverState::CaughtUp => return Ok(End::CaughtUp),
                CutoverState::SourceLost(why) => {
                    streams.close();
                    while !streams.is_drained {
                        self.apply(&mut streams)?;
                    }
                    return Ok(End::SourceLost(why));
                }
            }
        }
    }

    fn is_stopping(&self) -> bool {
        self.signals.stop.load(Ordering::Relaxed)
    }

    /// On request, moves the horizon close and releases the deadlines beyond it. That does nearly all the work of the cutover
    /// while the source's writers still run. The price is that a follower that is held up for seconds needs a new copy.
    fn prepare_cutover(&mut self) -> Result<(), Halt> {
        let expired_ms = self.monitor.applied_until_ms;
        if self.signals.prepare.swap(false, Ordering::Relaxed) {
            self.review()?;
            self.withhold_ms = self.withhold_ms.min(PREPARED_WITHHOLD_MS);
            self.target.checkpoint.deadlines.horizon_ms = self.target.now_ms() + self.withhold_ms;
            self.release = Some((
                expiry::Release::begin(self.target, self.databases.clone(), expired_ms)?,
                1,
            ));
            self.knows_of_preparing = true;
            self.observer.note("preparing the cutover");
        }
        let Some((release, pass)) = &mut self.release else {
            return Ok(());
        };
        // Keys go on expiring, so the passes are repeated until the cutover. Many have expired during the long first one.
        if release.is_done() {
            if *pass > 1 && release.expired_ms >= expired_ms {
                return Ok(());
            }
            *pass += 1;
            *release = expiry::Release::begin(self.target, self.databases.clone(), expired_ms)?;
        }
        release.expired_ms = expired_ms;
        release.step(self.target)?;
        if release.is_done() && *pass == 2 {
            let left = expiry::count_withheld(self.target, self.databases.clone())?;
            self.observer.note(&format!(
                "prepared: the cutover has {left} deadlines left to install"
            ));
        }
        self.check_nothing_expired()
    }

    fn advise_preparing(&mut self) -> Result<(), Failure> {
        if self.knows_of_preparing || self.target.checkpoint.phase != Phase::Following {
            return Ok(());
        }
        let count = expiry::count_withheld(self.target, self.databases.clone())?;
        if count > FEW_WITHHELD {
            self.knows_of_preparing = true;
            self.observer.note(&format!(
                "the cutover would pause writers to install {count} deadlines; to shorten that, send SIGUSR1 first"
            ));
        }
        Ok(())
    }

    fn watch_peers(&mut self) {
        let (ignored, checkpoint) = (&self.settings.ignored_servers, &mut self.target.checkpoint);
        if let Some(concern) = self.monitor.poll(self.url, ignored, checkpoint) {
            self.observer.note(&format!("warning: {concern}"));
        }
    }

    fn judge(&mut self, is_connected: bool) -> Result<CutoverState, Halt> {
        if !self.is_stopping() {
            return Ok(CutoverState::Behind);
        }
        let (ignored, checkpoint) = (&self.settings.ignored_servers, &mut self.target.checkpoint);
        self.cutover.judge(self.url, ignored, checkpoint, is_connected)
    }

    /// Waits until the source can be copied, unless the import ends first.
    fn find_masters(&mut self) -> Result<Option<End>, Halt> {
        let mut last_warning = String::new();
        loop {
            self.watch_peers();
            let known = &self.target.checkpoint.masters;
            let found = source::survey(self.url, known).and_then(|found| {
                known
                    .iter()
                    .try_for_each(|master| master.check_successor(&found))?;
                Ok(found)
            });
            match found {
                Ok(mut masters) => {
                    masters.iter_mut().for_each(|master| master.offset = 0);
                    self.target.checkpoint.masters = masters;
                    return Ok(None);
                }
                Err(failure) if self.target.checkpoint.phase == Phase::Starting => return Err(failure.into()),
                Err(failure) if failure.message == last_warning => {}
                Err(failure) => {
                    self.observer.note(&format!("warning: {failure}; trying again"));
                    last_warning = failure.message;
                }
            }
            if let CutoverState::SourceLost(_) = self.judge(false)? {
                return Ok(Some(End::SourceLost(last_warning)));
            }
            std::thread::sleep(RETRY_AFTER);
            self.target.commit(Batch::default())?;
        }
    }

    /// Collects one batch, and commits it.
    fn apply(&mut self, streams: &mut Streams) -> Result<(), Halt> {
        self.advance_horizon()?;
        let (mut batch, mut has_events, begun) = (Batch::default(), false, Instant::now());
        let bytes_max = self.target.cluster.shape.bytes_max;
        // Events that need no write never fill the batch, so the time is limited even if they keep coming.
        while begun.elapsed() < 10 * LINGER
            && let Some((master, event)) = streams.next(LINGER.saturating_sub(begun.elapsed()), |bytes| {
                batch.has_room(bytes, bytes_max)
            })?
        {
            // A failover may lead to a server of another version.
            self.target.checkpoint.masters[master].has_reference_json =
                streams.replicas[master].status().master.has_reference_json;
            self.take(master, event, &mut batch)?;
            has_events = true;
        }
        let checkpoint = &mut self.target.checkpoint;
        for (master, replica) in checkpoint.masters.iter_mut().zip(&streams.replicas) {
            // The history of a promoted replica includes the old one, so the applied offset is valid under the new id.
            let status = replica.status();
            (master.addr, master.id) = (status.master.addr.clone(), status.master.id.clone());
            master.process.clone_from(&status.master.process);
        }
        checkpoint.lag_ms = streams
            .lag()
            .filter(|_| !checkpoint.needs_copy)
            .map(|lag| lag.as_millis() as u64);
        if streams.snapshots_left == 0 {
            checkpoint.phase = Phase::Following;
            if streams.was_empty() {
                self.copies = 0;
            }
        }
        if has_events || self.target.is_heartbeat_due() {
            let databases = batch.commands.iter().map(|(database, words)| {
                suspects::heir(*database, words).map_or(*database, |(destination, _)| destination)
            });
            hidden::check(databases, &self.target.cluster.shape, &self.planner.choices)?;
            for words in std::mem::take(&mut batch.functions) {
                self.send_function(&words)?;
            }
            if batch.shows_writer {
                self.cutover.note_write();
            }
            // The source counts the writes to all its databases together.
            if batch.has_removal && self.planner.choices.database.is_none() {
                self.cutover.note_removal();
            }
            self.target.commit(batch)?;
            for left_out in std::mem::take(&mut self.target.left_out) {
                self.observer.left_out(&left_out.to_string());
                self.target
                    .checkpoint
                    .tally
                    .count(Outcome::LeftOut(left_out.reason));
            }
        }
        for (master, replica) in self.target.checkpoint.masters.iter().zip(&streams.replicas) {
            replica.status().set_applied(master.offset);
        }
        if let Some(cause) = &self.target.checkpoint.suspicion
            && !std::mem::replace(&mut self.has_warned_of_suspects, true)
        {
            self.observer.note(&format!(
                "warning: {cause}; the cutover will compare such keys and copy those that differ, for which the source's \
                 user needs +@read +@connection"
            ));
        }
        self.check_nothing_expired()
    }

    pub(super) fn take(&mut self, master: usize, event: Event, batch: &mut Batch) -> Result<(), Halt> {
        if self.target.checkpoint.needs_copy && self.target.checkpoint.phase != Phase::Starting {
            // The flush below removes what other clients have written.
            self.target.begin_audit()?;
        }
        let now_ms = self.target.now_ms();
        let checkpoint = &mut self.target.checkpoint;
        let mut translator = Translator {
            planner: &self.planner,
            shape: &self.target.cluster.shape,
            observer: &*self.observer,
            master: &checkpoint.masters[master],
            now_ms,
            deadlines: &mut checkpoint.deadlines,
            tally: &mut checkpoint.tally,
            may_lack_filter: &mut checkpoint.may_lack_filter,
            suspicion: &mut checkpoint.suspicion,
            batch,
        };
        // The old copy is kept until the new one begins to arrive, since it may be all that is left of the source.
        if std::mem::take(&mut checkpoint.needs_copy)
            && std::mem::replace(&mut checkpoint.phase, Phase::Copying) != Phase::Starting
        {
            translator.flush();
            if std::mem::take(translator.tally).libraries > 0 {
                translator
                    .batch
                    .functions
                    .push(vec!["FUNCTION".into(), "FLUSH".into()]);
            }
        }
        let end = match event {
            Event::Value(item) => return translator.value(item),
            Event::SnapshotEnd(end) => end,
            Event::Transaction(items, end) => {
                items.into_iter().try_for_each(|item| translator.change(item))?;
                end
            }
        };
        let master = &mut checkpoint.masters[master];
        (master.offset, master.database) = (end.offset, end.database);
        Ok(())
    }

    fn send_function(&mut self, words: &[Bytes]) -> Result<(), Failure> {
        let action = words
            .get(1)
            .map(|word| word.to_ascii_uppercase())
            .unwrap_or_default();
        let outcome = match self.target.send(words)? {
            None if action == b"LOAD" || action == b"RESTORE" => Outcome::Library,
            Some(why) if why != "ERR Library not found" => {
                self.observer
                    .left_out(&format!("FUNCTION {}: {why}", action.escape_ascii()));
                Outcome::LeftOut(Reason::Function)
            }
            _ => return Ok(()),
        };
        self.target.checkpoint.tally.count(outcome);
        Ok(())
    }

    fn advance_horizon(&mut self) -> Result<(), Halt> {
        self.check_nothing_expired()?;
        let horizon_ms = self.target.now_ms() + self.withhold_ms;
        let checkpoint = &mut self.target.checkpoint;
        checkpoint.deadlines.horizon_ms = checkpoint.deadlines.horizon_ms.max(horizon_ms);
        // Changes wait during a review, so reviews are frequent and short.
        if !checkpoint.needs_copy && checkpoint.deadlines.may_expire_by(horizon_ms - 500) {
            self.review()?;
        }
        Ok(())
    }

    fn review(&mut self) -> Result<(), Halt> {
        let reviewed = expiry::review(self.target, self.databases.clone())?;
        self.check_nothing_expired()?;
        self.target.checkpoint.deadlines = reviewed;
        Ok(())
    }

    fn check_nothing_expired(&self) -> Result<(), Halt> {
        let checkpoint = &self.target.checkpoint;
        // The margin allows for nodes whose clocks differ.
        if !checkpoint.needs_copy
            && checkpoint
                .deadlines
                .may_expire_by(self.target.now_ms() + self.withhold_ms / 10)
        {
            let why =
                "keys may have expired in the cluster while the follower was held up (see --withhold-s)";
            return Err(Halt::CopyAnew(why.to_owned()));
        }
        Ok(())
    }

    /// Learns of new replicas, and notices slots that have gone to a new master. The cutover checks again, so errors can wait.
    fn check_topology(&mut self, streams: &Streams) -> Result<(), Halt> {
        let known = &mut self.target.checkpoint.masters;
        let Some(Ok(found)) = streams.lag().map(|_| source::survey(self.url, known)) else {
            return Ok(());
        };
        if !source::have_same_slots(known, &found) {
            return Err(Halt::slots_moved());
        }
        for ((known, found), replica) in known.iter_mut().zip(found).zip(&streams.replicas) {
            replica.status().master.replicas.clone_from(&found.replicas);
            known.replicas = found.replicas;
        }
        Ok(())
    }

    /// The follower's state in a few words, and a line for the user that begins with them.
    fn describe(&self, streams: &Streams) -> (&'static str, String) {
        let checkpoint = &self.target.checkpoint;
        let (state, lag) = match streams.lag() {
            None => ("connecting", String::new()),
            Some(_) if checkpoint.needs_copy => ("waiting for a snapshot", String::new()),
            Some(_) if checkpoint.phase == Phase::Copying => ("copying", String::new()),
            Some(lag) => ("following", format!(", lag {:.1} s", lag.as_secs_f64())),
        };
        let waiting: u64 = streams
            .replicas
            .iter()
            .map(|replica| replica.spool.waiting_bytes())
            .sum();
        (
            state,
            format!(
                "{state}: {} applied, {} MiB waiting{lag}",
                checkpoint.tally.moved(),
                waiting >> 20
            ),
        )
    }
}
