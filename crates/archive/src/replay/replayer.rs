//! Drives a restore to a given time, from an archive's *pieces* (stored objects) in order.
//!
//! The archiver has read all logs in *rounds*. Entries of rounds well before the time are applied at once. The rounds around
//! it are the *window*, in which `finish` chooses the *cut*: where each log ends, so that no transaction is torn.

use quorate_proto::ArchiveRecord;
use quorate_storage::ClusterId;
use quorate_storage::engine::Engine;

use super::When;
use super::batches::{Batches, Steps};
use super::chain::records;
use super::cut::{Bounds, Cut};
use super::fault::Fault;
use super::loader::Loader;
use super::pause::Pause;
use super::percolator;
use super::spool::Spool;
use super::state::State;
use super::users::{Dumps, Users};
use crate::format::Link;
use crate::{Checkpoint, Piece, Settings};

/// A replay up to a time, which is fed with pieces until it [has enough](Self::has_enough).
pub(super) struct Replayer {
    cluster: ClusterId,
    when: When,
    time_ms: u64,
    first_piece: u64,
    loader: Loader,
    /// The last round that ended before the time.
    before: Option<u64>,
    /// The first round that began at the time or later.
    after: Option<u64>,
    /// When the round `before` began, and the settings of its writer.
    before_ms: u64,
    settings: Option<Settings>,
    /// The writers' times of the pieces since then which say that clocks differed.
    disputes_ms: Vec<u64>,
    /// Set with `after`, if the clocks must be checked.
    pause: Option<Pause>,
    dumps: Dumps,
    /// Set with `after`.
    users: Users,
}

impl Replayer {
    /// Begins at the newest checkpoint that has the time. `engine` must be empty.
    pub(super) fn new(
        (cluster, checkpoints): (ClusterId, &[Checkpoint]),
        when: When,
        time_ms: u64,
        engine: Box<dyn Engine>,
        spool: Spool,
    ) -> Result<Self, Fault> {
        let checkpoint = checkpoints
            .iter()
            .rfind(|checkpoint| checkpoint.from_ms <= time_ms);
        let checkpoint = checkpoint.ok_or(Fault::Outside)?;
        Ok(Self {
            cluster,
            when,
            time_ms,
            first_piece: checkpoint.first,
            loader: Loader::new(*checkpoint, engine, spool),
            before: None,
            after: None,
            before_ms: 0,
            settings: None,
            disputes_ms: Vec::new(),
            pause: None,
            dumps: Dumps::default(),
            users: Users::Absent,
        })
    }

    /// The number of the piece that it needs first.
    pub(super) fn first_piece(&self) -> u64 {
        self.first_piece
    }

    /// Whether further pieces are of no use.
    pub(super) fn has_enough(&self) -> bool {
        self.has_window() && self.pause.as_ref().is_none_or(Pause::is_checked)
    }

    /// Whether it has the whole window.
    pub(super) fn has_window(&self) -> bool {
        self.after.is_some_and(|after| self.loader.round > after + 1)
    }

    pub(super) fn push(&mut self, piece: &Piece, link: &Link) -> Result<(), Fault> {
        if !self.has_window() {
            self.loader.chain.begin_piece(piece.number)?;
        }
        if let Some(pause) = &self.pause {
            pause.check_later_piece(link)?;
        }
        self.dumps.begin_piece(link.writer);
        for (record, bytes) in records(piece).zip(&piece.records) {
            if self.has_enough() {
                break;
            }
            let record = record?;
            if let Some(pause) = &mut self.pause {
                pause.check_later_record(&record)?;
            }
            if self.has_window() {
                continue;
            }
            match self.loader.take(record, bytes)? {
                Some(ArchiveRecord::Complete { begun_ms, ended_ms }) => {
                    self.end_round(begun_ms, ended_ms, link.settings)?
                }
                Some(ArchiveRecord::Users { dump, .. }) => self.dumps.take(dump),
                _ => {}
            }
        }
        self.disputes_ms
            .extend(link.clocks_differ.then_some(link.written_ms));
        Ok(())
    }

    fn end_round(&mut self, begun_ms: u64, ended_ms: u64, settings: Option<Settings>) -> Result<(), Fault> {
        if self.loader.chain.is_whole() && self.after.is_none() {
            self.dumps.end_round(ended_ms <= self.time_ms);
            if ended_ms <= self.time_ms {
                // Earlier rounds were read before this one began, and all that was committed then is a consistent cut.
                self.loader.apply_before(self.loader.round)?;
                (self.before, self.before_ms, self.settings) = (Some(self.loader.round), begun_ms, settings);
                self.disputes_ms.clear();
            }
            if begun_ms >= self.time_ms {
                self.pass_time(begun_ms, ended_ms)?;
            }
        }
        self.loader.round += 1;
        Ok(())
    }

    /// Takes the first round that began at the time or later.
    fn pass_time(&mut self, begun_ms: u64, ended_ms: u64) -> Result<(), Fault> {
        self.after = Some(self.loader.round);
        self.users = if self.dumps.has_changed && self.when != When::Newest {
            Users::Unknown {
                from_ms: self.before_ms,
                to_ms: ended_ms,
            }
        } else {
            self.dumps.newest.clone().map_or(Users::Absent, Users::Known)
        };
        if let (When::At(_), Some(before)) = (self.when, self.before)
            && let Some(pause) = Pause::between(self.before_ms, begun_ms..ended_ms)
        {
            pause.check_disputes(&self.disputes_ms)?;
            pause.check_entries(&self.loader.spool, before + 1..=self.loader.round)?;
            self.pause = Some(pause);
        }
        Ok(())
    }

    /// Makes the cut, and applies the entries up to it.
    pub(super) fn finish(mut self) -> Result<State, Fault> {
        let (Some(before), Some(after), true) = (self.before, self.after, self.has_window()) else {
            return Err(Fault::Outside);
        };
        let (window, replay, time_ms) = (&self.loader.spool, &mut self.loader.replay, self.time_ms);
        let mut cut = Cut::by_time(
            window,
            replay,
            Bounds {
                before,
                after,
                time_ms,
            },
        )?;
        let batches = Batches::shorten(&mut cut, &Steps::read(window, replay)?, replay)?;
        cut.apply(window, replay)?;
        self.loader.remove_superseded();
        let (window, replay) = (&self.loader.spool, &mut self.loader.replay);
        batches.finish(window, replay)?;
        let read_ts = percolator::finish(window, replay)?;
        State::new(
            self.loader.replay,
            (self.cluster, time_ms),
            read_ts,
            self.users,
            self.settings,
        )
    }
}
