//! Has reads done by jobs, and answers those of a connection in order (J1 to J3).
//!
//! Every read takes its view when it is served, whether or not an earlier one has ended, so the cold reads of a pipeline
//! wait for the disk together. Only the answers wait in line: an earlier read may still come back as too long, and would
//! have to be refused if a later one had passed it (rule 2 of `ordering_queues`).

use quorate_model_common::Budgeted;
use quorate_proto::{Feature, Outcome};
use quorate_storage::ShardId;
use quorate_storage::engine::EngineError;

use super::Store;
use super::read_lines::{Leadership, Lined, Reader, State};
use crate::api::{ClientOutcome, Refusal};
use crate::error::StoreError;
use crate::model::rsm::CONTROLLER;
use crate::model::{self, Found, Reading, Served};
use crate::pending::deadlines::LONG_JOB_US;
use crate::pending::jobs::{JobKind, Wake};
use crate::pending::waiters::{Line, PendingRead, ReadPlace, Waiter};
use crate::replica::Replica;
use crate::time::Times;

/// Jobs of one kind that a worker's reads may have. Further reads go back, and come again with the next tick.
const JOBS_MAX: usize = 4096;

/// The budget of a medium job, as a multiple of the reactor's.
const MEDIUM_FACTOR: u64 = 128;

fn leadership_of(replica: &Replica) -> Leadership {
    Leadership {
        shard: replica.descriptor().shard,
        term: replica.raft.term(),
        version: replica.descriptor().epoch.version,
    }
}

/// A forwarded read does not name its connection, so all that may be of one ordering queue share a line.
pub(super) fn line_of(shard: ShardId, read: &PendingRead) -> Line {
    match (&read.waiter, model::slot_of_query(&read.query)) {
        (Waiter::Client(ticket), _) => Line::OrderingQueue(ticket.ordering_queue),
        (Waiter::Peer { store, .. }, Some(slot)) if shard != CONTROLLER => Line::Slot(*store, slot),
        (Waiter::Peer { store, .. }, _) => Line::Shard(*store, shard),
        (Waiter::Session(_) | Waiter::None | Waiter::SetBatch(_), _) => Line::None,
    }
}

/// Reads that enter a line.
impl Store {
    /// Keeps a leader's read that was served just now.
    #[inline(never)]
    pub(super) fn line_up_at_leader(
        &mut self,
        times: Times,
        at: usize,
        mut read: PendingRead,
        served: Served,
    ) {
        let leadership = leadership_of(&self.shards[at]);
        // T4: if it is served again, it keeps its time.
        read.wall_ms_max = read.wall_ms_max.min(times.wall_ms);
        let line = line_of(leadership.shard, &read);
        self.line_up(times, line, Reader::Leader(read, leadership), served);
    }

    pub(super) fn line_up(&mut self, times: Times, line: Line, reader: Reader, served: Served) {
        let place = self.read_lines.next_place(line);
        self.keep_in_line(times, place, reader, served);
        self.answer_in_line(times, place);
    }

    /// Does a leader's reading on this thread, if the budget allows it.
    #[inline(never)]
    pub(super) fn try_reading(
        &mut self,
        times: Times,
        at: usize,
        read: &PendingRead,
        reading: Box<Reading>,
    ) -> Result<Served, EngineError> {
        let rows = self.host.allowance.rows();
        let view = Budgeted::new(reading.view(), rows);
        let found = reading.run(&view);
        self.host.allowance.spend(rows - view.left());
        let kind = JobKind::after(&view);
        match found {
            Err(error) if error.is_postponed() => Ok(Served::Job(reading, kind)),
            Err(error) => self.host.fail_read(error),
            Ok(found) => Ok(self.conclude(times, Some((at, read)), read.bytes_max, &reading, found)),
        }
    }

    /// What becomes of a read by what it has found. `leader` is the replica that has confirmed it, if that still leads.
    fn conclude(
        &mut self,
        times: Times,
        leader: Option<(usize, &PendingRead)>,
        bytes_max: Option<u32>,
        reading: &Reading,
        found: Found,
    ) -> Served {
        match (found, leader) {
            (Found::Answer(answer, counts), _) => self.services.answer_within(answer, counts, bytes_max),
            (found, Some((at, read))) => {
                let (model, mut context) = self.lend(times, at);
                model.conclude(&mut context, read, reading, found)
            }
            (_, None) => Served::Elsewhere,
        }
    }

