//! Collects and encodes the commands that `export --follow` sends in one transaction to its *target* (the Redis that it keeps
//! up to date), within size limits. `Variadic` divides a long command, such as SADD, into several.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_client::resp;

use crate::failure::Failure;
use crate::item::{Key, PART_BYTES, weight};

/// A transaction takes no further command beyond this size, since both sides hold all of it in memory.
const BYTES_MAX: usize = 64 << 20;
/// Commands on Bloom filters have a limit of their own, because Redis must get a whole filter of up to 512 MiB when it
/// grows. Both limits together are below Redis's default `client-query-buffer-limit` of 1 GiB.
const FILTER_BYTES_MAX: usize = 768 << 20;
/// The most commands that are sent before their replies are read. A server stops reading while its replies pile up.
const PIPELINE_COMMANDS: usize = 4096;

/// Takes commands for one database.
pub(crate) trait Sink {
    fn push(&mut self, words: Vec<Bytes>) -> Result<(), Failure>;

    /// Reports a property of a value that no command can carry.
    fn note_loss(&mut self, what: &'static str);
}

/// The encoded commands of one MULTI.
#[derive(Default)]
pub(crate) struct Transaction {
    /// The database of the next command.
    pub(crate) database: u64,
    pub(crate) highest_database: u64,
    /// Whether the target takes commands that Redis would refuse.
    pub(super) is_for_quorate: bool,
    selected: Option<u64>,
    /// Runs of commands, each with their number.
    pipelines: Vec<(Vec<u8>, usize)>,
    bytes: usize,
    /// The part of `bytes` that counts against [`FILTER_BYTES_MAX`].
    filter_bytes: usize,
    /// The number of commands other than SELECT.
    pub(crate) writes: u64,
    /// The keys that are changed in place and may expire first, with the deadlines that they have on the target.
    pub(crate) guarded: Vec<(Key, i64)>,
    pub(crate) losses: BTreeSet<&'static str>,
}

impl Transaction {
    pub(crate) fn pipelines(&self) -> &[(Vec<u8>, usize)] {
        &self.pipelines
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn commands(&self) -> usize {
        self.pipelines.iter().map(|(_, count)| count).sum()
    }

    fn encode(&mut self, words: &[&[u8]]) {
        let open = self
            .pipelines
            .pop_if(|(out, count)| *count < PIPELINE_COMMANDS && out.len() < 1 << 20);
        let (mut out, count) = open.unwrap_or_default();
        let before = out.len();
        resp::encode(&mut out, words);
        self.bytes += out.len() - before;
        if !self.is_for_quorate && words[0].starts_with(b"BF.") {
            self.filter_bytes += out.len() - before;
        }
        self.pipelines.push((out, count + 1));
    }
}

impl Sink for Transaction {
    fn push(&mut self, words: Vec<Bytes>) -> Result<(), Failure> {
        if self.bytes - self.filter_bytes > BYTES_MAX || self.filter_bytes > FILTER_BYTES_MAX {
            return Err(Failure::new(format!(
                "the next changes need a transaction of more than {} MiB, so the target stays before them; start with --copy-again",
                (BYTES_MAX + self.filter_bytes).min(self.bytes) >> 20
            )));
        }
        if self.selected.replace(self.database) != Some(self.database) {
            self.highest_database = self.highest_database.max(self.database);
            self.encode(&[b"SELECT", &text(self.database)]);
        }
        self.writes += 1;
        self.encode(&Vec::from_iter(words.iter().map(|word| &word[..])));
        Ok(())
    }

    fn note_loss(&mut self, what: &'static str) {
        self.losses.insert(what);
    }
}

/// Gathers the elements of a command such as SADD or RPUSH, and sends them in commands of bounded size.
pub(super) struct Variadic {
    /// The command's name, its key, and the elements so far.
    words: Vec<Bytes>,
    weight: usize,
}

impl Variadic {
    pub(super) fn new(name: &'static str, key: &Bytes) -> Self {
        Self {
            words: vec![name.into(), key.clone()],
            weight: 0,
        }
    }

    pub(super) fn add(&mut self, element: &[Bytes], out: &mut dyn Sink) -> Result<(), Failure> {
        self.weight += weight(element.len(), element.iter().map(Bytes::len).sum());
        self.words.extend_from_slice(element);
        if self.weight >= PART_BYTES {
            self.flush(out)
        } else {
            Ok(())
        }
    }

    pub(super) fn flush(&mut self, out: &mut dyn Sink) -> Result<(), Failure> {
        if std::mem::take(&mut self.weight) == 0 {
            return Ok(());
        }
        let head = self.words[..2].to_vec();
        out.push(std::mem::replace(&mut self.words, head))
    }
}

pub(super) fn text(number: impl ToString) -> Bytes {
    number.to_string().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_filters_may_exceed_the_size_of_a_transaction() {
        let chunk = Bytes::from(vec![1_u8; 1 << 20]);
        for (name, fits) in [("BF.LOADCHUNK", true), ("SETRANGE", false)] {
            let mut out = Transaction::default();
            let pushed = (0..70).try_for_each(|_| out.push(vec![name.into(), chunk.clone()]));
            assert_eq!(pushed.is_ok(), fits, "{name}");
        }
    }
}
