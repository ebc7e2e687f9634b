//! For `import --follow`: turns the keys of a Redis master's snapshot, and the commands of its replication stream, into
//! writes for the cluster. It maps database numbers, *withholds* expiry times (stores them far in the future; see
//! `deadlines`), marks *suspects* (keys whose replay may not be exact), and halts at a change that the cluster cannot take.

use bytes::Bytes;
use quorate_model_redis::DATABASES;
use quorate_model_redis::commands::dump::Value;
use quorate_resp::{Inspected, inspect};

use super::batch::Batch;
use super::checkpoint::PREFIX;
use super::deadlines::Deadlines;
use super::halt::Halt;
use super::rewrite::{self, Deadline, StreamWrite};
use super::source::Master;
use super::suspects;
use crate::bloom;
use crate::bookkeeping::is_of_export;
use crate::cluster::Shape;
use crate::dialect::depends_on_dialect;
use crate::indexes::{self, replicated};
use crate::item::{Command, Item, Key, LeftOut, Part, Reason, Subject, parse};
use crate::observer::Observer;
use crate::plan::{Planner, Purpose};
use crate::read::replication::restored;
use crate::tally::{Outcome, Tally};

pub(super) struct Translator<'a> {
    pub(super) planner: &'a Planner,
    pub(super) shape: &'a Shape,
    pub(super) observer: &'a dyn Observer,
    pub(super) master: &'a Master,
    pub(super) now_ms: i64,
    pub(super) deadlines: &'a mut Deadlines,
    pub(super) tally: &'a mut Tally,
    pub(super) may_lack_filter: &'a mut bool,
    pub(super) suspicion: &'a mut Option<String>,
    pub(super) batch: &'a mut Batch,
}