    fn keep_in_line(&mut self, times: Times, place: ReadPlace, reader: Reader, served: Served) {
        let state = match (served, self.leader_for(&reader)) {
            (Served::Job(reading, kind), _) => self.begin_read_job(place, reading, kind),
            (Served::After(index, write), Some((at, _))) => {
                self.propose_for_read(times, at, index, write);
                // The core may refuse the write.
                let tick = self.host.ticks() + u64::from(self.host.options.election_ticks);
                State::PutOff { index, tick }
            }
            (Served::Behind(write), Some((at, _))) => {
                // The read must keep its place here, so the write alone goes behind those that are held back.
                let replica = &mut self.shards[at];
                if let Some(op) = write {
                    replica.take_sweep(&mut self.host, times, *op);
                }
                let (index, tick) = (replica.applied().index.next(), self.host.ticks() + 1);
                State::PutOff { index, tick }
            }
            (Served::After(..) | Served::Behind(_), None) => State::Ready(Served::Elsewhere),
            (served, _) => State::Ready(served),
        };
        if matches!(state, State::PutOff { .. }) {
            self.read_lines.put_off.insert(place);
        }
        self.read_lines.reads.insert(place, Lined { reader, state });
    }

    fn begin_read_job(&mut self, place: ReadPlace, reading: Box<Reading>, kind: JobKind) -> State {
        let jobs = self.read_lines.jobs.entry(kind).or_default();
        if *jobs >= JOBS_MAX {
            return State::Ready(Served::Elsewhere);
        }
        *jobs += 1;
        let rows = match kind {
            JobKind::Short => self.host.options.work_rows_max,
            JobKind::Medium => self.host.options.work_rows_max.saturating_mul(MEDIUM_FACTOR),
            JobKind::Long | JobKind::Apply | JobKind::Background => u64::MAX,
        };
        let job = self.host.begin_job(kind, Wake::Read(place, kind), move || {
            let found = reading.run(&Budgeted::waiting(reading.view(), rows));
            (reading, found)
        });
        State::Job(job, (kind != JobKind::Short).then(|| self.host.ticks()))
    }

    /// The replica that has confirmed a read, unless it was deposed or split since.
    fn leader_for<'r>(&self, reader: &'r Reader) -> Option<(usize, &'r PendingRead)> {
        let Reader::Leader(read, leadership) = reader else {
            return None;
        };
        let at = self.shards.find(leadership.shard)?;
        (self.shards[at].serves() && leadership_of(&self.shards[at]) == *leadership).then_some((at, read))
    }
}

/// Reads that go on.
impl Store {
    pub(super) fn read_job_ended(
        &mut self,
        times: Times,
        place: ReadPlace,
        kind: JobKind,
    ) -> Result<(), StoreError> {
        let lines = &mut self.read_lines;
        *lines.jobs.entry(kind).or_default() -= 1;
        // Otherwise the read has ended, or was served again.
        if let Some(Lined {
            state: State::Job(job, _),
            ..
        }) = lines.reads.get(&place)
            && let Some((reading, found)) = job.take()
            && let Some(Lined { reader, .. }) = lines.reads.remove(&place)
        {
            let served = match (found, kind) {
                (Err(error), JobKind::Short) if error.is_postponed() => Served::Job(reading, JobKind::Medium),
                (Err(error), JobKind::Medium) if error.is_postponed() => Served::Job(reading, JobKind::Long),
                (Err(error), _) => self.host.fail_read(error)?,
                (Ok(found), _) => self.conclude(
                    times,
                    self.leader_for(&reader),
                    reader.bytes_max(),
                    &reading,
                    found,
                ),
            };
            self.keep_in_line(times, place, reader, served);
            self.answer_in_line(times, place);
        }
        Ok(())
    }

    /// Serves the reads again that have waited for a write.
    pub(super) fn serve_put_off(&mut self, times: Times) -> Result<(), StoreError> {
        for place in std::mem::take(&mut self.read_lines.put_off) {
            match self
                .read_lines
                .reads
                .get(&place)
                .and_then(|lined| self.is_due(lined))
            {
                None => {}
                Some(false) => _ = self.read_lines.put_off.insert(place),
                Some(true) => {
                    // J3: those behind it would show an older state than it does.
                    let follows =
                        |lined: &Lined| lined.reader.is_in_order() && self.is_due(lined) != Some(false);
                    let behind = self.read_lines.behind(place).filter(|(_, lined)| follows(lined));
                    let behind: Vec<_> = behind.map(|(place, _)| *place).collect();
                    for place in [place].into_iter().chain(behind) {
                        self.serve_again(times, place)?;
                    }
                    self.answer_in_line(times, place);
                }
            }
        }
        Ok(())
    }

    /// Whether a read that was put off can go on; `None` for any other.
    fn is_due(&self, lined: &Lined) -> Option<bool> {
        let State::PutOff { index, tick } = lined.state else {
            return None;
        };
        let has_applied = |(at, _): (usize, _)| self.shards[at].applied().index >= index;
        Some(self.host.ticks() >= tick || self.leader_for(&lined.reader).is_none_or(has_applied))
    }

