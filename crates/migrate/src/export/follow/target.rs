//! Writes to one server of the *target* that `export --follow` keeps up to date: a Redis, a Quorate cluster, or a master
//! of a Redis Cluster. The *marker* is a key there that names the export, and the *moment* (snapshot of the cluster) that
//! the server holds.
//!
//! Every write is a transaction that watches the marker, checks it, and replaces it. So a transaction runs once however
//! often it is retried, and an export stops as soon as its target is taken over, detached or emptied.
//!
//! A marker's *receipt* says where the outcome of its transaction can be found if the reply is lost. The *audit* looks
//! for writes by other clients.

use std::hash::{BuildHasher as _, RandomState};
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_client::Endpoint;
use quorate_client::slots::{SLOTS, SlotMap};

use super::exec::{self, EXTRA_WRITES, Outcome};
use super::guard;
use super::marker::{Marker, Receipt, State};
use crate::audit::{Audit, Sample};
use crate::cluster::dedicated_databases;
use crate::export::changes::Transaction;
use crate::export::share::{Share, own_slots};
use crate::failure::Failure;
use crate::indexes::described;
use crate::item::Key;
use crate::libraries::{self, Libraries};
use crate::redis::Server;
use crate::remote::{Remote, checked_reply};
use crate::session::{CommitAttempt, Session};

/// The size of the transactions of a copy.
const COPY_BYTES: usize = 256 << 10;
/// The pause after a transaction that a WATCH has aborted.
const ABORT_PAUSE: Duration = Duration::from_millis(20);

pub(super) struct Target {
    pub(super) remote: Remote,
    pub(super) addr: String,
    pub(super) share: Rc<Share>,
    retry_for: Duration,
    /// The stored marker, with the amendments that the next commit writes. `None` also once this export is fenced off.
    pub(super) marker: Option<Marker>,
    /// Whether the server differs from its moment, even if that could not be written to its marker.
    is_damaged: bool,
    /// Redis's count of evicted keys at the last check.
    pub(super) evicted: Option<u64>,
    /// The random number of this process.
    process: u64,
    /// The highest number that it has given to a transaction. None is used twice, so none can pass for another.
    sequence: u64,
    session: Session,
    /// The session's last request that has run.
    committed: CommitAttempt,
}

/// The result of one attempt to commit.
enum Attempt {
    /// The transaction has written this marker.
    Ran(Marker, Outcome),
    /// Nothing has run, because of a WATCH.
    Aborted,
    /// Nothing has run, because the server has this marker instead of the expected one.
    Fenced(Option<Marker>),
}

impl Target {
    /// Connects to what the URL names, or to each master if that is a Redis Cluster.
    pub(super) fn open_all(endpoint: &Endpoint, retry_for: Duration) -> Result<Vec<Self>, Failure> {
        let open = |remote, addr, slots| {
            let mut target = Self {
                remote,
                addr,
                share: Rc::new(Share::new(slots)),
                retry_for,
                marker: None,
                is_damaged: false,
                evicted: None,
                process: RandomState::new().hash_one(0),
                sequence: 0,
                session: Session::default(),
                committed: CommitAttempt::default(),
            };
            target.read_marker().map(|()| target)
        };
        let mut remote = Remote::open(endpoint, retry_for)?;
        if !matches!(&remote, Remote::Redis(redis) if redis.is_of_cluster) {
            return Ok(vec![open(remote, endpoint.addr.clone(), Vec::new())?]);
        }
        let (mut targets, mut map) = (Vec::new(), SlotMap::default());
        map.take(
            &remote.retry(|link| link.expect("CLUSTER SLOTS"))?,
            &endpoint.addr,
        );
        for addr in map.addrs() {
            let mut remote = Remote::of_redis(endpoint, Server::open_member(endpoint, addr)?, retry_for);
            let slots = remote.retry(own_slots)?;
            targets.push(open(remote, addr.clone(), slots)?);
        }
        // A slot that no master claims would be left out silently.
        let ranges = targets.iter().flat_map(|target| &target.share.slots);
        if ranges.map(|(first, last)| (*first..=*last).len()).sum::<usize>() != usize::from(SLOTS) {
            return Err(Failure::new(
                "some slots of the Redis Cluster have no master, or two",
            ));
        }
        Ok(targets)
    }

