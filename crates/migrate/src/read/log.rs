//! Reads an append-only file for `quorate import` by replaying all of it locally, and then returns the keys that Redis
//! would have loaded.
//!
//! Sending its commands to the cluster would give other results: a key could expire before a later command extends its
//! deadline, commands may span slots, and commands of newer servers are unknown.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use quorate_model_redis::commands::dump::checksum;

use super::file::{File, Position};
use super::manifest;
use super::parts::ReadOptions;
use super::scratch::Scratch;
use crate::dialect::depends_on_dialect;
use crate::failure::Failure;
use crate::indexes::replicated::{Indexes, public_form};
use crate::item::{Item, LeftOut, Reason, Subject, now_ms};
use crate::libraries::Libraries;
use crate::observer::{Observer, Progress};

/// Progress is reported each time this many items have been replayed.
const SHOWN_EVERY: u64 = 4096;

pub(crate) struct Log {
    /// The files that remain to be replayed.
    files: VecDeque<File>,
    /// Whether the files come from a manifest. If so, the last one may be cut off where Redis stopped writing.
    is_directory: bool,
    only: Option<u64>,
    bytes_max: usize,
    observer: Arc<dyn Observer>,
    scratch: Option<Scratch>,
    commands: u64,
    libraries: Libraries,
    indexes: Indexes,
    /// Whether something was left out of a database that is not imported, and so was not reported.
    has_unnamed: bool,
    /// Whether a command was replayed whose result depends on the dialect of JSON.
    has_json_paths: bool,
    /// The resulting keys as a temporary RDB file, once the replay is complete.
    keys: Option<File>,
    /// The current position. Its checksum covers the files that are completely replayed.
    here: Position,
    pub(super) position: Position,
}

impl Log {
    /// Opens the files of a manifest. Returns `None` unless `path` is a directory or a manifest. `only` is the database
    /// to import.
    pub(crate) fn open(
        path: &str,
        only: Option<u64>,
        bytes_max: usize,
        observer: Arc<dyn Observer>,
    ) -> Result<Option<Self>, Failure> {
        let Some(paths) = manifest::files(Path::new(path))? else {
            return Ok(None);
        };
        // All are opened now, since a rewrite removes them.
        let mut files = Vec::new();
        for path in paths {
            let is_rdb = path.extension().is_some_and(|end| end == "rdb");
            if is_rdb || !path.metadata().is_ok_and(|about| about.len() == 0) {
                files.push(File::open(&path.to_string_lossy(), bytes_max)?);
            }
        }
        Ok(Some(Self {
            is_directory: true,
            ..Self::new(files, only, bytes_max, observer)
        }))
    }

    pub(crate) fn new(
        mut files: Vec<File>,
        only: Option<u64>,
        bytes_max: usize,
        observer: Arc<dyn Observer>,
    ) -> Self {
        files
            .iter_mut()
            .for_each(|file| file.options = ReadOptions::REPLAY);
        let here = Position {
            items: 0,
            checksum: Some(0),
            now_ms: Some(now_ms()),
        };
        Self {
            files: files.into(),
            is_directory: false,
            only,
            bytes_max,
            observer,
            scratch: None,
            commands: 0,
            libraries: Libraries::default(),
            indexes: Indexes::default(),
            has_unnamed: false,
            has_json_paths: false,
            keys: None,
            here,
            position: here,
        }
    }

    pub(super) fn next(&mut self) -> Result<Option<Item>, Failure> {
        self.position = self.here;
        self.here.items += 1;
        if let Some(keys) = &mut self.keys {
            if let Some((_, index)) = self.indexes.0.pop_first() {
                return Ok(Some(Item::Index(0, index)));
            }
            return match self.libraries.0.pop_first() {
                Some((_, code)) => Ok(Some(Item::Library(code))),
                None => keys.next(),
            };
        }
        let mut scratch = match self.scratch.take() {
            Some(scratch) => scratch,
            None => Scratch::new(self.here.now_ms.unwrap_or_default())?,
        };
        if let Some(left_out) = self.replay(&mut scratch)? {
            self.has_unnamed |= self
                .only
                .zip(left_out.database)
                .is_some_and(|(only, of)| only != of);
            self.scratch = Some(scratch);
            return Ok(Some(Item::LeftOut(left_out)));
        }
        let keys = File::of("the temporary file of the keys", scratch.save()?, self.bytes_max)?;
        self.keys.insert(keys).options.now_ms = self.here.now_ms;
        Ok(Some(Item::Replayed(self.commands)))
    }