impl Translator<'_> {
    /// Takes an item of a snapshot, or of a RESTORE's payload.
    pub(super) fn value(&mut self, mut item: Item) -> Result<(), Halt> {
        let is_index = matches!(
            item,
            Item::Index(..)
                | Item::LeftOut(LeftOut {
                    reason: Reason::Index,
                    ..
                })
        );
        if is_index && !self.master.defines_indexes() {
            return Ok(());
        }
        if let Item::Part(Part {
            key,
            deadline_ms,
            is_last,
            ..
        })
        | Item::Stream(Part {
            key,
            deadline_ms,
            is_last,
            ..
        }) = &mut item
            && let Ok(Some(database)) = self.database(key.database)
        {
            // The marker of a following export describes the source, so it is not copied.
            if is_of_export(&key.name) {
                return Ok(());
            }
            self.check_key(&key.name)?;
            if let Some(at_ms) = deadline_ms.as_mut().filter(|_| *is_last) {
                *at_ms = self.deadlines.of_key(self.batch, database, &key.name, *at_ms)?;
            }
            if let Item::Part(Part {
                key,
                value: Value::TimedHash(fields),
                ..
            }) = &mut item
            {
                for at_ms in fields.iter_mut().filter_map(|field| field.deadline_ms.as_mut()) {
                    *at_ms = self
                        .deadlines
                        .of_field(self.batch, database, &key.name, at_ms.cast_signed())?
                        .cast_unsigned();
                }
            }
        }
        let plan = self.planner.plan(item);
        *self.may_lack_filter |= plan.left_out.as_ref().is_some_and(|left_out| {
            matches!(left_out.subject, Subject::Key(_))
                && matches!(
                    left_out.reason,
                    Reason::Module | Reason::Unreadable | Reason::TooLarge
                )
        });
        plan.left_out
            .inspect(|left_out| self.observer.left_out(&left_out.to_string()));
        plan.outcome.inspect(|outcome| self.tally.count(*outcome));
        self.batch.shows_writer |= !plan.writes.is_empty();
        for write in plan.writes {
            match write.purpose {
                Purpose::Key(of) => self.tally.count(Outcome::Key(of)),
                Purpose::Index { .. } => self.tally.count(Outcome::Index),
                _ => {}
            }
            match write.purpose {
                Purpose::Library { .. } => self.batch.functions.push(write.words),
                _ => self.batch.push(write.database, write.words),
            }
        }
        Ok(())
    }

    /// Takes an item of the stream that follows the snapshot.
    pub(super) fn change(&mut self, item: Item) -> Result<(), Halt> {
        let command = match item {
            Item::Command(command) => command,
            Item::LeftOut(left_out) if self.database(left_out.database.unwrap_or_default())?.is_some() => {
                return Err(self.unsupported(&left_out));
            }
            _ => return Ok(()),
        };
        let is_of_cluster = self.master.is_of_cluster();
        match &command.words[0][..] {
            // These change no value: they concern replication, subscribers, caches, encodings and producers' ids.
            b"REPLCONF" | b"PUBLISH" | b"SPUBLISH" | b"SCRIPT" | b"PFCOUNT" | b"PFDEBUG" | b"XIDMPRECORD" => {
                Ok(())
            }
            b"RESTORE-ASKING" | b"CLUSTER" | b"TRIMSLOTS" if is_of_cluster => Err(Halt::slots_moved()),
            b"FLUSHALL" | b"FLUSHDB" | b"SFLUSH" if is_of_cluster => Err(Halt::CopyAnew(format!(
                "{} has flushed its slots",
                self.master.addr
            ))),
            b"FUNCTION" if self.planner.choices.database.is_some() => self.value(Item::Command(command)),
            b"FUNCTION" => {
                self.batch.shows_writer = true;
                self.batch.functions.push(rewrite::function(command.words));
                Ok(())
            }
            b"FLUSHALL" => {
                self.flush();
                Ok(())
            }
            b"SWAPDB" => self.swap(command),
            _ if let Some(words) = replicated::public_form(&command.words) => {
                self.define(command.database, words)
            }
            _ => self.write(command),
        }
    }

    /// Takes a command on a search index or an alias.
    fn define(&mut self, of_source: u64, words: Vec<Bytes>) -> Result<(), Halt> {
        let Some(database) = self
            .database(of_source)?
            .filter(|_| self.master.defines_indexes())
        else {
            return Ok(());
        };
        let created = (words[0] == "FT.CREATE").then(|| replicated::created(&words));
        let is_possible = self.planner.lacks_indexes(database).is_none();
        if let Some(index) = created {
            if !is_possible || indexes::refusal(&index).is_some() {
                return self.value(Item::Index(of_source, index));
            }
            // Redis drops its indexes at a flush of any database, so the cluster may still have one of this name.
            indexes::clear(&index.name)
                .into_iter()
                .for_each(|words| self.batch.push(database, words));
            self.tally.count(Outcome::Index);
        }
        if is_possible {
            self.push(database, words);
        }
        Ok(())
    }

    /// Removes the keys of all databases that are followed.
    pub(super) fn flush(&mut self) {
        self.batch.shows_writer = true;
        self.batch.write_scores();
        match self.planner.choices.into.or(self.planner.choices.database) {
            Some(database) => self.batch.push(database, vec!["FLUSHDB".into()]),
            None => self.batch.push(self.shape.spread, vec!["FLUSHALL".into()]),
        }
        self.deadlines.earliest_ms = None;
        (*self.may_lack_filter, *self.suspicion) = (false, None);
    }

    fn swap(&mut self, command: Command) -> Result<(), Halt> {
        let sharded = self.shape.spread;
        match (self.database_at(&command, 1)?, self.database_at(&command, 2)?) {
            (one, other) if one == other => {}
            (Some(one), Some(other)) if one != sharded && other != sharded => {
                self.batch.write_scores();
                self.push(one, command.words);
            }
            _ => {
                return Err(Halt::CopyAnew(
                    "the source has swapped a database that the cluster cannot swap".to_owned(),
                ));
            }
        }
        Ok(())
    }

    fn write(&mut self, mut command: Command) -> Result<(), Halt> {
        let destination_at = match &command.words[0][..] {
            b"MOVE" => Some(2),
            b"COPY" => command.option("DB").map(|at| at + 1),
            _ => None,
        };
        let database = self.database(command.database)?;
        let destination = destination_at.map_or(Ok(database), |at| self.database_at(&command, at))?;
        let (database, destination) = match (database, destination) {
            (Some(database), Some(destination)) => (database, destination),
            (None, Some(_)) => {
                return Err(Halt::CopyAnew(
                    "a key has come from a database that is not followed".to_owned(),
                ));
            }
            (Some(_), None) if command.words[0] == "MOVE" => {
                command.words = vec!["DEL".into(), command.words[1].clone()];
                return self.write(command);
            }
            (_, None) => return Ok(()),
        };
        if let Some(at) = destination_at {
            command.words[at] = destination.to_string().into();
        }
        let keys = self.keys(&command)?;
        if matches!(&keys[..], [key] if is_of_export(key)) {
            return Ok(());
        }
        match &command.words[0][..] {
            b"RESTORE" | b"RESTORE-ASKING" => return self.restore(database, &command),
            b"FLUSHDB" => self.batch.write_scores(),
            b"DEL" | b"UNLINK" => keys.iter().for_each(|key| self.removed(database, key)),
            b"COPY" => self.deadlines.inherited(self.batch, destination, &keys[1]),
            b"RENAME" | b"RENAMENX" | b"MOVE" => {
                self.removed(database, &keys[0]);
                self.deadlines
                    .inherited(self.batch, destination, &keys[keys.len() - 1]);
            }
            b"XADD" | b"XTRIM" => match rewrite::stream_write(&mut command.words) {
                StreamWrite::Duplicate => return Ok(()),
                // A stream may be trimmed with every entry, so only the first such trim is reported.
                StreamWrite::Uncertain => self.leave_out_once(Reason::UncertainTrim, &keys[0], |name| {
                    format!("what MAXLEN ACKED trims of \"{name:.200}\", and of any other stream")
                })?,
                StreamWrite::Exact => {}
            },
            _ => self.withhold(database, &keys, &mut command.words)?,
        }
        if let Some(words) = bloom::valkey_creation(&command.words) {
            command.words = words;
            self.leave_out_once(Reason::ForeignFilter, &keys[0], |name| {
                format!("some items of \"{name:.200}\", and of any other new filter")
            })?;
        } else if *self.may_lack_filter
            && let Some(words) = bloom::without_creation(&command.words)
        {
            command.words = words;
        }
        self.mark_suspects(database, &keys, &command.words);
        self.push(database, command.words);
        Ok(())
    }

    fn removed(&mut self, database: u64, key: &[u8]) {
        self.deadlines.removed(self.batch, database, key);
        if self.suspicion.is_some() {
            suspects::unmark(self.batch, database, key);
        }
    }

    fn mark_suspects(&mut self, database: u64, keys: &[Bytes], words: &[Bytes]) {
        if suspects::is_inexact_geo_search(words) {
            self.suspicion.get_or_insert_with(|| {
                "the source has stored a geo search, whose result may differ in Quorate".to_owned()
            });
        }
        if !self.master.has_reference_json && depends_on_dialect(words) {
            keys.iter()
                .for_each(|key| suspects::mark(self.batch, database, key));
            self.suspicion.get_or_insert_with(|| {
                "the source is not Redis 8.8, so its JSON commands may differ from Quorate's".to_owned()
            });
        } else if let Some((database, key)) =
            suspects::heir(database, words).filter(|_| self.suspicion.is_some())
        {
            suspects::mark(self.batch, database, key);
        }
    }

    /// Reports a loss unless one of its kind was reported. `describe` gets the name of the key.
    fn leave_out_once(
        &mut self,
        reason: Reason,
        key: &[u8],
        describe: fn(&str) -> String,
    ) -> Result<(), Halt> {
        if self.tally.left_out.contains_key(&reason) {
            return Ok(());
        }
        let what = describe(&key.escape_ascii().to_string());
        self.value(Item::LeftOut(LeftOut::other(reason, what)))
    }

    fn push(&mut self, database: u64, words: Vec<Bytes>) {
        let may_be_expiry = matches!(
            (&words[0][..], words.len()),
            (b"DEL" | b"UNLINK", 2) | (b"HDEL", _)
        );
        self.batch.shows_writer |= !may_be_expiry;
        self.batch.has_removal |= may_be_expiry;
        self.tally.count(Outcome::Commands(1));
        self.batch.replay(database, words);
    }

    /// Records the deadline that a command sets, if any, and replaces it by the one that the cluster gets.
    fn withhold(&mut self, database: u64, keys: &[Bytes], words: &mut Vec<Bytes>) -> Result<(), Halt> {
        if let Some(Deadline { word, at_ms }) = rewrite::deadline(words, self.now_ms) {
            let record = if words[0].starts_with(b"H") {
                Deadlines::of_field
            } else {
                Deadlines::of_key
            };
            for key in keys {
                words[word] = record(self.deadlines, self.batch, database, key, at_ms)?
                    .to_string()
                    .into();
            }
        }
        Ok(())
    }

    /// Decodes a payload, because it may hold deadlines of fields, or be newer than those that the cluster takes.
    fn restore(&mut self, database: u64, command: &Command) -> Result<(), Halt> {
        let (name, time_ms) = (command.words[1].clone(), self.number::<i64>(command, 2)?);
        let from_ms = command.option("ABSTTL").map_or(self.now_ms, |_| 0);
        let deadline_ms = (time_ms != 0).then(|| time_ms.saturating_add(from_ms));
        self.push(database, vec!["DEL".into(), name.clone()]);
        let key = Key {
            database: command.database,
            name,
        };
        let items = restored(key, deadline_ms, &command.words[3], self.shape)?;
        items.into_iter().try_for_each(|item| self.value(item))
    }

    /// The keys of a command. Fails unless it is a write that the cluster knows.
    fn keys(&self, command: &Command) -> Result<Vec<Bytes>, Halt> {
        match inspect(&command.words) {
            Inspected::Write(places) => {
                let keys = places.into_iter().map(|at| command.words[at].clone());
                keys.map(|key| self.check_key(&key).map(|()| key)).collect()
            }
            Inspected::Malformed => Err(self.unsupported_command(command, Reason::Arguments)),
            _ => Err(self.unsupported_command(command, Reason::UnknownCommand)),
        }
    }

    fn check_key(&self, key: &[u8]) -> Result<(), Halt> {
        if key.starts_with(PREFIX.as_bytes()) {
            return Err(Halt::Diverged(format!(
                "the source has a key that begins with {PREFIX}, as the follower's own do; rename it"
            )));
        }
        if self.master.owns(key) {
            Ok(())
        } else {
            Err(Halt::slots_moved())
        }
    }

    /// The cluster's database for one of the source. `None` if it is not followed.
    fn database(&self, of_source: u64) -> Result<Option<u64>, Halt> {
        let choices = &self.planner.choices;
        match choices.into.unwrap_or(of_source) {
            _ if choices.database.is_some_and(|only| only != of_source) => Ok(None),
            database if database < u64::from(DATABASES) => Ok(Some(database)),
            _ => Err(Halt::Diverged(format!(
                "the source writes to database {of_source}, which the cluster lacks; see --database and --into"
            ))),
        }
    }

    fn database_at(&self, command: &Command, at: usize) -> Result<Option<u64>, Halt> {
        self.database(self.number(command, at)?)
    }

    fn number<T: std::str::FromStr>(&self, command: &Command, at: usize) -> Result<T, Halt> {
        let number = command.words.get(at).and_then(|word| parse(word));
        number.ok_or_else(|| self.unsupported_command(command, Reason::Arguments))
    }

    fn unsupported_command(&self, command: &Command, reason: Reason) -> Halt {
        self.unsupported(&LeftOut::command(
            reason,
            command.database,
            command.place,
            &command.words[0],
        ))
    }

    fn unsupported(&self, what: &LeftOut) -> Halt {
        Halt::Diverged(format!("cannot follow {} beyond {what}", self.master.addr))
    }
}
