//! Imports a running etcd (the *source*) into one of the cluster's etcd *key spaces*. It copies the source at one revision,
//! and then follows its events. The *cutover* ends the import, and opens the key space to clients. Each write to the key
//! space is a numbered *step*.
//!
//! The key space stores how far the import has come, so a new connection or a new process goes on from there. But the
//! source may have been restored from a snapshot meanwhile, and have other keys under the same revisions. So all keys are
//! compared after each new connection, as soon as it has caught up. An interrupted comparison resumes where it was. If the
//! source was restored during that short interruption, its lower revision or a compaction reveals it. The cutover then
//! needs only the last events and the leases.
//!
//! An import of a prefix watches all keys too, because only that shows that no event is outstanding. It passes the events of
//! other keys on without their contents, so that the key space counts the same revisions. One that neither follows nor resumes
//! needs no watch, and so no right beyond its prefix.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use prost::Message;
use quorate_etcd_snapshot::Auth;
use quorate_model_etcd::messages::etcd::{Event, EventType, KeyValue, RangeRequest};
use quorate_model_etcd::messages::inner::{BeginImport, ImportStep};

use super::compare::Walk;
use super::grpc::Responses;
use super::source::{Source, Stop};
use super::target::Target;
use super::users::Logins;
use super::{Sides, ZERO};
use crate::failure::Failure;
use crate::observer::Progress;

/// The size of a step, unless a single key is larger.
pub(super) const STEP_BYTES: usize = 1 << 20;
pub(super) const STEP_ITEMS: usize = 1_000;
const POLL_PAUSE: Duration = Duration::from_millis(50);
/// At the cutover no put may arrive for this long. Deletes may, since leases go on expiring. Kubernetes's controllers renew
/// their leadership every 2 s, so an API server that still serves them is noticed.
const QUIET: Duration = Duration::from_secs(3);
/// How long the cutover waits for that quiet to begin.
const CUTOVER_MAX: Duration = Duration::from_secs(5);

/// What the key space has at the end.
#[derive(Clone, Debug)]
pub struct Imported {
    /// Its keys.
    pub keys: u64,
    /// Its leases.
    pub leases: u64,
    /// Its revision.
    pub revision: i64,
    /// What has become of the users and roles, if they were wanted.
    pub logins: Option<Logins>,
}

struct Importer<'a> {
    sides: &'a Sides<'a>,
    source: Source<'a>,
    target: Target,
    /// Set to ask for the cutover. `None` if the import does not follow.
    stop: Option<&'a AtomicBool>,
    /// When the last put has arrived.
    last_put: Option<Instant>,
    /// The comparison that is under way.
    comparison: Option<Walk<'a>>,
    /// Whether one has ended, and the import has not followed the source since.
    has_compared: bool,
    /// Whether the source's events are needed.
    watches: bool,
    /// With a prefix, the leases that its keys have had.
    leases: BTreeSet<i64>,
    logins: Option<Logins>,
}

/// The source's events from the key space's position on.
struct Events {
    watch: Responses,
    /// So many of the first are applied already, because a watch starts only at a whole revision.
    applied: usize,
}

impl Sides<'_> {
    /// Imports into a key space that was never written, or resumes an import. With `stop` it follows the source until that
    /// flag is set. With `copies_again` it discards what an unfinished import has left.
    ///
    /// # Errors
    /// If it has not caught up. The key space then goes on refusing clients.
    pub fn import(&self, stop: Option<&AtomicBool>, copies_again: bool) -> Result<Imported, Failure> {
        let mut importer = Importer {
            sides: self,
            source: Source::connect(self)?,
            target: Target::connect(self)?,
            stop,
            last_put: None,
            comparison: None,
            has_compared: false,
            watches: true,
            leases: BTreeSet::new(),
            logins: None,
        };
        let mut has_begun = false;
        loop {
            let begun = if has_begun {
                Ok(())
            } else {
                importer.begin(copies_again)
            };
            has_begun = begun.is_ok();
            match begun.and_then(|()| importer.run()) {
                Ok(imported) => return Ok(imported),
                Err(Stop::Broken(why)) => importer.source.reconnect(why)?,
                Err(Stop::Compacted) => {
                    let revision = importer.target.state.revision;
                    return Err(needs_copy(format!(
                        "the source has compacted its history beyond revision {revision}, which the import has reached"
                    )));
                }
                Err(Stop::Failed(failure)) => return Err(failure),
            }
        }
    }
}

fn needs_copy(why: String) -> Failure {
    Failure::new(why + "; --copy-again begins anew")
}

/// Takes as many items as belong in one step.
pub(super) fn take_step<M: Message>(items: &mut VecDeque<M>) -> Vec<M> {
    let mut bytes = 0;
    let fitting = items.iter().take(STEP_ITEMS).take_while(|item| {
        bytes += item.encoded_len();
        bytes <= STEP_BYTES
    });
    items.drain(..fitting.count().max(1).min(items.len())).collect()
}

