//! `quorate export`: copies a snapshot of the cluster to a running Redis or into a file.
//!
//! `snapshot` reads the keys, `modules` handles the types that need a Redis module, and `file` writes the file formats.
//! `follow` is `export --follow`, which keeps a Redis up to date: `changes` derives its commands, and `share` says which
//! keys go to which server.

mod changes;
pub(crate) mod file;
pub(crate) mod follow;
mod modules;
mod share;
mod snapshot;

use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, BufWriter, Write};
use std::num::NonZeroU32;
use std::path::Path;

use quorate_client::Endpoint;

use crate::cluster::{Cluster, Nodes};
use crate::failure::Failure;
use crate::item::{Item, LeftOut, Part};
use crate::libraries::Libraries;
use crate::link::field;
use crate::observer::{Observer, Progress};
use crate::pace::Pace;
use crate::placeholders::Placeholders;
use crate::plan::{self, Choices, Planner};
use crate::redis::Server;
use crate::tally::{Outcome, Tally, Type};
use file::{Encoder, Format};
use modules::ModuleTypes;
pub use snapshot::Snapshot;
use snapshot::Take;

/// The most bytes that are sent to Redis before its replies are read.
const PIPELINE_BYTES: usize = 1 << 20;

/// What is exported, and how.
pub struct Export<'a> {
    /// The cluster.
    pub nodes: Nodes,
    /// Which keys go where.
    pub choices: Choices,
    /// The most keys a second.
    pub rate: Option<NonZeroU32>,
    /// Whether JSON documents, Bloom filters and search indexes are left out.
    pub skips_module_types: bool,
    /// Reads the cluster as it is at one moment.
    pub snapshot: &'a dyn Fn() -> Result<Snapshot, String>,
    /// Receives progress and warnings.
    pub observer: &'a dyn Observer,
}

