//! Checks the guarantee of WATCH: a transaction only runs if no write changed a watched key in between, even if the old
//! value was restored. Whether a write changed a key is inferred from its commands and replies. `groups` uses this when
//! it replays a simulated run's writes.

use bytes::Bytes;

use crate::linearizability::{Answer, Command, Operation, Reply};

pub(super) const UNCHANGED: &str = "a transaction runs only if no watched key was written";

/// A WATCH as its client knows it.
#[derive(Clone, Debug)]
pub(super) struct Watch {
    pub(super) database: u8,
    pub(super) key: Bytes,
    /// The number that the shard returned for the WATCH. The transaction carries it, which tells whose WATCH it is.
    pub(super) mark: u128,
    pub(super) answered_ns: u64,
    /// Reads of the key that began after the WATCH was answered, with their replies. If the transaction runs, they must
    /// still hold.
    pub(super) reads: Vec<(Vec<Bytes>, Reply)>,
}

impl Watch {
    /// Records what a read returned for the watched key.
    pub(super) fn note_read(&mut self, read: &Operation) {
        for (database, command, reply) in commands(read) {
            let is_of_key = database == self.database && command.get(1) == Some(&self.key);
            if is_of_key && read.invoked > self.answered_ns {
                let seen = (command.to_vec(), reply.clone());
                if !self.reads.contains(&seen) {
                    self.reads.push(seen);
                }
            }
        }
    }

    /// Finds a write that certainly changed the key after the WATCH. `writes` are in the order in which they were first
    /// applied.
    pub(super) fn broken_by<'a>(&self, writes: &'a [(u64, Operation)]) -> Option<&'a Operation> {
        let later = writes
            .iter()
            .rev()
            .take_while(|(applied_ns, _)| *applied_ns > self.answered_ns);
        later.map(|(_, write)| write).find(|write| {
            commands(write).any(|(database, command, reply)| self.is_changed_by(database, command, reply))
        })
    }

    /// Whether a command certainly changed the key. The replies of flushes, swaps and a ZADD that updates a score do
    /// not reveal this, so `reads` covers those.
    fn is_changed_by(&self, database: u8, command: &[Bytes], reply: &Reply) -> bool {
        let names = |at: usize| database == self.database && command[at] == self.key;
        match (&command[0][..], reply) {
            (b"hset", Reply::Int(_)) => names(1),
            (_, Reply::Error(_) | Reply::Nil | Reply::Int(0)) => false,
            (b"zpopmin", Reply::Array(popped)) => !popped.is_empty() && names(1),
            (b"rename" | b"rpoplpush", _) => names(1) || names(2),
            (b"copy", _) => names(2),
            (b"move", _) => names(1) || command[1] == self.key && command[2] == self.database.to_string(),
            (b"del" | b"incr" | b"persist" | b"pexpire" | b"set", _)
            | (b"hdel" | b"lpop" | b"rpush" | b"sadd" | b"srem" | b"zadd" | b"zrem", _) => names(1),
            _ => false,
        }
    }
}

/// The commands of an operation that have run, with their database and reply.
fn commands(operation: &Operation) -> impl Iterator<Item = (u8, &[Bytes], &Reply)> {
    let ran = match (&operation.command, operation.answer()) {
        (Command::Run(run), Some(Answer::Replies(replies))) => Some((run, replies)),
        _ => None,
    };
    ran.into_iter().flat_map(|(run, replies)| {
        let pairs = run.commands.iter().zip(replies);
        pairs.map(|(command, reply)| (run.database, &command[..], reply))
    })
}
