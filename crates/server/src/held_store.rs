//! Guards against starting a new, empty cluster on a disk that is not mounted.
//!
//! An unmounted data directory looks empty. So a marker file in its parent, `.NAME.quorate`, records which store the
//! directory holds. This does not help if the parent is on the missing disk too.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use quorate_storage::Identity;
use quorate_storage::disk::whole_file;

use crate::data_dir::DataDirError;

/// The marker file next to a data directory.
pub(crate) struct HeldStore {
    dir: PathBuf,
    /// `None` if the directory has no parent, as `/`, or the parent does not exist.
    file: Option<PathBuf>,
}

impl HeldStore {
    /// The marker of this directory, which need not exist.
    pub(crate) fn next_to(dir: &Path) -> Self {
        Self {
            dir: dir.to_owned(),
            file: marker_path(dir).unwrap_or(None),
        }
    }

    /// Returns an error if the directory held a store before.
    pub(crate) fn refuse_if_held_before(&self) -> Result<(), DataDirError> {
        let Some(file) = &self.file else { return Ok(()) };
        match fs::read_to_string(file) {
            Ok(text) => Err(DataDirError::HeldStore {
                path: self.dir.clone(),
                held: match text.trim() {
                    "" => "a store".to_owned(),
                    held => held.to_owned(),
                },
                memory: file.clone(),
            }),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(source) => Err(DataDirError::Io {
                path: file.clone(),
                source,
            }),
        }
    }

    /// Records which store the directory holds. A failure is only logged, because the node may have no write permission
    /// outside its directory.
    pub(crate) fn remember(&self, identity: &Identity) {
        let held = format!("store {} of cluster {}\n", identity.store, identity.cluster);
        let remembered = match &self.file {
            None => Err(io::Error::new(ErrorKind::NotFound, "it has no parent")),
            Some(file) => match fs::read_to_string(file) {
                Ok(known) if known == held => return,
                known => {
                    if let Ok(known) = known {
                        let (before, now) = (known.trim(), held.trim());
                        tracing::warn!(dir = %self.dir.display(), before, now, "the data directory held another store before");
                    }
                    whole_file::replace(file, held.as_bytes())
                }
            },
        };
        if let Err(error) = remembered {
            tracing::warn!(
                dir = %self.dir.display(),
                %error,
                "cannot write the marker file next to the data directory, so an unmounted disk would be mistaken for \
                 an empty directory; make the parent directory writable"
            );
        }
    }
}

/// The path of the marker. Symbolic links are followed, so that all names of a directory lead to the same file.
fn marker_path(dir: &Path) -> io::Result<Option<PathBuf>> {
    let known = match fs::canonicalize(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let dir = std::path::absolute(dir)?;
            match (dir.parent(), dir.file_name()) {
                (Some(parent), Some(name)) => fs::canonicalize(parent)?.join(name),
                _ => return Ok(None),
            }
        }
        known => known?,
    };
    Ok(known.file_name().map(|name| {
        let mut file = std::ffi::OsString::from(".");
        file.push(name);
        file.push(".quorate");
        known.with_file_name(file)
    }))
}

#[cfg(test)]
mod tests {
    use quorate_storage::{ClusterId, Incarnation, StoreId};

    use super::*;

    #[test]
    fn all_names_of_a_directory_lead_to_the_same_file() {
        let parent = tempfile::tempdir().unwrap();
        let root = fs::canonicalize(parent.path()).unwrap();
        let dir = root.join("data");
        let wanted = Some(root.join(".data.quorate"));
        // Before the directory is made, and after.
        assert_eq!(marker_path(&dir).unwrap(), wanted);
        fs::create_dir(&dir).unwrap();
        std::os::unix::fs::symlink(&dir, root.join("link")).unwrap();
        for name in ["data", "data/", "data/.", "link", "link/", "data/../data"] {
            assert_eq!(marker_path(&root.join(name)).unwrap(), wanted, "{name}");
        }
        assert_eq!(marker_path(Path::new("/")).unwrap(), None);
        // The current directory, too.
        let here = std::env::current_dir().unwrap();
        let name = format!(".{}.quorate", here.file_name().unwrap().to_str().unwrap());
        assert_eq!(
            marker_path(Path::new(".")).unwrap(),
            Some(here.with_file_name(name))
        );
    }

    #[test]
    fn a_parent_that_cannot_be_written_is_no_obstacle() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("data");
        fs::create_dir(&dir).unwrap();
        let identity = Identity {
            cluster: ClusterId(7),
            store: StoreId(3),
            incarnation: Incarnation(1),
        };
        // A folder is in the way. (Missing permissions would not stop tests that run as root.)
        let in_the_way = parent.path().join(".data.quorate.new");
        fs::create_dir(&in_the_way).unwrap();
        HeldStore::next_to(&dir).remember(&identity);
        HeldStore::next_to(&dir).refuse_if_held_before().unwrap();
        fs::remove_dir(in_the_way).unwrap();
        HeldStore::next_to(&dir).remember(&identity);
        let refusal = HeldStore::next_to(&dir)
            .refuse_if_held_before()
            .unwrap_err()
            .to_string();
        assert!(
            refusal.contains("store 3 of cluster") && refusal.contains("--new-cluster"),
            "{refusal}"
        );
    }
}
