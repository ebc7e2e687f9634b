//! At the end of `import --follow` (the *cutover*), compares the [suspect keys](super::suspects), whose replay may not have
//! been exact, with the source Redis, and copies those that differ.
//!
//! The source's writers have stopped by then, so what it holds is the end of its stream.

use bytes::Bytes;

use super::batch::Batch;
use super::deadlines::{SUSPECT_SCORE, SUSPECT_TAG};
use super::follower::Follower;
use super::halt::Halt;
use super::{expiry, source};
use crate::cluster::Nodes;
use crate::compare::Pair;
use crate::failure::Failure;
use crate::item::Key;
use crate::read::replication::{Event, restored};

/// How many values are fetched from the source at once. Each may be large.
const DUMPS_AT_ONCE: usize = 16;

/// Returns why the cluster may still differ from the source, if it may.
pub(super) fn run(follower: &mut Follower<'_>, nodes: &Nodes) -> Option<String> {
    let mut repair = Repair {
        follower,
        compared: 0,
        copied: 0,
        surplus: 0,
        first_surplus: None,
    };
    if let Err(halt) = repair.all(nodes) {
        let why = Failure::from(halt);
        return Some(format!(
            "keys that may differ from the source could not be compared or copied: {why}"
        ));
    }
    let Repair {
        compared,
        copied,
        surplus,
        ..
    } = repair;
    let report = format!("compared {compared} keys with the source, and copied {copied} that differed");
    repair.follower.observer.note(&report);
    repair.first_surplus.map(|key| {
        let key = key.escape_ascii().to_string();
        format!("the cluster has keys that the source lacks ({surplus}, such as \"{key:.200}\"); see `quorate compare`")
    })
}

struct Repair<'a, 'f> {
    follower: &'a mut Follower<'f>,
    compared: usize,
    copied: usize,
    /// How many keys only the cluster has. They are not deleted, because the source may just have lost them.
    surplus: usize,
    first_surplus: Option<Bytes>,
}

impl Repair<'_, '_> {
    fn all(&mut self, nodes: &Nodes) -> Result<(), Halt> {
        let url = self.follower.url;
        let masters = source::latest(url, &self.follower.target.checkpoint.masters)?;
        let mut pair = Pair::open(nodes, &url.at(&masters[0].addr))?;
        for database in expiry::indexed(self.follower.target, self.follower.databases.clone())? {
            let of_source = self.follower.planner.choices.database.unwrap_or(database);
            let mut pages = expiry::Pages::of(self.follower.target, database, SUSPECT_SCORE..=SUSPECT_SCORE)?;
            while let Some(members) = pages.next(self.follower.target)? {
                self.page(
                    &mut pair,
                    [database, of_source],
                    &expiry::tagged(&members, SUSPECT_TAG),
                )?;
            }
        }
        Ok(())
    }

    /// `databases` are the cluster's and the source's.
    fn page(&mut self, pair: &mut Pair, databases: [u64; 2], keys: &[Bytes]) -> Result<(), Halt> {
        self.compared += keys.len();
        let mut batch = Batch::default();
        for findings in pair.differences(databases, keys)?.chunks(DUMPS_AT_ONCE) {
            let keys = Vec::from_iter(findings.iter().map(|finding| finding.key.clone()));
            for (finding, payload) in findings.iter().zip(pair.dumps_of_other(databases[1], &keys)?) {
                let name = finding.key.clone();
                match finding.sides[1].as_ref().zip(payload) {
                    Some((theirs, payload)) => {
                        let key = Key {
                            database: databases[1],
                            name,
                        };
                        self.copy(key, theirs.deadline_ms, &payload, &mut batch)?;
                    }
                    None => {
                        self.surplus += 1;
                        self.first_surplus.get_or_insert(name);
                    }
                }
            }
        }
        self.follower.target.commit(batch)
    }

    fn copy(
        &mut self,
        key: Key,
        deadline_ms: Option<i64>,
        payload: &[u8],
        batch: &mut Batch,
    ) -> Result<(), Halt> {
        let target = &self.follower.target;
        let owner = target
            .checkpoint
            .masters
            .iter()
            .position(|master| master.owns(&key.name));
        let (owner, keys_before) = (owner.ok_or_else(Halt::slots_moved)?, target.checkpoint.tally.keys);
        for item in restored(key, deadline_ms, payload, &target.cluster.shape)? {
            let event = Event::Value(item);
            self.follower.target.make_room(batch, event.bytes())?;
            self.follower.take(owner, event, batch)?;
        }
        // A value that the cluster cannot hold is reported as left out instead.
        self.copied += usize::from(self.follower.target.checkpoint.tally.keys > keys_before);
        Ok(())
    }
}
