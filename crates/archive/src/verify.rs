//! Checks a whole archive: each object's checksum, the chain of pieces, and the continuity of each shard's entries.
//!
//! *Pieces* are the archive's numbered objects, and a *checkpoint* marks one from which a restore can begin.

use std::ops::RangeInclusive;

use quorate_storage::ClusterId;

use crate::replay::Times;
use crate::{Archive, Catalog, Error, Settings};

/// How many problems are described. Any further ones are only counted.
const PROBLEMS_MAX: usize = 20;

/// What a check of an archive has found.
#[derive(Debug, Default)]
pub struct Findings {
    /// The cluster whose archive it is.
    pub cluster: ClusterId,
    /// The settings of the last writer, if it has recorded them.
    pub settings: Option<Settings>,
    /// The number of sound checkpoints.
    pub checkpoints: usize,
    /// The number of sound pieces.
    pub pieces: u64,
    /// Their stored size.
    pub bytes: u64,
    /// The times that can be restored in spite of all problems, in milliseconds since the Unix epoch.
    pub times: Vec<RangeInclusive<u64>>,
    /// The first problems.
    pub problems: Vec<String>,
    /// The number of all problems.
    pub problem_count: u64,
}

impl Findings {
    /// The periods between those that can be restored.
    pub fn holes(&self) -> Vec<RangeInclusive<u64>> {
        self.times
            .windows(2)
            .map(|pair| pair[0].end() + 1..=pair[1].start() - 1)
            .collect()
    }

    fn note(&mut self, problem: &impl ToString) {
        self.problem_count += 1;
        if self.problems.len() < PROBLEMS_MAX {
            self.problems.push(problem.to_string());
        }
    }
}

impl Archive {
    /// Reads all pieces from the oldest checkpoint on. Losses are part of the verdict, and only a storage that cannot
    /// be read is an error. `progress` is told how many pieces are done, and of how many. A writer may be active.
    pub async fn verify(&self, progress: impl Fn(u64, u64)) -> Result<Findings, Error> {
        loop {
            if let Some(verdict) = self
                .verify_unless_pruned(&self.catalog().await?, &progress)
                .await?
            {
                return Ok(verdict);
            }
        }
    }

    async fn verify_unless_pruned(
        &self,
        catalog: &Catalog,
        progress: impl Fn(u64, u64),
    ) -> Result<Option<Findings>, Error> {
        let mut verdict = Findings {
            cluster: catalog.cluster,
            settings: catalog.settings(),
            checkpoints: catalog.checkpoints.len(),
            ..Findings::default()
        };
        catalog.damaged.iter().for_each(|error| verdict.note(error));
        let Some(first) = catalog.checkpoints.first().map(|oldest| oldest.first) else {
            return Ok(Some(verdict));
        };
        let (mut reader, mut times, mut done) = (self.reader(catalog, first), Times::new(catalog), 0);
        while let Some(read) = reader.next().await.transpose() {
            match read {
                Ok(piece) => {
                    verdict.pieces += 1;
                    if let Err(fault) = times.push(&piece) {
                        verdict.note(&fault);
                    }
                }
                Err(error) if !error.is_loss() => return Err(error),
                // Pruning deletes a checkpoint before its pieces.
                Err(_)
                    if verdict.problems.len() < PROBLEMS_MAX
                        && !self.list_checkpoints().await?.contains(&first) =>
                {
                    return Ok(None);
                }
                Err(error) => verdict.note(&error),
            }
            done += 1;
            progress(done, catalog.last + 1 - first);
        }
        (verdict.bytes, verdict.times) = (reader.bytes(), times.finish());
        Ok(Some(verdict))
    }
}