impl Export<'_> {
    /// Passes every function library, search index and key of the users to `take`, for a file of this format or else for a Redis.
    fn walk(&self, format: Option<Format>, take: &mut Take<'_>) -> Result<(), Failure> {
        // Commands cannot make a deleted stream entry pending, so streams that are written as commands get placeholder
        // entries.
        let mut placeholders = match format {
            Some(Format::Rdb) => None,
            Some(_) => Some(Placeholders::for_all_streams()),
            None => Some(Placeholders::default()),
        };
        let mut modules = ModuleTypes::new(
            self.skips_module_types,
            format == Some(Format::Rdb),
            self.observer,
        );
        self.read(&mut |item| {
            if !modules.admits(&item) {
                return Ok(());
            }
            let Some(placeholders) = &mut placeholders else {
                return take(item);
            };
            placeholders.push(item)?.map_or(Ok(()), &mut *take)?;
            while let Some(item) = placeholders.pop()? {
                take(item)?;
            }
            Ok(())
        })?;
        modules.report(format.is_some());
        Ok(())
    }

    fn read(&self, take: &mut Take<'_>) -> Result<(), Failure> {
        let shape = Cluster::connect(&self.nodes)?.shape;
        let mut snapshot = (self.snapshot)().map_err(Failure::new)?;
        if self.choices.database.is_none() {
            let mut libraries = Libraries::default();
            if let Some(dump) = &snapshot.functions {
                libraries
                    .restore(dump)
                    .ok_or_else(|| Failure::new("the cluster's libraries of functions cannot be read"))?;
            }
            for code in libraries.0.into_values() {
                take(Item::Library(code))?;
            }
        }
        let wanted = |database: &u64| self.choices.database.is_none_or(|only| only == *database);
        if wanted(&shape.spread) {
            let mut indexes = std::mem::take(&mut snapshot.indexes).into_iter();
            indexes.try_for_each(|index| take(Item::Index(shape.spread, index)))?;
        }
        let counts = (0..).zip(snapshot.keys);
        let counts = counts.filter(|(database, _)| wanted(&shape.shown(*database)));
        let all = Some(counts.map(|(_, keys)| keys).sum());
        let (mut pace, mut done) = (Pace::new(self.rate), 0);
        let mut count = || {
            pace.wait(1);
            done += 1;
            if done % 100 == 0 {
                self.observer
                    .progress(Progress { done, all }, format!("{done} keys"));
            }
        };
        snapshot.read(&shape, wanted, &mut count, take)
    }

    /// Writes a new file, which only its owner can read; `-` is standard output.
    ///
    /// # Errors
    /// If the file exists or cannot be written, or the cluster does not answer.
    pub fn to_file(&self, path: &Path, format: Format) -> Result<Tally, Failure> {
        let failed = |error: io::Error| Failure::new(format!("cannot write {}: {error}", path.display()));
        let write = |out: &mut dyn Write| {
            let mut encoder = Encoder::new(BufWriter::with_capacity(1 << 20, out), format).map_err(failed)?;
            let mut tally = Tally::default();
            self.walk(Some(format), &mut |mut item| {
                match &item {
                    Item::Part(part) if part.is_last => tally.count(Outcome::Key(part.value.kind().into())),
                    Item::Stream(part) if part.is_last => tally.count(Outcome::Key(Type::Stream)),
                    Item::Library(_) => tally.count(Outcome::Library),
                    Item::Index(database, index) => {
                        let why = match format {
                            Format::Rdb => Some("an RDB file cannot have it; see --format, or --no-modules"),
                            _ if self.choices.into.unwrap_or(*database) != 0 => {
                                Some("only database 0 can have one")
                            }
                            _ => None,
                        };
                        if let Some(left_out) = why.map(|why| LeftOut::index(&index.name, why)) {
                            tally.count(Outcome::LeftOut(left_out.reason));
                            self.observer.left_out(&left_out.to_string());
                            return Ok(());
                        }
                        tally.count(Outcome::Index);
                    }
                    _ => {}
                }
                if let Item::Part(Part { key, .. }) | Item::Stream(Part { key, .. }) = &mut item {
                    key.database = self.choices.into.unwrap_or(key.database);
                }
                encoder.put(&item).map_err(failed)
            })?;
            encoder.finish().map_err(failed).map(|()| tally)
        };
        if path.as_os_str() == "-" {
            return write(&mut io::stdout().lock());
        }
        if fs::symlink_metadata(path).is_ok() {
            return Err(Failure::new(format!("{} exists already", path.display())));
        }
        // A truncated file of commands can look complete, so write under a temporary name and rename at the end.
        let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
        let folder = folder.unwrap_or(Path::new("."));
        let mut temporary = tempfile::Builder::new()
            .prefix("quorate-unfinished-")
            .tempfile_in(folder)
            .map_err(failed)?;
        let tally = write(&mut temporary)?;
        temporary.as_file().sync_all().map_err(failed)?;
        temporary
            .persist_noclobber(path)
            .map_err(|error| failed(error.error))?;
        fs::File::open(folder)
            .and_then(|folder| folder.sync_all())
            .map_err(failed)?;
        Ok(tally)
    }

    /// Writes to a running Redis.
    ///
    /// # Errors
    /// If that refuses a write or evicts keys, or the cluster does not answer.
    pub fn to_redis(&self, redis: &Endpoint) -> Result<Tally, Failure> {
        let mut server = Server::open(redis)?;
        if server.is_of_cluster() {
            return Err(Failure::new(
                "a plain export cannot go to a Redis Cluster; use --follow, or export to a single Redis or a file",
            ));
        }
        if self.choices.existing.is_none() {
            for database in server.databases(self.choices.into.or(self.choices.database))? {
                server.select(database)?;
                server.link.check_empty(database)?;
            }
        }
        let planner = Planner {
            choices: self.choices.clone(),
            sharded: None,
            run: RandomState::new().hash_one(0),
        };
        let mut pipeline = Pipeline {
            server,
            selected: None,
            sent: Vec::new(),
            bytes: 0,
            tally: Tally::default(),
        };
        self.walk(None, &mut |item| {
            let plan = planner.plan(item);
            plan.left_out
                .inspect(|left_out| self.observer.left_out(&left_out.to_string()));
            plan.outcome
                .into_iter()
                .for_each(|outcome| pipeline.tally.count(outcome));
            plan.writes.into_iter().try_for_each(|write| pipeline.push(write))
        })?;
        pipeline.settle()?;
        // A Redis that is full may take every write, and drop other keys for it.
        let evicted = |info: &[_]| field(info, "evicted_keys").parse::<u64>().unwrap_or(0);
        let count =
            evicted(&pipeline.server.link.info("INFO")?).saturating_sub(evicted(&pipeline.server.info));
        if count > 0 {
            let moved = pipeline.tally.moved();
            return Err(Failure::new(format!(
                "Redis has evicted {count} keys while it took {moved}; raise its maxmemory"
            )));
        }
        Ok(pipeline.tally)
    }
}

/// Pipelined writes to Redis. Any error reply ends the export, since it means that Redis is full, a replica, or too
/// old.
struct Pipeline {
    server: Server,
    selected: Option<u64>,
    sent: Vec<plan::Write>,
    bytes: usize,
    tally: Tally,
}

impl Pipeline {
    fn push(&mut self, write: plan::Write) -> Result<(), Failure> {
        // Check the replies to all parts of a collection before renaming it to its final name.
        if self.bytes >= PIPELINE_BYTES || write.words[0].starts_with(b"RENAME") {
            self.settle()?;
        }
        if self.selected.replace(write.database) != Some(write.database) {
            self.settle()?;
            self.server.select(write.database)?;
        }
        self.server.link.push(&write.words());
        self.bytes += write.bytes();
        self.sent.push(write);
        Ok(())
    }

    fn settle(&mut self) -> Result<(), Failure> {
        self.bytes = 0;
        for write in self.sent.drain(..) {
            match write.outcome(&self.server.link.reply()?) {
                Ok(outcome) => outcome.into_iter().for_each(|outcome| self.tally.count(outcome)),
                Err(why) => {
                    let moved = self.tally.moved();
                    // That is what a server without the module says to its commands and its payloads.
                    let lacks_module = why.contains("Bad data format") || why.contains("unknown command");
                    let advice = if lacks_module {
                        format!("; {}", modules::ADVICE)
                    } else {
                        String::new()
                    };
                    return Err(Failure::new(format!(
                        "Redis has refused a write after {moved}: {why}; it was for {}{advice}",
                        write.refused()
                    )));
                }
            }
        }
        Ok(())
    }
}
