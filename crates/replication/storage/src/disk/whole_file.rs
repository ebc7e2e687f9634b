//! Atomic replacement of small files: after a crash, either the complete old file or the complete new one exists.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// Replaces `path`: writes `NAME.new`, syncs it, renames it, and syncs the folder. Without the syncs, a loss of power
/// could leave an empty file under the name.
///
/// # Errors
/// If the disk fails. The old file remains, unless only the last sync failed.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_with_mode(path, bytes, 0o666)
}

/// Like [`replace`], but the new file is created with the permissions `mode`, so it never has wider ones.
///
/// # Errors
/// As for [`replace`].
pub fn replace_with_mode(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut aside = path.file_name().ok_or(ErrorKind::InvalidInput)?.to_os_string();
    aside.push(".new");
    let aside = path.with_file_name(aside);
    let write = || {
        // A leftover temporary file would keep its old permissions.
        let _ = fs::remove_file(&aside);
        let mut file = File::options()
            .write(true)
            .create_new(true)
            .mode(mode)
            .open(&aside)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(&aside, path)
    };
    write().inspect_err(|_| {
        // The unfinished file may be what fills the disk.
        let _ = fs::remove_file(&aside);
    })?;
    File::open(folder(path))?.sync_all()
}

/// Creates a folder and its missing parents so that they survive a loss of power.
///
/// # Errors
/// If the disk fails.
pub fn create_folder(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let missing = path.ancestors().take_while(|ancestor| !ancestor.exists()).count();
    fs::create_dir_all(&path)?;
    if fs::read_dir(&path)?.next().is_some() {
        return Ok(());
    }
    for (height, parent) in path.ancestors().skip(1).enumerate() {
        let synced = File::open(parent).and_then(|parent| parent.sync_all());
        // The folder is empty, so a process that was killed here may have created the others. But they may also be
        // unreadable, or read-only.
        if height < missing {
            synced?;
        }
    }
    Ok(())
}

fn folder(path: &Path) -> PathBuf {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent.to_owned(),
        _ => PathBuf::from("."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_write_leaves_the_old_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/b/file");
        create_folder(path.parent().unwrap()).unwrap();
        replace(&path, b"old").unwrap();
        replace(&path, b"new").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        // A folder of that name is in the way.
        fs::create_dir(path.with_file_name("file.new")).unwrap();
        replace(&path, b"newer").unwrap_err();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        replace(Path::new("/"), b"").unwrap_err();
        assert_eq!(folder(Path::new("file")), Path::new("."));
    }
}