    /// Goes on until something is left out, or to the end.
    fn replay(&mut self, scratch: &mut Scratch) -> Result<Option<LeftOut>, Failure> {
        loop {
            let may_be_cut = self.is_directory && self.files.len() == 1;
            let Some(file) = self.files.front_mut() else {
                return Ok(None);
            };
            if file.here().items % SHOWN_EVERY == SHOWN_EVERY - 1 {
                self.observer
                    .progress(file.progress(), format!("replaying {}", file.name));
            }
            let left_out = match file.next() {
                Ok(Some(item)) => self.take(scratch, item)?,
                Err(failure) if !(may_be_cut && file.has_ended_in_commands()) => return Err(failure),
                end => {
                    let sum = file.here().checksum.unwrap_or_default().to_le_bytes();
                    self.here.checksum = self.here.checksum.map(|before| checksum(before, &sum));
                    self.files.pop_front();
                    end.err()
                        .map(|failure| LeftOut::other(Reason::CutOff, failure.message))
                }
            };
            if left_out.is_some() {
                return Ok(left_out);
            }
        }
    }

    fn take(&mut self, scratch: &mut Scratch, item: Item) -> Result<Option<LeftOut>, Failure> {
        let mut left_out = match item {
            Item::Library(code) => {
                self.libraries.insert(code);
                None
            }
            Item::Command(command) if command.words[0] == "FUNCTION" => {
                let is_unknown = self.libraries.replay(&command.words).is_none();
                is_unknown.then(|| LeftOut::other(Reason::Function, format!("{}: FUNCTION", command.place)))
            }
            Item::Index(_, index) => {
                self.indexes.insert(index);
                None
            }
            Item::Command(command) if let Some(words) = public_form(&command.words) => {
                self.indexes.replay(&words);
                None
            }
            Item::Command(command) => {
                if command.words[0] == "FLUSHALL" || command.words[0] == "FLUSHDB" && command.database == 0 {
                    self.indexes.0.clear();
                }
                // The command may move an incomplete key into the imported database.
                let doubt = (self.has_unnamed && command.crosses_databases()).then(|| {
                    let text = format!("{}: what is missing in another database before it", command.place);
                    LeftOut::other(Reason::OtherDatabase, text)
                });
                let is_wanted = self.only.is_none_or(|only| only == command.database);
                if is_wanted
                    && depends_on_dialect(&command.words)
                    && !std::mem::replace(&mut self.has_json_paths, true)
                {
                    self.observer.note(
                        "warning: JSON commands are replayed as Redis 8.8 runs them; if Valkey or another version has \
                         written the file, documents may differ, so import an RDB file instead",
                    );
                }
                let left_out = scratch.take(Item::Command(command))?;
                self.commands += u64::from(is_wanted && left_out.is_none());
                doubt.or(left_out)
            }
            other => scratch.take(other)?,
        };
        if let Some(LeftOut {
            subject: Subject::Other(place),
            ..
        }) = &mut left_out
            && self.is_directory
        {
            *place = format!("{}: {place}", self.files[0].name);
        }
        Ok(left_out)
    }

    pub(super) fn resume(&mut self, position: Position) -> Result<(), Failure> {
        self.here.now_ms = position.now_ms;
        while self.here.items < position.items && self.next()?.is_some() {}
        if self.here != position {
            return Err(Failure::new("the append-only file has changed"));
        }
        Ok(())
    }

    pub(super) fn progress(&self) -> Progress {
        self.keys.as_ref().map(File::progress).unwrap_or_default()
    }
}
