//! A temporary on-disk key space in which `quorate import` replays an append-only file, with Quorate's own command
//! implementations. The resulting keys are saved as an RDB file, which is then imported. What cannot be replayed is
//! reported to the user as *left out*.

use std::collections::BTreeSet;
use std::io::{self, BufWriter, Seek as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;

use bytes::Bytes;
use quorate_model_redis::KEY_BYTES_MAX;
use quorate_model_redis::commands::dump;
use quorate_model_redis::commands::dump::replay::{Head, Replay};
use quorate_model_redis::commands::{Failure as Refusal, Stop};
use quorate_resp::{Inspected, inspect};
use quorate_storage::engine::LsmEngine;
use tempfile::TempDir;

use super::opcode::{DEADLINE_MS, END, SELECT};
use super::parts::ReadOptions;
use super::payload;
use super::scripts::Scripts;
use crate::bloom;
use crate::content::{Content, expire};
use crate::failure::Failure;
use crate::item::{Command, Item, Key, LeftOut, Part, Reason, Subject, parse};

pub(super) struct Scratch {
    replay: Replay<LsmEngine>,
    scripts: Scripts,
    now_ms: i64,
    /// The streams, with their databases, for which an uncertain trim was already reported.
    uncertain_trims: BTreeSet<(u64, Vec<u8>)>,
    /// The names, in any database, under which the source may have a Bloom filter that is missing here.
    skipped: BTreeSet<Vec<u8>>,
    /// Declared last, so that it is removed after the engine is closed.
    _directory: TempDir,
}

/// What is left out, if anything.
type Taken = Result<Option<LeftOut>, Failure>;

impl Scratch {
    pub(super) fn new(now_ms: i64) -> Result<Self, Failure> {
        let directory = tempfile::Builder::new()
            .prefix("quorate-unfinished-")
            .permissions(std::fs::Permissions::from_mode(0o700))
            .tempdir()
            .map_err(failed)?;
        let engine = LsmEngine::open(directory.path().join("keys")).map_err(failed)?;
        Ok(Self {
            replay: Replay::new(engine, now_ms.unsigned_abs()),
            scripts: Scripts::default(),
            now_ms,
            uncertain_trims: BTreeSet::new(),
            skipped: BTreeSet::new(),
            _directory: directory,
        })
    }

    pub(super) fn take(&mut self, item: Item) -> Taken {
        match item {
            Item::Stream(part) if part.is_first && part.is_last => {
                self.part(&part, vec![part.value.whole(part.key.name.clone(), None, true)])
            }
            Item::Stream(part) => self.part(&part, part.value.add(&part.key.name)),
            Item::Part(part) => self.part(&part, part.value.add(&part.key.name)),
            Item::Command(command) => self.command(&command),
            Item::LeftOut(left_out) => {
                if let (Subject::Key(name), Some(database)) = (&left_out.subject, left_out.database)
                    && name.len() <= KEY_BYTES_MAX
                {
                    self.skipped.insert(name.to_vec());
                    self.run(database, &["DEL".into(), name.clone()])?;
                }
                Ok(Some(left_out))
            }
            Item::Abandoned(_) | Item::Library(_) | Item::Index(..) | Item::Ignored | Item::Replayed(_) => {
                Ok(None)
            }
        }
    }

    /// Returns the error of a command that is refused.
    fn run(&mut self, database: u64, words: &[Bytes]) -> Result<Option<Refusal>, Failure> {
        let ran = if is_script(words) {
            self.scripts.replay(&mut self.replay, database, words)
        } else {
            self.replay.run(database, words)
        };
        match ran {
            Ok(()) => Ok(None),
            Err(Stop::Refused(refusal)) => Ok(Some(refusal)),
            Err(other) => Err(stopped(other)),
        }
    }

    /// As [`Self::run`], but an addition does not create a filter in place of one that was left out.
    fn run_guarding_filters(&mut self, database: u64, words: &[Bytes]) -> Result<Option<Refusal>, Failure> {
        let [name, key, next, ..] = words else {
            return self.run(database, words);
        };
        let is_skipped = self.skipped.contains(&key[..]);
        if is_skipped && matches!(&name[..], b"RENAME" | b"RENAMENX" | b"COPY") {
            self.skipped.insert(next.to_vec());
        }
        let guarded = if is_skipped {
            bloom::without_creation(words)
        } else {
            None
        };
        let refusal = self.run(database, guarded.as_deref().unwrap_or(words))?;
        // valkey-bloom logs the creation of a filter with commands and options of its own.
        if refusal.is_some() && name.starts_with(b"BF.") {
            self.skipped.insert(key.to_vec());
        }
        Ok(refusal)
    }

    fn part(&mut self, part: &Part<impl Content>, mut commands: Vec<Vec<Bytes>>) -> Taken {
        let Key { database, name } = part.key.clone();
        commands.extend(
            part.deadline_ms
                .filter(|_| part.is_last)
                .map(|at_ms| expire(&name, at_ms)),
        );
        let mut is_refused = false;
        for words in commands {
            is_refused |= self.run(database, &words)?.is_some();
        }
        Ok(is_refused.then_some(LeftOut {
            reason: Reason::Refused,
            database: Some(database),
            subject: Subject::Key(name),
        }))
    }

    fn command(&mut self, command: &Command) -> Taken {
        let Command {
            database,
            place,
            words,
            ..
        } = command;
        let left_out = |reason| LeftOut::command(reason, *database, *place, &words[0]);
        let keys = match inspect(words) {
            _ if is_script(words) => Vec::new(),
            Inspected::Write(keys) => keys,
            Inspected::Read => return Ok(None),
            Inspected::Other if words[0] != "CLUSTER" => return Ok(Some(left_out(Reason::NoWrite))),
            Inspected::Malformed => return Ok(Some(left_out(Reason::Arguments))),
            // The keys of these commands are not known, so the first argument is taken for one.
            Inspected::Unknown | Inspected::Other => vec![1],
        };
        if keys
            .iter()
            .filter_map(|at| words.get(*at))
            .any(|key| key.len() > KEY_BYTES_MAX)
        {
            return Ok(Some(left_out(Reason::TooLarge)));
        }
        if let (b"RESTORE" | b"RESTORE-ASKING", [_, name, time, payload, ..]) = (&words[0][..], &words[..]) {
            let Some(time_ms) = parse::<i64>(time) else {
                return Ok(Some(left_out(Reason::Refused)));
            };
            let from_ms = command.option("ABSTTL").map_or(self.now_ms, |_| 0);
            let deadline_ms = (time_ms != 0).then(|| time_ms.saturating_add(from_ms));
            // Renaming the key to itself tests whether it exists.
            let rename = ["RENAME".into(), name.clone(), name.clone()];
            if command.option("REPLACE").is_none() && self.run(*database, &rename)?.is_none() {
                return Ok(Some(left_out(Reason::Refused)));
            }
            let key = Key {
                database: *database,
                name: name.clone(),
            };
            return self.restore(key, deadline_ms, payload);
        }
        let refusal = self.run_guarding_filters(*database, words)?;
        if !is_script(words)
            && self.replay.is_in_doubt()
            && self.uncertain_trims.insert((*database, words[1].to_vec()))
        {
            let name = words[1].escape_ascii().to_string();
            let what = format!("{place}: what MAXLEN ACKED trims of \"{name:.200}\" in database {database}");
            return Ok(Some(LeftOut {
                subject: Subject::Other(what),
                ..left_out(Reason::UncertainTrim)
            }));
        }
        Ok(refusal.map(|refusal| {
            if refusal.text() == Refusal::UNKNOWN_COMMAND.text() {
                return left_out(Reason::UnknownCommand);
            }
            let (name, why) = (words[0].escape_ascii(), String::from_utf8_lossy(refusal.text()));
            LeftOut {
                subject: Subject::Other(format!("{place}: {name}: {}", why.replace(char::is_control, " "))),
                ..left_out(Reason::Refused)
            }
        }))
    }

    /// The payload is read here, since it may be newer than those that Quorate's RESTORE takes.
    fn restore(&mut self, key: Key, deadline_ms: Option<i64>, payload: &[u8]) -> Taken {
        self.run(key.database, &["DEL".into(), key.name.clone()])?;
        let mut left_out = None;
        payload::read(key, deadline_ms, payload, ReadOptions::REPLAY, |item| {
            left_out = self.take(item)?.or(left_out.take());
            Ok(())
        })?;
        Ok(left_out)
    }

    /// All keys as an RDB file. It has no name, so nothing is left of it if the process is killed.
    pub(super) fn save(self) -> Result<std::fs::File, Failure> {
        let mut out = BufWriter::new(tempfile::tempfile().map_err(failed)?);
        out.write_all(b"VALKEY080").map_err(failed)?;
        self.replay.save(&mut out, head).map_err(stopped)?;
        // A checksum of zero disables the check.
        out.write_all(&[END, 0, 0, 0, 0, 0, 0, 0, 0]).map_err(failed)?;
        out.rewind().map_err(failed)?;
        out.into_inner().map_err(|error| failed(io::Error::from(error)))
    }
}

fn is_script(words: &[Bytes]) -> bool {
    matches!(&words[0][..], b"EVAL" | b"EVALSHA" | b"SCRIPT")
}

fn head(head: Head<'_>) -> Vec<u8> {
    let mut out = vec![SELECT];
    dump::put_length(&mut out, head.database);
    if let Some(deadline_ms) = head.deadline_ms {
        out.push(DEADLINE_MS);
        out.extend(deadline_ms.to_le_bytes());
    }
    out.push(head.encoding);
    dump::put_string(&mut out, head.key);
    out
}

fn stopped(stop: Stop) -> Failure {
    match stop {
        Stop::Engine(error) => failed(error),
        other => failed(format!("{other:?}")),
    }
}

fn failed(error: impl std::fmt::Display) -> Failure {
    let directory = std::env::temp_dir();
    Failure::new(format!(
        "cannot replay the append-only file in {}: {error}; see TMPDIR",
        directory.display()
    ))
}
