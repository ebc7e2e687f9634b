//! Processes Raft's `Ready` at the end of each iteration of the event loop (a turn), and turns it into effects:
//! messages, writes and items for the application.

use bytes::Bytes;
use quorate_member::{LogToken, LogWrites};
use quorate_proto::NodeMessage;
use quorate_raft::{AppendWork, Buffers, Entry, Message, MessageBody, Payload};

use super::{COMMAND, Machine};
use crate::durable::Write;
use crate::{Applied, CommandIndex, FatalError};

impl Machine {
    /// Produces the effects of all inputs since the last call.
    pub(crate) fn advance(&mut self) -> Result<(), FatalError> {
        if self.removed {
            return Ok(());
        }
        self.member.start_round(&mut self.rounds).map_err(self.fatal())?;
        while self.member.has_ready() {
            let ready = self.member.ready(&mut Buffers::new()).map_err(self.fatal())?;
            self.send(ready.send_now);
            if let Some(work) = ready.append {
                self.append(work)?;
            }
            if let Some(work) = ready.apply {
                self.apply(work.entries)?;
            }
        }
        self.check_transfer();
        self.answer_reads();
        self.validate();
        Ok(())
    }

    /// Reports that the write with this token, and all before it, are durable.
    pub(crate) fn written(&mut self, token: LogToken) -> Result<(), FatalError> {
        if self.removed {
            return Ok(());
        }
        while let Some(answers) = self.member.written(token).map_err(self.fatal())? {
            self.send(answers);
        }
        self.deliver_snapshot();
        self.snapshot_written(token);
        Ok(())
    }

    fn send(&mut self, messages: Vec<Message>) {
        for message in messages {
            match message.body {
                MessageBody::Snapshot(_) => self.send_snapshot(message.to, message.term),
                _ => self.effects.sends.push((message.to, NodeMessage::Raft(message))),
            }
        }
    }

    /// Adds the core's storage work to the writes.
    fn append(&mut self, work: AppendWork) -> Result<(), FatalError> {
        let mut received = work.snapshot.as_deref().cloned();
        if let Some(snapshot) = &received {
            self.install(snapshot)?;
        }
        self.numbers.append(&work.entries);
        let mut writes = LogWrites::after(self.last_token);
        let appended = self.member.append(work, &mut writes).map_err(self.fatal())?;
        self.send(appended.answers.unwrap_or_default());
        let (shared, large) = writes.finish();
        for (token, batch) in shared.into_iter().chain(large) {
            self.last_token = token;
            self.effects.writes.push(Write {
                token,
                snapshot: received.take(),
                batch,
            });
        }
        Ok(())
    }

    fn apply(&mut self, entries: Vec<Entry>) -> Result<(), FatalError> {
        let mut items = Vec::with_capacity(entries.len());
        for entry in entries {
            assert_eq!(
                entry.index,
                self.delivered.next(),
                "member {}: entries are delivered in order",
                self.member.id()
            );
            if entry.term > self.delivered_term {
                self.delivered_term = entry.term;
                items.push(Applied::NewTerm {
                    term: entry.term,
                    index: CommandIndex(self.commands),
                });
            }
            self.delivered = entry.index;
            self.members.committed(&entry, &mut self.effects);
            match &entry.payload {
                Payload::Normal(data) if data.is_empty() => {}
                Payload::Normal(data) => {
                    self.commands += 1;
                    items.push(Applied::Command {
                        index: CommandIndex(self.commands),
                        term: entry.term,
                        data: command(data)?,
                    });
                }
                Payload::ConfChange(change) => {
                    let conf_state = self.member.apply_conf_change(change).map_err(self.fatal())?;
                    self.members
                        .applied(self.member.id(), &entry, change, conf_state, &mut self.effects)?;
                }
            }
        }
        debug_assert_eq!(
            self.numbers.through(self.delivered),
            self.commands,
            "commands that the log counts up to {}, and that were delivered",
            self.delivered
        );
        self.deliver(items, self.delivered);
        self.report_taken()
    }
}

fn command(data: &Bytes) -> Result<Bytes, FatalError> {
    match data.first() {
        Some(&COMMAND) => Ok(data.slice(1..)),
        kind => Err(FatalError::Data(format!(
            "an entry of kind {kind:?}, which this version does not know; it was written by a newer one"
        ))),
    }
}
