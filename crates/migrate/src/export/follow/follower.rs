//! The main loop of `export --follow`; the *follower* is this process, not a Raft follower. Its *feed* yields *moments*:
//! consistent snapshots of the cluster. It copies the first to the *target* (a Redis, or each master of a Redis Cluster),
//! and from then on sends the difference between one moment and the next.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_archive::feed::{Event, Feed};
use quorate_archive::replay::{Moment, format_time};

use super::directory::feed_failure;
use super::marker::State;
use super::target::Target;
use super::{Followed, FollowingExport, copy_kept, unfinished_import, unless_in_doubt};
use crate::cluster::Shape;
use crate::export::changes::{self, Difference, IndexChanges, Sink, Transaction};
use crate::failure::Failure;
use crate::item::now_ms;
use crate::observer::Progress;

/// How long a stopping export waits for news from the cluster.
const STOP_MAX: Duration = Duration::from_secs(20);
/// The time between two lines about the lag, and between two audits of the target.
const REPORT_EVERY: Duration = Duration::from_secs(10);

pub(super) struct Follower<'a> {
    export: &'a FollowingExport<'a>,
    source: Shape,
    feed: Feed,
    targets: &'a mut [Target],
    /// The feed's last moment. Each server holds it, or after a restart perhaps a later one.
    held: Option<Box<Moment>>,
    followed: Followed,
    /// The warnings that were given.
    warned: BTreeSet<String>,
    reported: Option<Instant>,
}

impl<'a> Follower<'a> {
    pub(super) fn new(
        export: &'a FollowingExport<'a>,
        source: Shape,
        feed: Feed,
        targets: &'a mut [Target],
    ) -> Self {
        Self {
            export,
            source,
            feed,
            targets,
            held: None,
            followed: Followed::default(),
            warned: BTreeSet::new(),
            reported: None,
        }
    }

    pub(super) fn run(mut self, stop: &AtomicBool) -> Result<Followed, Failure> {
        self.export.observer.note(&format!(
            "reading the cluster into {}",
            self.export.directory.display()
        ));
        // The time that a stop has waited for the cluster since the last moment.
        let mut waited = Duration::ZERO;
        loop {
            let begun = Instant::now();
            match self
                .feed
                .poll()
                .map_err(|error| feed_failure(self.export.directory, error))?
            {
                Event::Moment(moment) => {
                    self.advance(moment)?;
                    waited = Duration::ZERO;
                }
                Event::Idle if stop.load(Ordering::SeqCst) => waited += begun.elapsed(),
                Event::Idle | Event::Busy => {}
                Event::Gap if self.held.is_none() => {}
                Event::Gap => {
                    return Err(copy_kept(
                        "the cluster's logs have a gap: the export was away for too long, or the cluster has lost data",
                    ));
                }
                Event::Stopped { time_ms }
                    if self
                        .held
                        .as_ref()
                        .is_some_and(|held| held.time_ms == time_ms && self.is_everywhere(held)) =>
                {
                    return unless_in_doubt("caught up", time_ms, &self.audit()?).map(|()| self.followed);
                }
                Event::Stopped { .. } => return Err(self.not_caught_up()),
            }
            if waited > STOP_MAX {
                return Err(self.not_caught_up());
            }
            self.report()?;
        }
    }

    fn is_everywhere(&self, moment: &Moment) -> bool {
        self.targets
            .iter()
            .all(|target| target.state() == state_of(moment))
    }

    fn audit(&mut self) -> Result<Vec<String>, Failure> {
        self.targets
            .iter_mut()
            .filter_map(|target| target.audit().transpose())
            .collect()
    }

    fn not_caught_up(&self) -> Failure {
        let held = self
            .targets
            .iter()
            .map(|target| target.state().time_ms())
            .min()
            .flatten();
        let held = held.map_or("no complete copy".to_owned(), |time_ms| {
            format!("the writes before {}", format_time(time_ms))
        });
        Failure::new(format!(
            "the cluster's last writes could not be read; the target has {held}"
        ))
    }

