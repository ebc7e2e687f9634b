//! The file in which a development cluster keeps what its next run needs.

use std::hash::{BuildHasher as _, RandomState};
use std::path::Path;

use quorate_storage::disk::whole_file;
use serde::{Deserialize, Serialize};

use super::layout::{Layout, LayoutArgs};
use super::node::Node;

const FILE: &str = "dev.json";
const DEFAULT_SHARDS: u32 = 8;
/// The most nodes that the flags allow: nine controllers and nine groups of nine stores.
const NODES_MAX: u16 = 90;

/// The content of the file.
#[derive(Serialize, Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct SavedCluster {
    /// Makes the cluster's id unique. Empty if it was lost, which does not matter once the nodes have data.
    pub(super) bootstrap_token: String,
    /// The setting `shards` of the cluster's first start.
    pub(super) shards: u32,
    /// Its nodes, with their roles and groups.
    #[serde(default)]
    pub(super) layout: Layout,
    /// Whether its groups were created.
    #[serde(default)]
    pub(super) is_grouped: bool,
    /// Whether the file existed.
    #[serde(skip)]
    pub(super) found: bool,
    /// Whether this run was given the number of shards.
    #[serde(skip)]
    has_chosen_shards: bool,
}

impl SavedCluster {
    /// Reads the file in `dir`, or creates the content for a new one, which the caller must write. Flags that are
    /// missing take their values from the file; a new cluster has three nodes.
    pub(super) fn open(dir: &Path, shards: Option<u32>, asked: LayoutArgs) -> Result<Self, String> {
        if dir.is_file() {
            return Err(format!("{} is a file, not a directory", dir.display()));
        }
        let path = dir.join(FILE);
        let saved = match std::fs::read(&path) {
            Ok(bytes) => match serde_json::from_slice(&bytes) {
                Ok(saved) => Self { found: true, ..saved },
                Err(error) if error.is_eof() || error.is_syntax() => Self::from_nodes(dir, shards, asked)?,
                Err(error) => return Err(format!("{}: {error}", path.display())),
            },
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Self::new(shards, asked),
            Err(error) => return Err(format!("cannot read {}: {error}", path.display())),
        };
        match shards {
            Some(asked) if asked != saved.shards => Err(format!(
                "{} holds a cluster of {} shards, not {asked}: omit --shards and QUORATE_SHARDS, or use another --data",
                dir.display(),
                saved.shards
            )),
            _ if Layout::of(asked, saved.layout) != saved.layout => Err(format!(
                "{} holds a cluster of {}: omit --controllers, --groups and --stores, or use another --data",
                dir.display(),
                saved.layout
            )),
            _ => Ok(Self {
                has_chosen_shards: shards.is_some(),
                ..saved
            }),
        }
    }

    /// The number of shards, if the user has chosen it, or if several groups are to share them from the start.
    pub(super) fn fixed_shards(&self) -> Option<u32> {
        let is_fixed = self.has_chosen_shards || self.shards != DEFAULT_SHARDS || self.layout.groups() > 1;
        is_fixed.then_some(self.shards)
    }

    /// The flag that founders get. It also fixes the borders.
    pub(super) fn shards_flag(&self) -> Option<(&'static str, String)> {
        self.fixed_shards().map(|shards| ("--shards", shards.to_string()))
    }

    /// The content for a new cluster.
    fn new(shards: Option<u32>, asked: LayoutArgs) -> Self {
        Self {
            bootstrap_token: random_token(),
            shards: shards.unwrap_or(DEFAULT_SHARDS),
            layout: Layout::of(asked, Layout::default()),
            is_grouped: false,
            has_chosen_shards: false,
            found: false,
        }
    }

