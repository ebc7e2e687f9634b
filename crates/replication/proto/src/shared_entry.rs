//! Log entries that several writes share, so that Raft, the log and the followers pay their cost per entry once.
//!
//! Sharing concerns only the encoding. The writes have the same times, but each keeps its own session, and is applied and
//! answered as if it had an entry of its own.

use bytes::Bytes;

use crate::codec::{DecodeError, Reader, Wire, put_bytes, put_varint, varint_len};
use crate::command::{
    COMMAND_VERSION, FLAG_BUDGET, FLAG_SESSION, FLAG_SHARED, HEADER_BYTES, WITH_BUDGETS, WITH_SHARED_ENTRIES,
    WITH_WALL_CLOCK, fields_at, flags_of, put_header, take_budget, version_of,
};
use crate::op::TAG_SETS;
use crate::{BlindWrite, Command, Op, SessionWrite, sets};

/// The commands of a log entry, shared or not, in the order in which they take effect. Each is decoded when it is
/// reached, and an error ends the iteration.
#[derive(Debug)]
pub struct Commands<'a> {
    source: &'a Bytes,
    /// Where the next command begins; `None` after the last.
    at: Option<usize>,
    /// The header of a shared entry, once it is read.
    header: Header,
}

#[derive(Clone, Copy, Debug, Default)]
struct Header {
    version: u8,
    stamp_ms: u64,
    behind_ms: u64,
    budget_bytes: Option<u64>,
}

impl<'a> Commands<'a> {
    /// The commands in an entry's payload. Their keys and values are slices of `source`. The empty entry with which a
    /// leader begins its term has none.
    #[must_use]
    #[inline]
    pub fn decode(source: &'a Bytes) -> Self {
        Self {
            source,
            at: (!source.is_empty()).then_some(0),
            header: Header::default(),
        }
    }

    #[inline]
    fn take_shared(&mut self, at: usize) -> Result<Command, DecodeError> {
        let mut reader = Reader::starting_at(self.source, at);
        if at == 0 {
            self.header = Header::take(&mut reader)?;
        }
        let session = match reader.byte("command flags")? {
            0 => None,
            FLAG_SESSION => Some(SessionWrite::take(&mut reader, "session")?),
            flags => return Err(reader.unknown_tag("command flags", flags)),
        };
        let op = Op::take(&mut reader, "command")?;
        // A split is applied by itself, and is recognized by the beginning of its entry.
        if matches!(op, Op::Split(_)) || version_of(&op) > Some(self.header.version) {
            return Err(Reader::new(self.source).unknown_tag("command version", self.header.version));
        }
        // A single write has an ordinary entry, so the first is never the last. Reading another one reports that.
        self.at = Some(reader.at()).filter(|next| at == 0 || *next < self.source.len());
        Ok(Command {
            stamp_ms: self.header.stamp_ms,
            behind_ms: Some(self.header.behind_ms),
            budget_bytes: (self.header.budget_bytes).filter(|_| crate::properties::has_budget(&op)),
            session,
            op,
        })
    }
}

impl Iterator for Commands<'_> {
    type Item = Result<Command, DecodeError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        Some(match self.at.take()? {
            0 if !is_shared(self.source) => Command::decode(self.source),
            at => self.take_shared(at),
        })
    }
}

impl Header {
    fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let version = reader.version("command version", COMMAND_VERSION)?;
        let flags = reader.byte("command flags")?;
        if version < WITH_SHARED_ENTRIES || flags & FLAG_BUDGET != 0 && version < WITH_BUDGETS {
            return Err(reader.unknown_tag("command flags", flags));
        }
        Ok(Self {
            version,
            stamp_ms: u64::from_le_bytes(reader.array("command stamp")?),
            behind_ms: reader.varint("wall clock")?,
            budget_bytes: take_budget(reader, flags)?,
        })
    }
}

#[inline]
fn is_shared(source: &[u8]) -> bool {
    source
        .get(1)
        .is_some_and(|flags| flags & !FLAG_BUDGET == FLAG_SHARED)
}

/// Whether an entry's payload is shared, or is a batch of more than one SET. It decodes no command.
#[must_use]
pub fn has_several_writes(source: &Bytes) -> bool {
    is_shared(source)
        || fields_at(source, TAG_SETS).is_some_and(|at| sets::are_several(source, at) == Ok(true))
}