    fn serve_again(&mut self, times: Times, place: ReadPlace) -> Result<(), StoreError> {
        if let Some(Lined { reader, .. }) = self.read_lines.reads.remove(&place) {
            let served = match self.leader_for(&reader) {
                Some((at, read)) => self.try_read(times, at, read)?,
                None => Served::Elsewhere,
            };
            self.keep_in_line(times, place, reader, served);
        }
        Ok(())
    }

    /// Answers the read at this place if it is ready and has its turn, and those that have waited for it.
    fn answer_in_line(&mut self, times: Times, place: ReadPlace) {
        let mut next = Some(place);
        while let Some((reader, served)) = next.and_then(|place| self.read_lines.take_ready(place)) {
            let at = self.leader_for(&reader).map(|(at, _)| at);
            match (reader, served, at) {
                (Reader::Leader(read, _), ..) if self.is_premature(&read) => self.return_premature(read),
                (Reader::Leader(read, _), Served::Done(outcome), _) => self.host.answer(read.waiter, outcome),
                (Reader::Leader(read, _), Served::TooLong(bytes), _) => self.defer_read(read, bytes),
                (Reader::Leader(read, _), Served::Adopted, Some(at)) => {
                    self.shards[at].adopt_read(&mut self.host, times, read)
                }
                (Reader::Leader(read, _), ..) => self.return_read(read),
                (Reader::Follower(read), served, _) => self.answer_as_follower(&read, served),
                (Reader::Here(id, _), Served::Done(Outcome::Done(answer)), _) => {
                    self.host.out.replies.push((id, ClientOutcome::Done(answer)))
                }
                (reader @ Reader::Here(..), ..) => self.refuse_read(reader, Refusal::Busy),
            }
            next = self.read_lines.first_of(place.0);
        }
    }

    /// Ends the reads whose deadline has passed. A store that has forwarded one hears of that before it gives up by itself,
    /// and blames the leader.
    pub(super) fn end_late_read_jobs(&mut self, times: Times) {
        for lined in self.read_lines.reads.values_mut() {
            // It is late because it is large, and another attempt would only begin anew.
            if let (Reader::Leader(read, _), State::Job(_, Some(since))) = (&mut lined.reader, &lined.state)
                && (self.host.ticks() - since) * self.host.options.tick_us > LONG_JOB_US
            {
                self.host
                    .prolong(&read.waiter, &mut read.deadline_us, times.mono_us);
            }
        }
        let (deadlines, soon_us) = (&self.host.deadlines, times.mono_us + self.host.options.tick_us);
        let is_late = |reader: &Reader| match reader {
            Reader::Leader(read, _) if read.request.is_none() => deadlines.is_late(read.deadline_us, soon_us),
            Reader::Leader(read, _) => deadlines.is_late(read.deadline_us, times.mono_us),
            Reader::Follower(read) => deadlines.is_late(read.deadline_us, soon_us),
            Reader::Here(_, deadline_us) => deadlines.is_late(*deadline_us, times.mono_us),
        };
        let late = self
            .read_lines
            .reads
            .iter()
            .filter(|(_, lined)| is_late(&lined.reader));
        for place in late.map(|(place, _)| *place).collect::<Vec<_>>() {
            if let Some(lined) = self.read_lines.reads.remove(&place) {
                self.refuse_read(lined.reader, Refusal::Behind);
            }
            if let Some(first) = self.read_lines.first_of(place.0) {
                self.answer_in_line(times, first);
            }
        }
    }

    pub(super) fn abandon_read_jobs(&mut self) {
        for lined in std::mem::take(&mut self.read_lines.reads).into_values() {
            self.refuse_read(lined.reader, Refusal::ShuttingDown);
        }
    }

    fn refuse_read(&mut self, reader: Reader, refusal: Refusal) {
        let forwarded = match refusal {
            Refusal::Behind if self.host.knows(Feature::CrossShard) => Outcome::Late { silent: None },
            _ => Outcome::Busy,
        };
        match reader {
            Reader::Leader(read, _) => match read.waiter {
                Waiter::Client(ticket) => self.host.finish(ticket, ClientOutcome::NotApplied(refusal)),
                waiter => self.host.answer(waiter, forwarded),
            },
            Reader::Follower(read) => self.answer_as_follower(&read, Served::Done(forwarded)),
            Reader::Here(id, _) => self
                .host
                .out
                .replies
                .push((id, ClientOutcome::NotApplied(refusal))),
        }
    }
}
