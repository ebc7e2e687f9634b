//! Upgrades a directory written by fjall 3, the state engine of version 0.1.
//!
//! ```text
//! version, lock    fjall's own
//! keyspaces/0/     fjall's own
//! keyspaces/1/     the state: a tree such as this engine has
//! <number>.jnl     journals: what the tree may not have yet
//! ```
//!
//! No table is copied. The journals are read into a memtable, which is added to the tree as one run. Then the tree's
//! folder is moved to its new place, and the rest is deleted. Every step can be repeated after a crash, because
//! replaying the journals is idempotent.
//!
//! A journal is a sequence of batches, with little-endian integers. A batch is `1, count u32, seqno u64`, then `count`
//! items, then `3, checksum u64, "FJL\x03"`. An item is `2, type u8, compression u8, keyspace u64, key length u16,
//! value length u32, stored length u32, key, value`. The checksum is XXH3-64 of the items. Each journal but the newest
//! was synced before the next began. The newest may be torn, and is read up to the first invalid batch; the Raft log
//! has what follows.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::memtable::Memtable;
use super::merge::changes;
use super::open::{remove_folder, sync_folder};
use super::tree::{Item, Step, Tree, failed};
use crate::engine::EngineError;

const KEYSPACES: &str = "keyspaces";
/// The number of the only keyspace, and the name of its folder.
const STATE: u64 = 1;
const JOURNAL: &str = "jnl";
const FILES: [&str; 2] = ["version", "probe"];

const ACTION: &str = "upgrade from fjall";

/// The tree of fjall's directory, if it is one.
pub(super) fn old_tree(path: &Path) -> Option<PathBuf> {
    let tree = path.join(KEYSPACES).join(STATE.to_string());
    tree.is_dir().then_some(tree)
}

/// Adds to the tree what only the journals have.
pub(super) fn replay(path: &Path, tree: &Tree) -> Result<(), EngineError> {
    let io = |error| failed(ACTION, path, error);
    let flushed = tree.highest_seqno();
    let memtable = Memtable::for_keys(0);
    let journals = journals(path).map_err(io)?;
    for (nth, (_, journal)) in journals.iter().enumerate() {
        let bytes = fs::read(journal).map_err(io)?;
        let mut rest = &bytes[..];
        while let Some((seqno, items, after)) = batch(rest) {
            rest = after;
            // Fjall flushes in the order of the batches.
            if flushed.is_none_or(|flushed| seqno > flushed) {
                memtable.write(items.into_iter());
            }
        }
        let is_newest = nth == journals.len() - 1;
        if !is_newest && rest.iter().any(|byte| *byte != 0) {
            let reason = format!(
                "{}: damaged at byte {}",
                journal.display(),
                bytes.len() - rest.len()
            );
            return Err(EngineError::new(ACTION, reason));
        }
    }
    if memtable.len() == 0 {
        return Ok(());
    }
    match tree.write(changes(&[Arc::new(memtable)], b"", b"", Item::new))? {
        Step::Done => Ok(()),
        Step::NoSpace | Step::Nothing => Err(failed(ACTION, path, "the disk is full")),
    }
}

/// Deletes fjall's remaining files. It first syncs the tree's move, which a process that crashed may have left
/// unsynced.
pub(super) fn remove_rest(path: &Path) -> io::Result<()> {
    let journals = journals(path)?;
    if journals.is_empty() && !path.join(KEYSPACES).try_exists()? {
        return Ok(());
    }
    sync_folder(path)?;
    let files = FILES.iter().map(|name| path.join(name));
    for file in journals.into_iter().map(|(_, journal)| journal).chain(files) {
        match fs::remove_file(file) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    // Removed last, because its presence signals that the cleanup is incomplete.
    remove_folder(&path.join(KEYSPACES))?;
    sync_folder(path)
}

/// The journal files with their numbers, oldest first.
fn journals(path: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut journals = Vec::new();
    for entry in fs::read_dir(path)? {
        let file = entry?.path();
        let number = file.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
        if let Some(number) = number.filter(|_| file.extension().is_some_and(|of| of == JOURNAL)) {
            journals.push((number, file));
        }
    }
    journals.sort_unstable();
    Ok(journals)
}

type Change<'a> = (&'a [u8], Option<&'a [u8]>);

/// Parses the first batch, if it is valid. Returns its sequence number, its changes to the state, and the remaining
/// bytes.
fn batch(bytes: &[u8]) -> Option<(u64, Vec<Change<'_>>, &[u8])> {
    let mut rest = bytes;
    if take(&mut rest, 1)? != [1] {
        return None;
    }
    let count = number(&mut rest, 4)?;
    let seqno = number(&mut rest, 8)?;
    let items = rest;
    let mut changes = Vec::new();
    for _ in 0..count {
        let [2, kind, 0] = take(&mut rest, 3)? else {
            return None;
        };
        let keyspace = number(&mut rest, 8)?;
        let key_len = number(&mut rest, 2)? as usize;
        take(&mut rest, 4)?;
        let value_len = number(&mut rest, 4)? as usize;
        let key = take(&mut rest, key_len)?;
        let value = take(&mut rest, value_len)?;
        if keyspace == STATE {
            changes.push((key, (*kind == 0).then_some(value)));
        }
    }
    let checksum = xxhash_rust::xxh3::xxh3_64(&items[..items.len() - rest.len()]);
    let is_sound = take(&mut rest, 1)? == [3]
        && take(&mut rest, 8)? == checksum.to_le_bytes()
        && take(&mut rest, 4)? == b"FJL\x03";
    is_sound.then_some((seqno, changes, rest))
}

fn take<'a>(rest: &mut &'a [u8], len: usize) -> Option<&'a [u8]> {
    rest.split_off(..len)
}

fn number(rest: &mut &[u8], len: usize) -> Option<u64> {
    let bytes = take(rest, len)?;
    Some(
        bytes
            .iter()
            .rev()
            .fold(0, |number, byte| number << 8 | u64::from(*byte)),
    )
}