/// Collects writes into one log entry. It keeps its buffer from entry to entry.
#[derive(Debug, Default)]
pub struct EntryWriter {
    /// For each write: its flags, its session if it has one, and its operation.
    writes: Vec<u8>,
    count: usize,
    /// The highest entry version that one of the operations requires.
    version: Option<u8>,
    /// The budget of the last write that has one. It holds for all.
    budget_bytes: Option<u64>,
    /// The SET batch that follows `writes`, unless it is empty, and its highest slot.
    sets: Vec<u8>,
    last_slot: u16,
}

impl EntryWriter {
    /// Adds a write, whose deadlines must be absolute. Its times are ignored.
    #[inline]
    pub fn add(&mut self, command: &Command) {
        let (session, op) = (command.session.as_ref(), &command.op);
        self.budget_bytes = command.budget_bytes.or(self.budget_bytes);
        self.end_sets();
        self.writes.push(flags_of(session));
        if let Some(session) = session {
            session.put(&mut self.writes);
        }
        op.put(&mut self.writes);
        self.count += 1;
        self.version = self.version.max(version_of(op));
    }

    /// Adds a SET of a key in `slot`, whose deadline must be absolute. Consecutive ones become one [`Op::Sets`].
    #[inline]
    pub fn add_blind_write(&mut self, slot: u16, set: BlindWrite<'_>) {
        self.last_slot = self.last_slot.max(slot);
        set.put(&mut self.sets);
    }

    /// Whether the next [`EntryWriter::add_blind_write`] would join an [`Op::Sets`].
    #[must_use]
    #[inline]
    pub fn ends_with_blind_writes(&self) -> bool {
        !self.sets.is_empty()
    }

    #[inline]
    fn end_sets(&mut self) {
        if self.ends_with_blind_writes() {
            self.writes.extend_from_slice(&[flags_of(None), TAG_SETS]);
            put_varint(&mut self.writes, std::mem::take(&mut self.last_slot).into());
            put_bytes(&mut self.writes, &self.sets);
            self.sets.clear();
            self.count += 1;
            self.version = self.version.max(Some(crate::Format::LargeKeys as u8));
        }
    }

