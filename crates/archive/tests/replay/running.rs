//! The real archiver and writer on a directory, against a [`World`] and with a clock that the test sets.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use quorate_archive::follow::{Archiver, Error, Older, Page, Source};
use quorate_archive::{Clock, Reading, WriterOptions};
use quorate_proto::{ArchiveReport, Base, FirstRegion, LogPage, Merge, Op};
use quorate_raft::{Index, Term};
use quorate_request::Address;
use quorate_storage::{ClusterId, ShardId};

use super::world::{Stored, World};

const CLUSTER: ClusterId = ClusterId(1);
/// One counter in each shard of slots.
pub(crate) const KEYS: [&str; 2] = ["a", "b"];

#[derive(Clone)]
pub(crate) struct Cluster(Arc<Mutex<State>>);

pub(crate) struct State {
    pub(crate) world: World,
    /// How far the archiver's clock is ahead.
    pub(crate) skew_ms: i64,
    /// The newest time that the archiver has reported.
    pub(crate) reported_ms: u64,
    /// Its last report, which the cluster's status would show.
    pub(crate) report: ArchiveReport,
    /// The true time and the key of each increment.
    pub(crate) writes: Vec<(u64, &'static str)>,
    /// The true time and the result of each change of the users.
    pub(crate) users: Vec<(u64, &'static str)>,
    /// Whether the controller knows the archive. `None` if it refuses to tell.
    pub(crate) tracks: Option<bool>,
    pub(crate) connections: u64,
    /// The log of the key `a` lacks the entries up to this one.
    pub(crate) compacted: Index,
    views: Vec<Bytes>,
}

impl Cluster {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(State {
            world: World::new(),
            skew_ms: 0,
            reported_ms: 0,
            report: ArchiveReport::default(),
            writes: Vec::new(),
            users: vec![(0, "fired")],
            tracks: Some(true),
            connections: 1,
            compacted: Index(0),
            views: Vec::new(),
        })))
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    /// Lets time pass, and returns the true time.
    pub(crate) fn wait(&self, ms: u64) -> u64 {
        let world = &mut self.state().world;
        world.now_ms += ms;
        world.now_ms
    }

    /// Increments a key, and returns a time just after that.
    pub(crate) fn count(&self, key: &'static str) -> u64 {
        let State { world, writes, .. } = &mut *self.state();
        writes.push((world.now_ms, key));
        let (shard, key) = (world.holder(&Address::hashed(key.as_bytes())), key.into());
        world.write(shard, Op::Increment { key, delta: 1 });
        world.now_ms
    }

    pub(crate) fn set_users(&self, users: &'static str) {
        let now_ms = self.wait(1);
        self.state().users.push((now_ms, users));
        self.wait(1);
    }

    /// Sets how far the clocks of the archiver and of the first `leaders` shards are ahead. All others become right.
    pub(crate) fn set_clocks(&self, archiver_ms: i64, (leaders, leader_ms): (usize, i64)) {
        let mut state = self.state();
        state.skew_ms = archiver_ms;
        for (nth, log) in state.world.logs.values_mut().enumerate() {
            log.skew_ms = if nth < leaders { leader_ms } else { 0 };
        }
    }

    /// Starts an archiver, lets `scene` drive it, and then kills it.
    pub(crate) fn archive<T>(
        &self,
        stored: &Stored,
        options: WriterOptions,
        scene: impl AsyncFnOnce(&mut Running<'_>) -> T,
    ) -> T {
        let options = WriterOptions {
            clock: Arc::new(self.clone()),
            takeover_after: Duration::ZERO,
            // This check goes by the real time.
            check_every: Duration::MAX,
            ..options
        };
        super::world::block_on(async {
            let mut writer = stored.archive.writer(CLUSTER, options).await.unwrap();
            let archiver = Archiver::start(self.clone(), &mut writer).await.unwrap();
            scene(&mut Running {
                cluster: self.clone(),
                archiver,
            })
            .await
        })
    }
}

pub(crate) struct Running<'a> {
    cluster: Cluster,
    archiver: Archiver<'a, Cluster>,
}

