//! Saves the former key ranges of the *raw regions* (the shards of TiKV's raw keys) in the data directory. Some of TiKV's
//! clients go on scanning by the ranges that they first learned, and must be served by those after a restart too (ADR 34).
//!
//! The file `REGIONS` has the result of [`Map::encode_history`], and then its CRC-32C in little-endian order. Nothing else
//! depends on it, so a node that cannot read or write it logs that and goes on.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use quorate_storage::disk::whole_file;
use quorate_tikv::Map;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

const NAME: &str = "REGIONS";

/// The pause after a save, which bounds the writes to a megabyte a second. It does not grow with a slow disk, because a
/// crash loses the regions that have come and gone since the last save.
const PAUSE_PER_BYTE: Duration = Duration::from_micros(1);

/// Adds the saved history to the first map of a process.
pub(super) fn load(directory: &Path, first: &Map) {
    let path = directory.join(NAME);
    match fs::read(&path).and_then(|file| restore(&file, first).ok_or(io::ErrorKind::InvalidData.into())) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => tracing::warn!(
            path = %path.display(),
            %error,
            "the former regions cannot be read; TiKV's Python clients that connected before a merge may fail to scan"
        ),
        _ => {}
    }
}

fn restore(file: &[u8], map: &Map) -> Option<()> {
    let (history, checksum) = file.split_last_chunk()?;
    (crc32c::crc32c(history).to_le_bytes() == *checksum).then(|| map.restore_history(history))?
}

/// Saves the history whenever a new map has changed it.
pub(super) async fn keep_saved(directory: PathBuf, mut maps: watch::Receiver<Arc<Map>>) {
    let (mut saved, mut failures) = (Arc::new(Vec::new()), 0);
    loop {
        let (map, path, last) = (
            maps.borrow_and_update().clone(),
            directory.join(NAME),
            saved.clone(),
        );
        match spawn_blocking(move || save(&path, &map, &last)).await {
            Ok(Ok(history)) => saved = Arc::new(history),
            Ok(Err(error)) => {
                failures += 1;
                if crate::should_log(failures) {
                    tracing::warn!(%error, times = failures, "the file {NAME} cannot be written");
                }
            }
            Err(_) => return,
        }
        sleep(PAUSE_PER_BYTE * saved.len() as u32).await;
        if maps.changed().await.is_err() {
            return;
        }
    }
}

/// Writes the history of a map unless it equals `last`, and returns it.
fn save(path: &Path, map: &Map, last: &[u8]) -> io::Result<Vec<u8>> {
    let history = map.encode_history();
    if history != last {
        let checksum = crc32c::crc32c(&history).to_le_bytes();
        whole_file::replace(path, &[&history[..], &checksum].concat())?;
    }
    Ok(history)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use quorate_proto::{Epoch, KeySpace, Region};
    use quorate_request::Span;
    use quorate_storage::{ShardId, StoreId};

    use super::*;

    fn map(regions: Vec<Region>) -> Map {
        Map::new(1, StoreId(1), BTreeMap::new(), regions)
    }

    #[test]
    fn a_whole_file_is_loaded_and_a_damaged_one_is_not() {
        let directory = tempfile::tempdir().unwrap();
        let loaded = || {
            let first = map(Vec::new());
            load(directory.path(), &first);
            first.encode_history()
        };
        assert_eq!(loaded(), b"");

        let region = Region {
            shard: ShardId(7),
            span: Span::from_keys(KeySpace::Raw, b"a", b"m"),
            epoch: Epoch::default(),
            members: Vec::new(),
            leader: None,
        };
        let path = directory.path().join(NAME);
        let history = save(&path, &map(vec![region]), &[]).unwrap();
        assert_eq!(loaded(), history);

        let whole = fs::read(&path).unwrap();
        for at in 0..whole.len() {
            let mut flipped = whole.clone();
            flipped[at] ^= 1;
            for damaged in [&flipped, &whole[..at]] {
                fs::write(&path, damaged).unwrap();
                assert_eq!(loaded(), b"", "at {at}");
            }
        }
    }
}