impl Importer<'_> {
    fn begin(&mut self, copies_again: bool) -> Result<(), Stop> {
        let (state, source) = (&self.target.state, self.source.cluster_id);
        let revision = match state.import.as_ref().filter(|_| !copies_again) {
            Some(last) if last.source != source => {
                return Err(
                    needs_copy("the key space has an unfinished import of another etcd".to_owned()).into(),
                );
            }
            Some(last) if last.prefixes != self.sides.prefixes.stored() => {
                return Err(needs_copy(
                    "the key space has an unfinished import of other prefixes".to_owned(),
                )
                .into());
            }
            Some(_) => {
                self.sides
                    .observer
                    .note(&format!("resuming at revision {}", state.revision));
                0
            }
            None => self.source.revision()?,
        };
        let is_whole = self.sides.prefixes.is_all();
        self.watches = is_whole || self.stop.is_some() || revision == 0;
        if self.watches && !is_whole && !self.source.may_read_all()? {
            return Err(Failure::new(
                "following or resuming the import of a prefix needs a user of etcd who may read all keys; log in as one, \
                 or stop the prefix's clients, and give --copy-again instead of --follow",
            )
            .into());
        }
        if !is_whole && revision > 0 {
            self.sides
                .check_prefixes(!self.source.page(&ZERO, revision)?.kvs.is_empty())?;
        }
        let auth = match self.sides.takes_users {
            Some(false) => Auth::default(),
            _ => self.source.auth()?,
        };
        let last_run = state.import.as_ref().map_or(0, |last| last.run);
        let begin = Some(BeginImport {
            source,
            revision,
            last_run,
            prefixes: self.sides.prefixes.stored().to_vec(),
        });
        self.target.step(ImportStep {
            begin,
            ..ImportStep::default()
        })?;
        // A node of an older release drops the field that it does not know.
        if self
            .target
            .state
            .import
            .iter()
            .any(|import| import.prefixes != self.sides.prefixes.stored())
        {
            return Err(Failure::new(
                "importing a prefix needs a cluster that has finished its upgrade to this release",
            )
            .into());
        }
        self.logins = self.sides.bring_users(&auth, &mut self.target)?;
        // Each empty step deletes some more of what an earlier import has left.
        while !self.target.state.clear_from.is_empty() {
            self.target.step(ImportStep::default())?;
        }
        Ok(())
    }

    /// Does the rest of the import on the present connection.
    fn run(&mut self) -> Result<Imported, Stop> {
        self.source_revision()?;
        self.copy()?;
        let applied = self
            .target
            .state
            .import
            .as_ref()
            .map_or(0, |import| import.position as usize);
        let watch = self.watches.then(|| self.source.watch(self.revision() + 1));
        let mut events = watch.transpose()?.map(|watch| Events { watch, applied });
        loop {
            // The key space keeps only so much history, and a comparison needs the revision at which it began.
            if self.comparison.is_none() {
                self.catch_up(&mut events)?;
            }
            let (sides, revision) = (self.sides, self.revision());
            let comparison = self
                .comparison
                .get_or_insert_with(|| Walk::new(sides, [revision; 2]));
            comparison.is_repeated = self.has_compared;
            let compared = comparison.next(&mut self.source, &mut self.target);
            self.leases.append(&mut comparison.leases);
            self.comparison
                .take_if(|_| !matches!(compared, Err(Stop::Broken(_))));
            match compared {
                Ok(None) => break,
                Ok(Some((key, _))) => {
                    return Err(needs_copy(format!(
                        "the key \"{}\" differs from the source's, whose history must have changed",
                        key.escape_ascii()
                    ))
                    .into());
                }
                // The watch may still have all events.
                Err(Stop::Compacted) if self.watches => self
                    .sides
                    .observer
                    .note("the source has compacted during the comparison, which begins anew"),
                Err(stop) => return Err(stop),
            }
        }
        self.has_compared = true;
        if let Some(stop) = self.stop {
            self.catch_up(&mut events)?;
            self.sides.observer.note(&format!(
                "caught up at revision {}; following until SIGTERM",
                self.revision()
            ));
            while !stop.load(Relaxed) {
                std::thread::sleep(POLL_PAUSE);
                self.catch_up(&mut events)?;
                self.source.note_progress();
                self.has_compared = false;
            }
        }
        self.cut_over(&mut events)
    }

    /// The newest revision that the key space has whole, once the copy is done.
    fn revision(&self) -> i64 {
        self.target.state.imported_revision().unwrap_or_default()
    }

    fn source_revision(&self) -> Result<i64, Stop> {
        match (self.source.revision()?, self.target.state.revision) {
            (theirs, ours) if theirs < ours => Err(needs_copy(format!(
                "the source has gone back from revision {ours} to {theirs}"
            ))
            .into()),
            (theirs, _) => Ok(theirs),
        }
    }

    fn send(&mut self, step: ImportStep) -> Result<(), Failure> {
        self.target.step(step).inspect(|()| self.source.note_progress())
    }

    fn copy(&mut self) -> Result<(), Stop> {
        let mut done = 0u64;
        while let Some(import) = self
            .target
            .state
            .import
            .as_ref()
            .filter(|import| !import.next_key.is_empty())
        {
            let page = self.source.page(&import.next_key, self.target.state.revision)?;
            let all = done.checked_add_signed(page.count);
            done += page.kvs.len() as u64;
            let mut left = VecDeque::from(page.kvs);
            while !left.is_empty() {
                self.send(ImportStep {
                    kvs: take_step(&mut left),
                    ..ImportStep::default()
                })?;
            }
            if !page.more {
                self.send(ImportStep {
                    ends_copy: true,
                    ..ImportStep::default()
                })?;
            }
            self.sides
                .observer
                .progress(Progress { done, all }, format!("copied {done} keys"));
        }
        Ok(())
    }

    /// Applies the events up to the revision that the source has now, or a later one.
    fn catch_up(&mut self, events: &mut Option<Events>) -> Result<(), Stop> {
        let Some(events) = events else { return Ok(()) };
        let revision_of = |event: &Event| event.kv.as_ref().map_or(0, |pair| pair.mod_revision);
        let (goal, mut left, mut bytes) = (self.source_revision()?, VecDeque::new(), 0);
        let mut is_reached = self.revision() >= goal;
        while !is_reached {
            let mut response = self.source.events(&mut events.watch)?;
            is_reached = !response.fragment
                && response
                    .events
                    .last()
                    .is_some_and(|last| revision_of(last) >= goal);
            response
                .events
                .iter_mut()
                .for_each(|event| self.note_event(event));
            bytes += response.encoded_len();
            let skipped = events.applied.min(response.events.len());
            events.applied -= skipped;
            left.extend(response.events.into_iter().skip(skipped));
            // The last event is held back until it is known whether its revision goes on.
            let held = left.split_off(left.len().saturating_sub((!is_reached).into()));
            if is_reached || bytes >= STEP_BYTES {
                bytes = 0;
                while !left.is_empty() {
                    let events = take_step(&mut left);
                    let is_cut =
                        left.front().or(held.front()).map(revision_of) == events.last().map(revision_of);
                    self.send(ImportStep {
                        events,
                        is_cut,
                        ..ImportStep::default()
                    })?;
                }
                let (revision, behind) = (self.revision(), (goal - self.revision()).max(0));
                self.sides.observer.progress(
                    Progress::default(),
                    format!("at revision {revision}, {behind} behind"),
                );
            }
            left.extend(held);
        }
        Ok(())
    }

    /// Notes the time and the lease of a put. Empties an event that is not under the prefixes.
    fn note_event(&mut self, event: &mut Event) {
        let Some(pair) = &mut event.kv else { return };
        if self.sides.prefixes.of(&pair.key).is_none() {
            *pair = KeyValue {
                mod_revision: pair.mod_revision,
                ..KeyValue::default()
            };
        } else if event.r#type == EventType::PUT {
            self.last_put = Some(Instant::now());
            self.leases.extend(self.sides.lease_to_note(pair));
        }
    }

    fn cut_over(&mut self, events: &mut Option<Events>) -> Result<Imported, Stop> {
        self.catch_up(events)?;
        let begun = Instant::now();
        loop {
            // A lease that a key has was granted before its put. So the list is complete unless a put follows.
            let listed = Instant::now();
            let mut leases = VecDeque::from(self.source.leases(&self.leases)?);
            self.target.step(ImportStep {
                clears_leases: true,
                ..ImportStep::default()
            })?;
            while !leases.is_empty() {
                self.target.step(ImportStep {
                    leases: take_step(&mut leases),
                    ..ImportStep::default()
                })?;
            }
            if self.stop.is_none() {
                if self.source_revision()? > self.revision() {
                    self.sides.observer.note(match self.sides.prefixes.is_all() {
                        true => "the source is being written to, and later changes are not imported; see --follow",
                        false => "the source has taken later writes, perhaps only under other prefixes; `quorate compare` can tell",
                    });
                }
                break;
            }
            std::thread::sleep(QUIET.saturating_sub(listed.elapsed()));
            self.catch_up(events)?;
            if self.last_put < Some(listed) {
                break;
            } else if begun.elapsed() >= CUTOVER_MAX {
                return Err(Failure::new("the source is still being written to, so the import has not ended; stop its clients, and run it again").into());
            }
        }
        let revision = self.revision();
        let keys = self
            .target
            .range(RangeRequest {
                count_only: true,
                key: ZERO,
                range_end: ZERO,
                revision,
                ..RangeRequest::default()
            })?
            .count
            .cast_unsigned();
        self.target.step(ImportStep {
            ends: true,
            ..ImportStep::default()
        })?;
        Ok(Imported {
            keys,
            leases: self.target.state.leases,
            revision,
            logins: self.logins.take(),
        })
    }
}