impl Running<'_> {
    pub(crate) async fn run(&mut self, seconds: u64) {
        let until_ms = self.cluster.wait(0) + seconds * 1000;
        while self.cluster.wait(0) < until_ms {
            let pause = self.archiver.cycle(false).await.unwrap().unwrap();
            self.cluster.wait(pause.as_millis() as u64);
        }
    }

    /// Stops as at a signal.
    pub(crate) async fn stop(&mut self) -> Result<(), Error> {
        for _ in 0..200 {
            match self.archiver.cycle(true).await? {
                Some(pause) => self.cluster.wait(pause.as_millis() as u64),
                None => return Ok(()),
            };
        }
        panic!("the archiver does not stop")
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.now().fmt(f)
    }
}

impl Clock for Cluster {
    fn now(&self) -> Reading {
        let state = self.state();
        Reading {
            wall_ms: state.world.now_ms.saturating_add_signed(state.skew_ms),
            monotonic_ms: state.world.now_ms,
        }
    }
}

impl Source for Cluster {
    async fn shards(&self) -> Result<(ClusterId, Vec<ShardId>), Error> {
        self.wait(1);
        Ok((CLUSTER, self.state().world.logs.keys().copied().collect()))
    }

    async fn controller(&self) -> Result<(Vec<FirstRegion>, u64), Error> {
        Ok((Vec::new(), self.state().users.len() as u64))
    }

    async fn log(&self, shard: ShardId, (after, _): (Index, Term)) -> Result<Option<LogPage>, Error> {
        let State { world, compacted, .. } = &*self.state();
        if shard == world.holder(&Address::hashed(b"a")) && after < *compacted {
            return Ok(None);
        }
        let (of, entries) = (world.descriptor(shard), &world.logs[&shard].entries);
        Ok(Some(LogPage {
            entries: entries
                .iter()
                .filter(|entry| entry.index > after)
                .cloned()
                .collect(),
            epoch: of.epoch,
            span: of.span.clone(),
            given_away: of.given_away.0,
            applied: world.cluster.applied(shard).unwrap(),
        }))
    }

    async fn older_log(&self, _: ShardId, _: (Index, Term)) -> Older {
        Older::Gone
    }

    async fn ended_log(&self, _: ShardId, _: (Index, Term)) -> Option<(LogPage, Merge)> {
        None
    }

    async fn open(&self, shard: ShardId) -> Result<(i64, Base), Error> {
        let State { world, views, .. } = &mut *self.state();
        views.push(world.cluster.export(shard).unwrap());
        Ok((views.len() as i64 - 1, world.base(shard)))
    }

    async fn page(&self, _: ShardId, view: i64, page: u64) -> Result<Page, Error> {
        // So slow that a checkpoint has several pieces, and can be interrupted.
        self.wait(200);
        Ok(match page {
            0 => Page::Rows(self.state().views[view as usize].clone()),
            _ => Page::End,
        })
    }

    async fn close(&self, _: ShardId, _: i64) {}

    async fn users(&self) -> Result<Bytes, Error> {
        Ok(self.state().users.last().unwrap().1.into())
    }

    async fn tracks(&self, _: u64) -> Result<bool, Error> {
        self.state()
            .tracks
            .ok_or_else(|| Error::Refused("NOPERM".to_owned()))
    }

    fn connections_opened(&self) -> u64 {
        self.state().connections
    }

    async fn report(&self, report: ArchiveReport) -> Result<(), Error> {
        let mut state = self.state();
        state.reported_ms = report.reached_ms.unwrap_or(state.reported_ms);
        state.report = report;
        state.tracks = state.tracks.and(Some(true));
        Ok(())
    }
}
