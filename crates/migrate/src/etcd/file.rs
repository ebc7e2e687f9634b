//! Imports a snapshot file of etcd into one of the cluster's etcd *key spaces*.
//!
//! The file is older than what etcd's clients have seen since. So it is loaded as a backup is: the key space then has a
//! revision that no client knows, and every watcher learns that it must list again. The whole file is read and checked before
//! anything is written.

use std::collections::VecDeque;
use std::path::Path;

use quorate_etcd_snapshot::Snapshot;
use quorate_model_etcd::messages::etcd::{Empty, KeyValue};
use quorate_model_etcd::messages::inner::{BackupPage, Lease, RestoreStep, State};
use quorate_model_etcd::{Error, TTL_MIN, Write, granted_ttl};

use super::Sides;
use super::import::{Imported, STEP_BYTES, STEP_ITEMS, take_step};
use super::preview::Preview;
use super::target::Target;
use crate::failure::Failure;
use crate::observer::Progress;

fn unreadable(path: &Path) -> impl Fn(quorate_etcd_snapshot::Error) -> Failure {
    move |error| Failure::new(format!("{}: {error}", path.display()))
}

impl Sides<'_> {
    fn read_file(&self, path: &Path) -> Result<(Snapshot, Preview), Failure> {
        self.observer
            .progress(Progress::default(), "reading the snapshot".to_owned());
        let mut snapshot =
            Snapshot::open(path, self.prefixes.common(), &std::env::temp_dir()).map_err(unreadable(path))?;
        if !snapshot.has_checksum() {
            self.observer
                .note("the file has no checksum, so damage inside a key or a value would go unnoticed. If it is a member's own, it may \
                 lack the last writes unless that etcd was stopped cleanly");
        }
        let mut preview = Preview {
            revision: snapshot.revision,
            ..Preview::default()
        };
        for pair in snapshot.pairs() {
            preview.add(pair.map_err(unreadable(path))?, &self.prefixes);
        }
        Ok((snapshot, preview))
    }

    /// Reads a snapshot file as an import would, and changes nothing.
    ///
    /// # Errors
    /// If it is not a whole snapshot of etcd.
    pub fn preview_file(&self, path: &Path) -> Result<Preview, Failure> {
        let (mut snapshot, mut preview) = self.read_file(path)?;
        let leases = self
            .leases(&mut snapshot, &mut preview)
            .map_err(unreadable(path))?;
        preview.leases = leases.iter().map(|lease| lease.id).collect();
        preview.logins = self.plan_users(&snapshot.auth);
        Ok(preview)
    }

    /// Imports a snapshot file into a key space that was never written, or with `replaces` into any.
    ///
    /// # Errors
    /// If the file or the key space does not do, and then nothing is changed. After a later failure the key space refuses
    /// clients until the import is repeated.
    pub fn import_file(&self, path: &Path, replaces: bool) -> Result<Imported, Failure> {
        let mut target = Target::connect(self)?;
        check_target(&target, replaces)?;
        let (mut snapshot, mut preview) = self.read_file(path)?;
        self.check_prefixes(preview.keys > 0)?;
        if let Some(reason) = preview.reasons.first() {
            return Err(Failure::new(format!(
                "{reason}; nothing was written, and --dry-run lists such keys"
            )));
        }
        let mut leases = self
            .leases(&mut snapshot, &mut preview)
            .map_err(unreadable(path))?;
        target.read_state()?;
        check_target(&target, replaces)?;
        let (quota_bytes, needed) = (
            target.state.quota_bytes,
            State::restored_bytes(preview.bytes, leases.len() as u64),
        );
        if (1..=needed).contains(&quota_bytes) {
            return Err(Failure::new(format!(
                "key space {}: the file needs {needed} bytes, and the quota is {quota_bytes}; raise it with `quorate ctl etcd quota`",
                self.name
            )));
        }
        let logins = self.bring_users(&snapshot.auth, &mut target)?;

        let step = RestoreStep {
            restore: target.state.restore + 1,
            run: target.run,
            ..RestoreStep::default()
        };
        // Each page sets the quota and the retention, which are to stay.
        let empty = BackupPage {
            revision: snapshot.revision,
            quota_bytes,
            retention: target.state.retention.clone(),
            run: target.run,
            ..BackupPage::default()
        };
        while restore_step(&mut target, &Write::Clear(step.clone()), &step)?.clear_from != b""[..] {}
        loop {
            let leases_of_page = take_step(&mut leases);
            target.write::<Empty>(&Write::Load(BackupPage {
                leases: leases_of_page,
                ..empty.clone()
            }))?;
            if leases.is_empty() {
                break;
            }
        }
        let is_wanted =
            |pair: &Result<KeyValue, _>| pair.iter().all(|pair| self.prefixes.of(&pair.key).is_some());
        let (mut pairs, mut done) = (snapshot.pairs().filter(is_wanted).peekable(), 0);
        while pairs.peek().is_some() {
            let (mut page, mut bytes) = (empty.clone(), 0);
            while bytes < STEP_BYTES
                && page.kvs.len() < STEP_ITEMS
                && let Some(pair) = pairs.next()
            {
                let pair = pair.map_err(unreadable(path))?;
                bytes += pair.key.len() + pair.value.len();
                page.kvs.push(pair);
            }
            done += page.kvs.len() as u64;
            target.write::<Empty>(&Write::Load(page))?;
            self.observer.progress(
                Progress {
                    done,
                    all: Some(preview.keys),
                },
                format!("copied {done} keys"),
            );
        }
        let state = restore_step(&mut target, &Write::Open(step.clone()), &step)?;
        Ok(Imported {
            keys: done,
            leases: state.leases,
            revision: state.revision,
            logins,
        })
    }

    /// The leases to import: with a prefix, only those of its keys. A lease that a key names but the file lacks was being
    /// revoked, and gets the shortest TTL.
    fn leases(
        &self,
        snapshot: &mut Snapshot,
        preview: &mut Preview,
    ) -> Result<VecDeque<Lease>, quorate_etcd_snapshot::Error> {
        let lease = |id, ttl| Lease {
            id,
            ttl: granted_ttl(ttl).unwrap_or(TTL_MIN),
            ..Lease::default()
        };
        let mut leases = VecDeque::new();
        for found in snapshot.leases() {
            let (id, ttl) = found?;
            if preview.leases.remove(&id) || self.prefixes.is_all() && id != 0 {
                leases.push_back(lease(id, ttl));
            }
        }
        leases.extend(preview.leases.iter().map(|id| lease(*id, TTL_MIN)));
        Ok(leases)
    }
}

fn check_target(target: &Target, replaces: bool) -> Result<(), Failure> {
    if replaces || target.state.may_be_restored() {
        return Ok(());
    }
    Err(Failure::new(format!(
        "key space {} is in use; nothing was written. Import into a new one, or give --existing replace",
        target.name
    )))
}

/// Sends a step, and makes sure that no other restore has begun meanwhile.
fn restore_step(target: &mut Target, write: &Write, step: &RestoreStep) -> Result<State, Failure> {
    let state: State = target.write(write)?;
    if state.restore != step.restore || state.import.is_some() || state.is_restored_by_another(step.run) {
        return Err(target.refused(Error::OtherImport));
    }
    Ok(state)
}