    /// The databases on which SWAPDB may fail. In a Quorate cluster these are the sharded one, and those with shards of
    /// their own, which it has to copy. The cluster is asked for the latter only if `is_swap_due`.
    pub(super) fn unswappable(&mut self, is_swap_due: bool) -> Result<Vec<u64>, Failure> {
        let Remote::Quorate(cluster) = &mut self.remote else {
            return Ok(Vec::new());
        };
        // By its internal number, the sharded database is 0.
        let mut databases = vec![0];
        if is_swap_due {
            databases.extend(cluster.retry(dedicated_databases)?);
        }
        Ok(databases
            .into_iter()
            .map(|database| cluster.shape.shown(database))
            .collect())
    }

    /// The names of the search indexes that the server has. The inner error says why it can have none in this database.
    pub(super) fn indexes(&mut self, database: u64) -> Result<Result<Vec<Bytes>, String>, Failure> {
        let only = match &self.remote {
            Remote::Quorate(cluster) => cluster.shape.spread,
            Remote::Redis(_) if self.share.is_of_cluster() => {
                return Ok(Err("it is a Redis Cluster".to_owned()));
            }
            Remote::Redis(_) => 0,
        };
        if database != only {
            return Ok(Err(format!(
                "they are in database {database}, where it can have none"
            )));
        }
        let names = self.remote.retry(|link| {
            link.expect(&format!("SELECT {database}"))?;
            described::names(link)
        })?;
        Ok(names.map_err(|why| format!("it answers FT._LIST with: {why}")))
    }

    /// The id of the cluster, if the target is one.
    pub(super) fn cluster(&self) -> Option<&str> {
        match &self.remote {
            Remote::Quorate(cluster) => Some(&cluster.shape.id),
            Remote::Redis(_) => None,
        }
    }

    /// Whether the target is a Quorate cluster whose clients can select only database 0.
    pub(super) fn is_in_cluster_mode(&self) -> bool {
        matches!(&self.remote, Remote::Quorate(cluster) if cluster.shape.is_cluster_mode)
    }

    /// The size at which a transaction of a copy is sent.
    pub(super) fn copy_bytes(&self) -> usize {
        match &self.remote {
            Remote::Quorate(cluster) => COPY_BYTES.min(cluster.shape.bytes_max / 8),
            Remote::Redis(_) => COPY_BYTES,
        }
    }

    pub(super) fn state(&self) -> State {
        self.marker.as_ref().map_or(State::Copying, |marker| marker.state)
    }

    pub(super) fn read_marker(&mut self) -> Result<(), Failure> {
        self.marker = self.remote.retry(|link| exec::watch_settled(link, &self.share))?;
        Ok(())
    }

    /// Makes this process the server's writer.
    pub(super) fn claim(&mut self, cluster: &str, export: u64) -> Result<(), Failure> {
        let slots = self.share.slots.clone();
        self.commit_with(&Transaction::default(), &|marker| {
            (marker.cluster, marker.export, marker.slots) = (cluster.to_owned(), export, slots.clone());
        })
        .map(drop)
    }

    /// Records the id by which the cluster knows the export, for a detach and for a successor.
    pub(super) fn record_feed(&mut self, id: u64) -> Result<(), Failure> {
        self.commit_with(&Transaction::default(), &|marker| marker.feed = Some(id))
            .map(drop)
    }

    /// Whether the server is known to hold no copy: it is damaged or emptied, or was detached.
    pub(super) fn is_lost(&mut self) -> bool {
        // An export that was fenced off has dropped its marker, also if a successor keeps the copy.
        let is_fenced = self.marker.is_none();
        self.is_damaged || is_fenced && self.read_marker().is_ok() && self.marker.is_none()
    }

    /// Removes the marker of a complete copy, and returns it.
    pub(super) fn release(&mut self) -> Result<Option<Marker>, Failure> {
        self.remote.retry(|link| {
            // A running export moves the marker, so this may take several attempts.
            while let Some(marker) = exec::watch_settled(link, &self.share)? {
                if self.marker.insert(marker).state.time_ms().is_none() {
                    break;
                }
                exec::send(link, &self.share, &Transaction::default(), None, &self.committed)?;
            }
            Ok(())
        })?;
        self.check_complete()?;
        let sample = self.sample()?;
        Ok(self.marker.take().map(|mut marker| {
            marker.audit.own_writes += EXTRA_WRITES;
            marker.audit.update(sample);
            marker
        }))
    }