    /// The file is empty or damaged. Version 0.1.0 does not sync it, so a loss of power in the first seconds can do
    /// that. In most cases the nodes know all that is needed.
    fn from_nodes(dir: &Path, shards: Option<u32>, asked: LayoutArgs) -> Result<Self, String> {
        let saved = Self {
            bootstrap_token: String::new(),
            shards: shards.unwrap_or(DEFAULT_SHARDS),
            layout: Layout::of(asked, Layout::default()),
            is_grouped: false,
            has_chosen_shards: false,
            found: true,
        };
        let formatted: Vec<u16> = (1..=NODES_MAX)
            .filter(|id| Node::is_formatted(*id, dir))
            .collect();
        if formatted.is_empty() {
            return Ok(Self::new(shards, asked));
        }
        let first = saved.layout.first_members();
        if (1..=first).all(|id| formatted.contains(&id))
            && formatted.iter().all(|id| *id <= saved.layout.nodes())
        {
            return Ok(saved);
        }
        Err(format!(
            "{} is empty or damaged, perhaps by a loss of power, and there is data of nodes {formatted:?} only: repeat the \
             --controllers, --groups and --stores of the first start; if there were none, use another --data, or remove {}",
            dir.join(FILE).display(),
            dir.display()
        ))
    }

    /// Records that the groups were created.
    pub(super) fn set_grouped(&mut self, dir: &Path) -> Result<(), String> {
        self.is_grouped = true;
        self.write(dir)
    }

    /// Writes the file.
    pub(super) fn write(&self, dir: &Path) -> Result<(), String> {
        let path = dir.join(FILE);
        whole_file::create_folder(dir)
            .and_then(|()| whole_file::replace(&path, format!("{}\n", serde_json::json!(self)).as_bytes()))
            .map_err(|error| format!("cannot write {}: {error}", path.display()))
    }
}

/// The standard library seeds each hasher with random bits of the system. That is enough to tell clusters apart, and
/// the token is no secret.
fn random_token() -> String {
    let bits = |n: u64| RandomState::new().hash_one((n, std::process::id()));
    format!("dev-{:016x}{:016x}", bits(1), bits(2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_second_run_finds_what_the_first_one_made() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data");
        let nothing = LayoutArgs::default();
        let mut first = SavedCluster::open(&path, Some(4), nothing).unwrap();
        assert!(!first.found && !first.is_grouped);
        first.set_grouped(&path).unwrap();
        let second = SavedCluster::open(&path, None, nothing).unwrap();
        assert!(second.found && second.is_grouped);
        assert_eq!(
            (second.bootstrap_token, second.shards, second.layout),
            (first.bootstrap_token, 4, Layout::default())
        );
        let other = SavedCluster::open(&path, Some(8), nothing).unwrap_err();
        assert!(other.contains("4 shards, not 8"), "{other}");
        let more = LayoutArgs {
            stores: Some(4),
            ..nothing
        };
        let other = SavedCluster::open(&path, None, more).unwrap_err();
        assert!(
            other.contains("0 controllers and 1 groups of 3 stores"),
            "{other}"
        );
        // Version 0.1.0 may have written a file without a layout.
        std::fs::write(path.join(FILE), r#"{"bootstrap_token":"t","shards":4}"#).unwrap();
        assert_eq!(
            SavedCluster::open(&path, None, nothing).unwrap().layout,
            Layout::default()
        );
        std::fs::write(path.join(FILE), r#"{"of a later version":1}"#).unwrap();
        assert!(
            SavedCluster::open(&path, None, nothing)
                .unwrap_err()
                .contains(FILE)
        );
    }

    /// Version 0.1.0 does not sync the file.
    #[test]
    fn an_empty_or_damaged_file_is_replaced_if_the_nodes_suffice() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path();
        let nothing = LayoutArgs::default();
        for torn in ["", "{", "\0\0\0"] {
            std::fs::write(path.join(FILE), torn).unwrap();
            let saved = SavedCluster::open(path, None, nothing).unwrap();
            assert!(
                !saved.found && !saved.bootstrap_token.is_empty(),
                "there is no data"
            );
        }
        let format = |id: u16| {
            std::fs::create_dir(path.join(format!("node-{id}"))).unwrap();
            std::fs::write(path.join(format!("node-{id}/STORE")), "").unwrap();
        };
        (1..3).for_each(format);
        std::fs::write(path.join(FILE), "").unwrap();
        let unclear = SavedCluster::open(path, None, nothing).unwrap_err();
        assert!(
            unclear.contains("nodes [1, 2] only") && unclear.contains("--stores"),
            "{unclear}"
        );
        format(3);
        for _ in 0..2 {
            let saved = SavedCluster::open(path, None, nothing).unwrap();
            saved.write(path).unwrap();
            assert!(
                saved.found && saved.bootstrap_token.is_empty(),
                "the nodes know it"
            );
        }
    }
}
