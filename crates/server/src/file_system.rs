//! Warns of a data directory on a file system that loses data or makes reads slow.

use std::path::Path;

use quorate_storage::disk::CachedReads;

use crate::platform;

/// The warning for the state engine's folder, if there is one. A folder that has no file yet gets none.
pub(crate) fn warning(engine: &Path) -> Option<String> {
    let fault = match CachedReads::probe(engine).ok()? {
        CachedReads::NoWait => return None,
        CachedReads::InMemory => "keeps its files in memory, so they are lost when the machine restarts",
        // No other file system would help.
        CachedReads::Unsupported if !platform::HAS_NOWAIT_READS => return None,
        CachedReads::Unsupported => {
            "refuses reads with RWF_NOWAIT, as overlayfs does, so every read that misses cache_bytes goes to another \
             thread, which is slower"
        }
    };
    Some(format!(
        "the file system of {} {fault}; put the data on a volume with ext4 or XFS",
        engine.display()
    ))
}