    fn advance(&mut self, mut moment: Box<Moment>) -> Result<(), Failure> {
        moment
            .key_spaces
            .iter()
            .for_each(|space| self.warn_of_key_space(space.name()));
        if changes::has_import(&moment)? {
            return Err(unfinished_import());
        }
        self.check_databases(&moment)?;
        let held = self.held.take();
        for server in 0..self.targets.len() {
            self.advance_server(server, held.as_deref(), &moment)?;
        }
        self.feed.acknowledge(moment.time_ms);
        self.followed.time_ms = moment.time_ms;
        moment.changed = None;
        self.held = Some(moment);
        Ok(())
    }

    /// Refuses keys that the cluster's clients can reach, and the target's could not.
    fn check_databases(&self, moment: &Moment) -> Result<(), Failure> {
        let target = &self.targets[0];
        if !target.is_in_cluster_mode() || self.source.is_cluster_mode {
            return Ok(());
        }
        for (database, segments) in (0..).zip(&moment.databases) {
            let database = self.source.shown(database);
            if database != 0
                && changes::values(moment, segments, &target.share)
                    .next()
                    .transpose()?
                    .is_some()
            {
                return Err(Failure::new(format!(
                    "database {database} has keys, and {} is in cluster mode, whose clients can select only database 0; give it \
                     the --redis-mode of this cluster, and start again",
                    target.addr
                )));
            }
        }
        Ok(())
    }

    fn advance_server(&mut self, server: usize, old: Option<&Moment>, new: &Moment) -> Result<(), Failure> {
        let state = self.targets[server].state();
        match old {
            None if self.export.copies_again || state == State::Copying => return self.copy(server, new),
            Some(old) if state == state_of(old) => {
                if old.functions == new.functions {
                    return self.send_difference(server, old, new);
                }
                self.targets[server].mark_changing_libraries(true)?;
                self.send_difference(server, old, new)?;
            }
            _ if state == state_of(new) => {
                let (addr, time) = (&self.targets[server].addr, format_time(new.time_ms));
                self.export.observer.note(&format!("resuming {addr} at {time}"));
            }
            // This master was ahead of another when the export ended.
            _ if state.time_ms() > Some(new.time_ms) => return Ok(()),
            _ => {
                return Err(copy_kept(
                    "the export's directory lacks the changes that the target needs next",
                ));
            }
        }
        self.targets[server].set_libraries(new.functions.as_ref())
    }

    fn send_difference(&mut self, server: usize, old: &Moment, new: &Moment) -> Result<(), Failure> {
        let mut expired = BTreeSet::new();
        // A flush gives its database other segments.
        let is_affected =
            old.indexes != new.indexes || !new.indexes.is_empty() && old.databases != new.databases;
        let present = if is_affected {
            self.present_indexes(server)?
        } else {
            None
        };
        loop {
            let target = &mut self.targets[server];
            let unswappable = target.unswappable(changes::has_swap(old, new))?;
            let difference = Difference {
                old,
                new,
                source: &self.source,
                share: &target.share,
                unswappable: &unswappable,
                expired: &expired,
                indexes: present.as_deref().map(|present| IndexChanges {
                    old: &old.indexes,
                    new: &new.indexes,
                    present,
                }),
            };
            let transaction = difference.transaction()?;
            let keys = target.commit(&transaction, state_of(new))?;
            if keys.is_empty() {
                self.followed.commands += transaction.commands() as u64;
                self.followed.bytes += transaction.bytes() as u64;
                transaction.losses.iter().for_each(|loss| self.warn(loss));
                return Ok(());
            }
            expired.extend(keys.into_iter().map(|key| (key.database, key.name)));
        }
    }