    pub(super) fn check_complete(&self) -> Result<(), Failure> {
        if self.marker.is_none() || self.state().time_ms().is_some() {
            return Ok(());
        }
        Err(Failure::new(format!(
            "{} holds no complete copy, and must not be used; FLUSHALL frees it",
            self.addr
        )))
    }

    /// Forgets all doubts, which the next commit must justify by a flush. Returns a warning if no audit is possible.
    pub(super) fn begin_audit(&mut self) -> Result<Option<&'static str>, Failure> {
        let audit = Audit::begin(self.sample()?);
        Ok(self.marker.as_mut().and_then(|marker| {
            (marker.audit, marker.is_unverified) = (audit, false);
            marker.audit.blindness()
        }))
    }

    /// Fails if the server is known to differ from its moment. If it only may, returns why.
    pub(super) fn audit(&mut self) -> Result<Option<String>, Failure> {
        self.check_evictions()?;
        self.check_slots()?;
        let sample = self.sample()?;
        if let Some(marker) = &mut self.marker {
            marker.audit.update(sample);
        }
        self.commit(&Transaction::default(), self.state())?;
        Ok(self.marker.as_ref().and_then(|marker| marker.doubt(&self.addr)))
    }

    fn sample(&mut self) -> Result<Sample, Failure> {
        match &mut self.remote {
            Remote::Quorate(cluster) => Sample::of_cluster(cluster),
            redis => redis.retry(Sample::of_server),
        }
    }

    /// Runs a transaction, after which the target is in `state`. If keys are returned, nothing has run: they have expired
    /// on the target, or are about to, and must be written whole.
    pub(super) fn commit(&mut self, transaction: &Transaction, state: State) -> Result<Vec<Key>, Failure> {
        let expiring = self.commit_with(transaction, &|marker| marker.state = state)?;
        // A receipt does not stay valid for ever, so it is removed at once. An interrupted copy begins anew anyway.
        if expiring.is_empty() && self.needs_receipt(transaction) && state != State::Copying {
            self.commit(&Transaction::default(), state)?;
        }
        Ok(expiring)
    }

    fn needs_receipt(&self, transaction: &Transaction) -> bool {
        transaction.writes > 0 && !self.share.is_of_cluster()
    }

    fn commit_with(
        &mut self,
        transaction: &Transaction,
        amend: &dyn Fn(&mut Marker),
    ) -> Result<Vec<Key>, Failure> {
        let (mut aborts, mut since) = (0, None);
        loop {
            if let Some(setting) = guard::setting(&self.share.guard, &transaction.guarded)? {
                let expiring = self
                    .remote
                    .retry(|link| guard::expiring(link, &transaction.guarded, aborts))?;
                if !expiring.is_empty() {
                    return Ok(expiring);
                }
                self.commit_with(&setting, &|_| {})?;
            }
            let mut next = self.marker.clone().unwrap_or_default();
            self.sequence = self.sequence.max(next.sequence) + 1;
            (next.process, next.sequence) = (self.process, self.sequence);
            next.audit.own_writes += transaction.writes + EXTRA_WRITES;
            amend(&mut next);
            match self.attempt(transaction, next)? {
                Attempt::Ran(marker, outcome) => return self.settle(marker, outcome).map(|()| Vec::new()),
                Attempt::Fenced(found) => return Err(self.fenced(found)),
                Attempt::Aborted => aborts += 1,
            }
            if aborts > 3 && since.get_or_insert_with(Instant::now).elapsed() > self.retry_for {
                return Err(Failure::new(format!(
                    "{} aborts every transaction; another client may be writing to it",
                    self.addr
                )));
            }
            std::thread::sleep(ABORT_PAUSE);
        }
    }

    /// Sends the transaction, and again after each broken connection unless it has run.
    fn attempt(&mut self, transaction: &Transaction, mut next: Marker) -> Result<Attempt, Failure> {
        let (needs_receipt, is_quorate) = (self.needs_receipt(transaction), self.cluster().is_some());
        let (share, last) = (&*self.share, self.marker.as_ref().map(Marker::version));
        self.remote.retry(|link| {
            let mut is_aborted = false;
            loop {
                match Marker::watch(link, &share.marker)? {
                    // A request on an earlier connection has run, and its reply was lost.
                    Some(found) if found.version() == next.version() => {
                        return exec::recover(link, share, &found)
                            .map(|outcome| Attempt::Ran(found, outcome));
                    }
                    found if found.as_ref().map(Marker::version) != last => {
                        return Ok(Attempt::Fenced(found));
                    }
                    _ if is_aborted => return Ok(Attempt::Aborted),
                    _ => {}
                }
                if transaction.guarded.is_empty() || guard::watch(link, &share.guard)? {
                    next.receipt = match (needs_receipt, is_quorate) {
                        (false, _) => None,
                        (true, false) => Some(Receipt::CommandStats),
                        (true, true) => Some(Receipt::Once(self.session.next_request(link)?)),
                    };
                    if let Some(outcome) = exec::send(link, share, transaction, Some(&next), &self.committed)?
                    {
                        return Ok(Attempt::Ran(next.clone(), outcome));
                    }
                }
                // A delayed request on an earlier connection may be what has broken the watch.
                is_aborted = true;
            }
        })
    }

    fn settle(&mut self, marker: Marker, outcome: Outcome) -> Result<(), Failure> {
        let marker = self.marker.insert(marker);
        if let Some(Receipt::Once(request)) = marker.receipt.take() {
            self.committed = request;
        }
        match outcome {
            Outcome::Whole => {}
            Outcome::Unknown => marker.is_unverified = true,
            Outcome::Partial(why) => {
                return Err(self.damaged(&format!("has failed a command inside a transaction ({why})")));
            }
        }
        Ok(())
    }

    fn fenced(&mut self, found: Option<Marker>) -> Failure {
        let why = match (found, self.marker.take()) {
            (Some(found), Some(last)) if found.export == last.export && found.sequence < last.sequence => {
                "has lost its last writes; start the export again to repeat them"
            }
            (Some(_), _) => "is written by another export, so this one ends",
            (None, _) => "was detached or emptied, so this export ends",
        };
        Failure::new(format!("{} {why}", self.addr))
    }

    /// Marks the target as unusable, and returns the error for that.
    pub(super) fn damaged(&mut self, what: &str) -> Failure {
        self.is_damaged = true;
        let is_marked =
            self.state() == State::Damaged || self.commit(&Transaction::default(), State::Damaged).is_ok();
        let marked = if is_marked { "is" } else { "could not be" };
        Failure::new(format!(
            "{} {what}, so it differs from the cluster, and {marked} marked as unusable; start with --copy-again",
            self.addr
        ))
    }

    /// Records in the marker whether the libraries are being changed, so that an interrupted change is noticed.
    pub(super) fn mark_changing_libraries(&mut self, is_changing: bool) -> Result<(), Failure> {
        if self
            .marker
            .as_ref()
            .is_some_and(|marker| marker.is_changing_libraries != is_changing)
        {
            self.commit_with(&Transaction::default(), &|marker| {
                marker.is_changing_libraries = is_changing
            })?;
        }
        Ok(())
    }

    /// Makes the target's function libraries equal to those of a dump. This is safe to repeat.
    pub(super) fn set_libraries(&mut self, dump: Option<&Bytes>) -> Result<(), Failure> {
        let mut wanted = Libraries::default();
        dump.map_or(Some(()), |dump| wanted.restore(dump))
            .ok_or_else(|| Failure::new("the cluster's libraries of functions cannot be read"))?;
        self.remote.retry(|link| {
            // A target that knows no functions is good enough until the cluster has some.
            let present = Libraries::ask(link)?.unwrap_or_default();
            // Changed libraries go first too, because a function may have moved from one to another.
            for (name, _) in present
                .0
                .iter()
                .filter(|(name, code)| wanted.0.get(*name) != Some(code))
            {
                link.expect(&format!("FUNCTION DELETE {name}"))?;
            }
            for (_, code) in wanted
                .0
                .iter()
                .filter(|(name, code)| present.0.get(*name) != Some(code))
            {
                link.push(&Vec::from_iter(
                    libraries::load(code.clone(), true).iter().map(|word| &word[..]),
                ));
                checked_reply(link, "FUNCTION LOAD")?;
            }
            Ok(())
        })?;
        self.mark_changing_libraries(false)
    }
}