    /// Whether no write was added since the last entry.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.count == 0 && self.sets.is_empty()
    }

    /// The encoded size of the writes added so far.
    #[must_use]
    #[inline]
    pub fn bytes(&self) -> usize {
        self.writes.len() + self.sets.len()
    }

    /// Returns the entry with the added writes and these times (see [`Command`]), and empties the writer. A single write
    /// gets the same bytes as from [`Command::encode`].
    ///
    /// # Panics
    ///
    /// If no write was added.
    pub fn finish(&mut self, stamp_ms: u64, behind_ms: u64) -> Bytes {
        self.end_sets();
        let version = self.version.take().unwrap_or(WITH_WALL_CLOCK);
        let (version_and_flags, body) = match std::mem::take(&mut self.count) {
            0 => panic!("an entry has a write"),
            1 => ([version, self.writes[0]], &self.writes[1..]),
            _ => ([version.max(WITH_SHARED_ENTRIES), FLAG_SHARED], &self.writes[..]),
        };
        let budget_bytes = self.budget_bytes.take();
        let header = HEADER_BYTES + varint_len(behind_ms) + budget_bytes.map_or(0, varint_len);
        let mut out = Vec::with_capacity(header + body.len());
        put_header(
            &mut out,
            version_and_flags,
            (stamp_ms, Some(behind_ms)),
            budget_bytes,
        );
        out.extend_from_slice(body);
        self.writes.clear();
        out.into()
    }

    /// Frees unused capacity.
    pub fn free_buffer(&mut self) {
        self.writes.shrink_to_fit();
        self.sets.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Expiry, Run, Session, is_split};

    const ENTRY: &[u8] = b"\x0e\x02\x09\0\0\0\0\0\0\0\x02\
        \0\x08\x01a\
        \x01\x07\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x03\x02\0\x05\0\0\0\0\0\0\0\x0a\x01b";

    fn commands() -> [Command; 2] {
        let session = Session {
            client: 7,
            seq: 3,
            lowest: 2,
            position: 0,
        };
        let command = |session, op| Command {
            behind_ms: Some(2),
            ..Command::new(9, session, op)
        };
        let fingerprint = 5;
        [
            command(None, Op::Delete { key: "a".into() }),
            command(
                Some(SessionWrite { session, fingerprint }),
                Op::Persist { key: "b".into() },
            ),
        ]
    }

    fn encode(writer: &mut EntryWriter, commands: &[Command]) -> Bytes {
        for command in commands {
            writer.add(command);
        }
        writer.finish(9, 2)
    }

    fn decode(entry: &[u8]) -> Result<Vec<Command>, DecodeError> {
        Commands::decode(&Bytes::copy_from_slice(entry)).collect()
    }

    #[test]
    fn a_shared_entry_keeps_its_bytes() {
        assert_eq!(encode(&mut EntryWriter::default(), &commands()), ENTRY);
        assert_eq!(decode(ENTRY).unwrap(), commands());
        assert_eq!(ENTRY[0], WITH_SHARED_ENTRIES);
        assert!(has_several_writes(&ENTRY.into()));
        assert!(!is_split(ENTRY) && Command::decode(&ENTRY.into()).is_err());
    }

    #[test]
    fn a_single_write_has_an_ordinary_entry() {
        let [plain, with_session] = commands();
        let run = Run {
            keys: vec!["a".into()],
            commands: vec![vec!["lpop".into(), "a".into()]],
            is_transaction: false,
            watched: Vec::new(),
            seed: 1,
        };
        let of_later_version = Command {
            op: Op::Run(run.into()),
            ..plain.clone()
        };
        let mut writer = EntryWriter::default();
        for command in [of_later_version, plain, with_session] {
            let alone = [command];
            let entry = encode(&mut writer, &alone);
            assert_eq!(entry, alone[0].encode_to_bytes());
            assert_eq!(decode(&entry).unwrap(), alone);
            assert!(!has_several_writes(&entry));
        }
    }

    #[test]
    fn an_entry_has_one_budget_for_the_writes_that_need_one() {
        let [plain, _] = commands();
        let run = Command {
            budget_bytes: Some(300),
            op: Op::Run(Default::default()),
            ..plain.clone()
        };
        const ALONE: &[u8] = b"\x14\x04\x09\0\0\0\0\0\0\0\x02\xac\x02\x13\0\0\0\0\0\0\0\0\0\0\0\0";
        let mut writer = EntryWriter::default();
        assert_eq!(run.encode_to_bytes(), ALONE);
        assert_eq!(encode(&mut writer, std::slice::from_ref(&run)), ALONE);
        assert_eq!(decode(ALONE).unwrap(), std::slice::from_ref(&run));
        let both = [run, plain];
        let entry = encode(&mut writer, &both);
        assert_eq!(entry[..2], [20, 6]);
        assert_eq!(decode(&entry).unwrap(), both);
        assert!(has_several_writes(&entry));
        for entry in [ALONE, &entry] {
            assert_eq!(entry[0], WITH_BUDGETS);
            assert!(decode(&[&[19], &entry[1..]].concat()).is_err());
        }
        assert_eq!(encode(&mut writer, &commands()), ENTRY);
    }

    #[test]
    fn consecutive_sets_become_one_operation_and_keep_their_place() {
        let set = |key, expiry| BlindWrite {
            key,
            value: b"v",
            expiry,
        };
        let sets = [set(b"a", None), set(b"b", Some(Expiry::At(10))), set(b"c", None)];
        let mut writer = EntryWriter::default();
        writer.add_blind_write(5, sets[0]);
        writer.add_blind_write(4, sets[1]);
        writer.add(&Command::new(9, None, Op::Noop));
        writer.add_blind_write(3, sets[2]);
        let ops = Vec::from_iter(
            decode(&writer.finish(9, 2))
                .unwrap()
                .into_iter()
                .map(|command| command.op),
        );
        assert!(matches!(
            ops[..],
            [
                Op::Sets { last_slot: 5, .. },
                Op::Noop,
                Op::Sets { last_slot: 3, .. }
            ]
        ));
        let [a, b, c] = sets.map(BlindWrite::to_op);
        assert_eq!(
            Vec::from_iter(ops.into_iter().flat_map(Op::into_single_writes)),
            [a, b, Op::Noop, c]
        );
        writer.add_blind_write(5, sets[0]);
        assert!(Command::decode(&writer.finish(9, 2)).is_ok());
    }

    #[test]
    fn an_entry_that_is_cut_short_or_has_a_wrong_version_or_flag_is_refused() {
        assert_eq!(decode(&[]), Ok(Vec::new()));
        for end in 1..ENTRY.len() {
            assert!(decode(&ENTRY[..end]).is_err(), "cut at {end}");
        }
        for (at, byte) in [(0, 13), (0, COMMAND_VERSION + 1), (1, 3), (11, 2), (15, 2)] {
            let mut changed = ENTRY.to_vec();
            changed[at] = byte;
            assert!(decode(&changed).is_err(), "byte {at}");
        }
    }
}
