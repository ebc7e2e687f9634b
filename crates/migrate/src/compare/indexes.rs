//! Compares the definitions of the search indexes, as far as FT.INFO shows them. Their contents follow from the keys.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{Compare, Mismatch};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::indexes::described;
use crate::remote::Remote;

/// A search index that differs.
#[derive(Debug)]
pub struct IndexFinding {
    /// Its name.
    pub name: Bytes,
    /// Which side lacks it, or [`Mismatch::Value`].
    pub mismatch: Mismatch,
    /// Its arguments of FT.CREATE, in the cluster and on the other side.
    pub sides: [Option<String>; 2],
}

impl Compare<'_> {
    /// The search indexes that differ at two looks, which are `settle` apart.
    ///
    /// # Errors
    /// If a side does not answer.
    pub fn indexes(&self) -> Result<Vec<IndexFinding>, Failure> {
        let mut sides = [
            Remote::Quorate(Cluster::connect(&self.nodes)?),
            Remote::open(&self.other, self.nodes.retry_for)?,
        ];
        let first = self.differing_indexes(&mut sides)?;
        if first.is_empty() {
            return Ok(first);
        }
        std::thread::sleep(self.settle);
        let mut second = self.differing_indexes(&mut sides)?;
        second.retain(|finding| first.iter().any(|earlier| earlier.name == finding.name));
        Ok(second)
    }

    fn differing_indexes(&self, sides: &mut [Remote; 2]) -> Result<Vec<IndexFinding>, Failure> {
        let mut both = Vec::new();
        for (at, side) in sides.iter_mut().enumerate() {
            match definitions(side, self.databases.map(|databases| databases[at]))? {
                Ok(all) => both.push(all),
                Err(why) => {
                    self.observer
                        .note(&format!("warning: search indexes are not compared: {why}"));
                    return Ok(Vec::new());
                }
            }
        }
        let finding = |name: &Bytes| {
            let sides = [0, 1].map(|side| both[side].get(name).cloned());
            let mismatch = match &sides {
                [ours, theirs] if ours == theirs => return None,
                [_, None] => Mismatch::OnlyInCluster,
                [None, _] => Mismatch::OnlyInOther,
                _ => Mismatch::Value,
            };
            Some(IndexFinding {
                name: name.clone(),
                mismatch,
                sides,
            })
        };
        let names = BTreeSet::from_iter(both.iter().flat_map(BTreeMap::keys));
        Ok(names.into_iter().filter_map(finding).collect())
    }
}

/// The indexes in the compared databases of one side. The inner error is a refusal to show them.
fn definitions(
    side: &mut Remote,
    only: Option<u64>,
) -> Result<Result<BTreeMap<Bytes, String>, String>, Failure> {
    let database = match side {
        Remote::Quorate(cluster) => cluster.shape.spread,
        Remote::Redis(_) => 0,
    };
    if only.is_some_and(|only| only != database) {
        return Ok(Ok(BTreeMap::new()));
    }
    side.retry(|link| {
        if database != 0 {
            link.expect(&format!("SELECT {database}"))?;
        }
        let names = match described::names(link)? {
            Err(why) if why.starts_with("NOPERM") => return Ok(Err(why)),
            // A server that does not know the command has no index.
            names => names.unwrap_or_default(),
        };
        let mut all = BTreeMap::new();
        for name in names {
            match described::definition(link, &name)? {
                Ok(mut index) => {
                    // Redis sets this by itself on some fields.
                    index.arguments.retain(|word| word != "UNF");
                    all.insert(name, index.arguments.join(&b' ').escape_ascii().to_string());
                }
                Err(why) => return Ok(Err(why)),
            }
        }
        Ok(Ok(all))
    })
}