    /// The names of the search indexes that a server has. `None`, after a warning, if it can have none.
    fn present_indexes(&mut self, server: usize) -> Result<Option<Vec<Bytes>>, Failure> {
        let names = self.targets[server].indexes(self.source.spread)?;
        if let Err(why) = &names {
            let addr = &self.targets[server].addr;
            self.warn(&format!(
                "the search indexes are not exported to {addr}, because {why}"
            ));
        }
        Ok(names.ok())
    }

    /// Replaces all that the target has. Its marker says that it is unusable until the last transaction.
    fn copy(&mut self, server: usize, moment: &Moment) -> Result<(), Failure> {
        let target = &mut self.targets[server];
        self.export.observer.note(&format!(
            "copying; {} is unusable until the copy is complete",
            target.addr
        ));
        let share = target.share.clone();
        if let Some(warning) = target.begin_audit()? {
            self.warn(warning);
        }
        let mut copy = Copying {
            follower: self,
            server,
            transaction: Transaction::default(),
        };
        copy.push(vec!["FLUSHALL".into(), "ASYNC".into()])?;
        copy.send(State::Copying)?;
        if !moment.indexes.is_empty() && copy.follower.present_indexes(server)?.is_some() {
            copy.transaction.database = copy.follower.source.spread;
            let (old, new, present) = (&[], &moment.indexes, &[]);
            IndexChanges { old, new, present }.add(true, &mut copy)?;
        }
        for (database, segments) in (0..).zip(&moment.databases) {
            copy.transaction.database = copy.follower.source.shown(database);
            for value in changes::values(moment, segments, &share) {
                changes::create(&value?, &mut copy)?;
                copy.follower.followed.copied_keys += 1;
            }
        }
        copy.follower.targets[server].set_libraries(moment.functions.as_ref())?;
        copy.send(state_of(moment))
    }

    fn report(&mut self) -> Result<(), Failure> {
        if self.held.is_none()
            || self
                .reported
                .is_some_and(|reported| reported.elapsed() < REPORT_EVERY)
        {
            return Ok(());
        }
        self.reported = Some(Instant::now());
        for doubt in self.audit()? {
            self.export.observer.note(&format!("warning: {doubt}"));
        }
        let Followed {
            commands, time_ms, ..
        } = self.followed;
        let lag_s = now_ms().unsigned_abs().saturating_sub(time_ms) as f64 / 1000.0;
        self.export.observer.note(&format!(
            "following, {lag_s:.1} s behind; {commands} commands sent"
        ));
        Ok(())
    }

    pub(super) fn warn_of_key_space(&mut self, space: &str) {
        self.warn(&format!("the key space {space} is not exported, as Redis has no ordered keys; `quorate archive` includes it"));
    }

    fn warn(&mut self, text: &str) {
        if self.warned.insert(text.to_owned()) {
            self.export.observer.note(&format!("warning: {text}"));
        }
    }
}

fn state_of(moment: &Moment) -> State {
    State::Following {
        time_ms: moment.time_ms,
        digest: moment.digest,
    }
}

/// Sends the commands of a copy in small transactions.
struct Copying<'f, 'a> {
    follower: &'f mut Follower<'a>,
    server: usize,
    transaction: Transaction,
}

impl Copying<'_, '_> {
    fn send(&mut self, state: State) -> Result<(), Failure> {
        let sent = std::mem::take(&mut self.transaction);
        self.transaction.database = sent.database;
        self.follower.targets[self.server].commit(&sent, state)?;
        let done = self.follower.followed.copied_keys;
        self.follower
            .export
            .observer
            .progress(Progress { done, all: None }, format!("{done} keys copied"));
        Ok(())
    }
}

impl Sink for Copying<'_, '_> {
    fn push(&mut self, words: Vec<Bytes>) -> Result<(), Failure> {
        self.transaction.push(words)?;
        if self.transaction.bytes() >= self.follower.targets[self.server].copy_bytes() {
            self.send(State::Copying)?;
        }
        Ok(())
    }

    fn note_loss(&mut self, what: &'static str) {
        self.follower.warn(what);
    }
}
