//! Opens or creates the engine's directory.
//!
//! ```text
//! lock                  locked while the engine is open
//! tree/current          names the current manifest: its number u64le | its checksum u128le, XXH3 | 0
//! tree/v<number>        a manifest: the list of tables of one version
//! tree/tables/<number>  a table
//! tree.new/             a tree that is being created
//! spills/<number>/      a temporary engine, which does not outlast the process
//! ```
//!
//! Data that can be read back is not necessarily on the device. The last process may have died before it synced a new
//! `current`, or the sync may have failed, after which Linux treats the pages as clean. Tables and manifests are synced
//! before `current` refers to them, so only `current` is in doubt. Every start therefore rewrites the manifest under a
//! new number, rewrites `current`, and syncs both, before it deletes a file or reports anything as durable (rules P1
//! and P2).
//!
//! Codes such as P1 name rules in `docs/internals/rules.md`.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;

use super::space::DiskSpace;
use super::tree::{Tree, failed};
use super::{LsmOptions, fjall_upgrade};
use crate::disk::whole_file::create_folder;
use crate::engine::EngineError;

const LOCK: &str = "lock";
const TREE: &str = "tree";
const NEW_TREE: &str = "tree.new";
pub(super) const SPILLS: &str = "spills";
const CURRENT: &str = "current";
/// The size of `current`: number, checksum and a zero byte.
const CURRENT_BYTES: usize = 8 + 16 + 1;

pub(super) fn open(
    path: &Path,
    options: &LsmOptions,
    space: &Arc<DiskSpace>,
    main: Option<&Tree>,
) -> Result<Tree, EngineError> {
    let io = |error| failed("open", path, error);
    check_is_ours(path).map_err(io)?;
    create_folder(path).map_err(io)?;
    let lock = Arc::new(lock(path).map_err(io)?);
    let open_tree = |tree: &Path| Tree::open(tree, options, space, Arc::clone(&lock), main);
    remove_folder(&path.join(SPILLS)).map_err(io)?;
    let tree = path.join(TREE);
    if !tree.try_exists().map_err(io)? {
        let new = if let Some(old) = fjall_upgrade::old_tree(path) {
            rewrite_manifest(&old).map_err(io)?;
            fjall_upgrade::replay(path, &open_tree(&old)?)?;
            old
        } else {
            // Created under another name and then renamed, so that a crash leaves no half-made tree.
            let new = path.join(NEW_TREE);
            remove_folder(&new).map_err(io)?;
            open_tree(&new)?;
            new
        };
        fs::rename(&new, &tree).map_err(io)?;
    }
    // Also if the tree was there: the last process may have died between the rename and this sync.
    sync_folder(path).map_err(io)?;
    fjall_upgrade::remove_rest(path).map_err(io)?;
    rewrite_manifest(&tree).map_err(io)?;
    open_tree(&tree)
}

/// Refuses a directory that holds something else.
fn check_is_ours(path: &Path) -> io::Result<()> {
    if path.join(TREE).is_dir() || fjall_upgrade::old_tree(path).is_some() {
        return Ok(());
    }
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let name = entry?.file_name();
        if ![LOCK, NEW_TREE].iter().any(|known| name == *known) {
            return Err(io::Error::other(format!(
                "neither empty nor a state engine: it holds {}",
                name.display()
            )));
        }
    }
    Ok(())
}

fn lock(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    let lock = options
        .write(true)
        .create(true)
        .truncate(false)
        .open(path.join(LOCK))?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(TryLockError::WouldBlock) => Err(io::Error::other("in use")),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Rewrites the current manifest under a new number, and then `current`.
fn rewrite_manifest(tree: &Path) -> io::Result<()> {
    let damaged = |what: &str| io::Error::new(io::ErrorKind::InvalidData, format!("damaged: {what}"));
    let current = fs::read(tree.join(CURRENT))?;
    let Some((number, checksum)) = current
        .split_first_chunk::<8>()
        .filter(|_| current.len() == CURRENT_BYTES)
    else {
        return Err(damaged("current"));
    };
    let name = format!("v{}", u64::from_le_bytes(*number));
    let list = fs::read(tree.join(&name))?;
    if xxhash_rust::xxh3::xxh3_128(&list).to_le_bytes() != checksum[..16] {
        return Err(damaged(&name));
    }
    let mut highest = 0;
    for entry in fs::read_dir(tree)? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        highest = highest.max(
            name.strip_prefix('v')
                .map_or(0, |number| number.parse().unwrap_or(0)),
        );
        if name.starts_with(".tmp") {
            // A `current` that was not finished.
            fs::remove_file(entry.path())?;
        }
    }
    let next: u64 = highest + 1;
    write_synced(&tree.join(format!("v{next}")), &list)?;
    sync_folder(tree)?;
    let temporary = tree.join(".tmp-current");
    write_synced(&temporary, &[&next.to_le_bytes(), checksum].concat())?;
    fs::rename(&temporary, tree.join(CURRENT))?;
    sync_folder(tree)
}

fn write_synced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

pub(super) fn remove_folder(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

pub(super) fn sync_folder(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}
