//! The payload of a Raft log entry: version, flags, time, optional session (for exactly-once writes), and operation.
//!
//! The proposing leader encodes it once. The same bytes go to the log and to the followers, and are decoded when the
//! entry is applied.
//!
//! Codes such as T1 name rules in `docs/internals/rules.md`.

use bytes::Bytes;

use crate::codec::{DecodeError, Reader, Wire, bytes_len, only, put_varint, varint_len};
use crate::op::{TAG_MERGE, TAG_SPLIT};
use crate::{Format, Op, Publication, Run, SessionWrite, SetExpiry, Work};

/// What a log entry carries: one write, and the times that applying it needs, so that every replica gets the same
/// result.
#[derive(Clone, PartialEq, Debug)]
pub struct Command {
    /// The shard's time in milliseconds since the Unix epoch: the proposing leader's wall clock, but never less than in
    /// earlier entries (T1).
    pub stamp_ms: u64,
    /// How far the leader's wall clock was behind `stamp_ms`. Deadlines are set and checked by the wall clock. None
    /// in entries of version 1, which use the shard's time.
    pub behind_ms: Option<u64>,
    /// The memory that the write may hold while it is applied (A13). None before version 20, and for writes that
    /// [have no budget](crate::properties::has_budget).
    pub budget_bytes: Option<u64>,
    /// The write's identity for exactly-once execution, if it is sent under a session (rules S).
    pub session: Option<SessionWrite>,
    /// The write. Relative deadlines were made absolute (T1).
    pub op: Op,
}

impl Command {
    /// A command of version 1.
    #[must_use]
    pub fn new(stamp_ms: u64, session: Option<SessionWrite>, op: Op) -> Self {
        Self {
            stamp_ms,
            behind_ms: None,
            budget_bytes: None,
            session,
            op,
        }
    }

    /// The leader's wall clock when it proposed the command. None in entries of version 1.
    #[must_use]
    pub fn wall_ms(&self) -> Option<u64> {
        self.behind_ms.map(|behind| self.stamp_ms.saturating_sub(behind))
    }
}

/// The newest version of a command's bytes that this build reads.
pub const COMMAND_VERSION: u8 = Format::NEWEST as u8;

/// The formats that change the header, or what may follow it.
const FIRST_VERSION: u8 = Format::First as u8;
pub(crate) const WITH_WALL_CLOCK: u8 = Format::WallClock as u8;
pub(crate) const WITH_SHARED_ENTRIES: u8 = Format::SharedEntries as u8;
pub(crate) const WITH_BUDGETS: u8 = Format::Budgets as u8;

/// Set in the flags byte when a session follows the time.
pub(crate) const FLAG_SESSION: u8 = 1;
/// The flags byte of an entry with several writes: see [`Commands`](crate::Commands).
pub(crate) const FLAG_SHARED: u8 = 2;
/// Set in the flags byte of an entry when a budget follows the time.
pub(crate) const FLAG_BUDGET: u8 = 4;

/// The size of version, flags and stamp. From version 2 on, `behind_ms` follows.
pub(crate) const HEADER_BYTES: usize = 10;

impl Op {
    /// Appends the operation's bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.put(out);
    }

    /// The approximate memory used by its keys and values.
    #[must_use]
    #[inline]
    pub fn bytes(&self) -> usize {
        op_len_hint(self)
    }
}

impl Command {
    /// Appends the command's bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let version = match (version_of(&self.op), self.behind_ms) {
            (Some(version), _) => version,
            (None, Some(_)) => WITH_WALL_CLOCK,
            (None, None) => FIRST_VERSION,
        };
        let behind_ms =
            (self.behind_ms).or((version > FIRST_VERSION || self.budget_bytes.is_some()).then_some(0));
        put_header(
            out,
            [version, flags_of(self.session.as_ref())],
            (self.stamp_ms, behind_ms),
            self.budget_bytes,
        );
        if let Some(session) = &self.session {
            session.put(out);
        }
        self.op.put(out);
    }

    /// The command's bytes in a buffer of their own.
    #[must_use]
    pub fn encode_to_bytes(&self) -> Bytes {
        let header =
            header_len(self.behind_ms, self.session.as_ref()) + self.budget_bytes.map_or(0, varint_len);
        let mut out = Vec::with_capacity(header + op_len_hint(&self.op));
        self.encode(&mut out);
        Bytes::from(out)
    }

    /// Reads an entry that has one command. Keys and values are slices of `source`. To read any entry of a log, use
    /// [`Commands`](crate::Commands).
    ///
    /// # Errors
    /// Anything but exactly one command, of a version this build knows.
    pub fn decode(source: &Bytes) -> Result<Command, DecodeError> {
        let mut reader = Reader::new(source);
        let version = reader.version("command version", COMMAND_VERSION)?;
        let flags = reader.byte("command flags")?;
        if flags & !(FLAG_SESSION | FLAG_BUDGET) != 0 {
            return Err(reader.unknown_tag("command flags", flags));
        }
        let stamp_ms = u64::from_le_bytes(reader.array("command stamp")?);
        let behind_ms = match version {
            FIRST_VERSION => None,
            _ => Some(reader.varint("wall clock")?),
        };
        let budget_bytes = take_budget(&mut reader, flags)?;
        let session = match flags & FLAG_SESSION {
            0 => None,
            _ => Some(SessionWrite::take(&mut reader, "session")?),
        };
        let mut op: Op = only(reader, "command")?;
        let needed = version_of(&op).max(budget_bytes.and(Some(WITH_BUDGETS)));
        if needed != Some(version).filter(|version| *version > WITH_WALL_CLOCK) {
            match &mut op {
                // Old logs may hold the page of a backup that was too new for their release, whose replicas refused it as
                // malformed. With the page cut off, this replica does the same.
                Op::Load { records, .. } if needed >= Some(Format::TikvTransactions as u8) => {
                    records.truncate(1)
                }
                _ => return Err(Reader::new(source).unknown_tag("command version", version)),
            }
        }
        Ok(Command {
            stamp_ms,
            behind_ms,
            budget_bytes,
            session,
            op,
        })
    }
}

/// Reads the budget of an entry with these flags, if it has one.
#[inline]
pub(crate) fn take_budget(reader: &mut Reader<'_>, flags: u8) -> Result<Option<u64>, DecodeError> {
    (flags & FLAG_BUDGET != 0)
        .then(|| reader.varint("budget"))
        .transpose()
}

/// The entry version that this operation requires, if any: the cluster version that introduced it.
#[inline]
pub(crate) fn version_of(op: &Op) -> Option<u8> {
    op.format().map(|format| format as u8)
}

/// The stamp of an entry's commands, without decoding them. `None` for the empty entry that begins a term.
#[must_use]
pub fn stamp_of(source: &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(*source.get(2..)?.first_chunk()?))
}

/// Whether an encoded [`Command`] is a split, without decoding all of it.
#[must_use]
pub fn is_split(source: &[u8]) -> bool {
    // A split never has a session.
    fields_at(source, TAG_SPLIT).is_some()
}

/// Like [`is_split`], for a step of a merge.
#[must_use]
pub fn is_merge_step(source: &[u8]) -> bool {
    fields_at(source, TAG_MERGE).is_some()
}

/// Where the fields of an encoded [`Command`]'s operation begin, if it has this tag and no session.
pub(crate) fn fields_at(source: &[u8], tag: u8) -> Option<usize> {
    let behind = match source.first() {
        Some(&FIRST_VERSION) => 0,
        _ => {
            let varint = source.iter().skip(HEADER_BYTES);
            varint.take_while(|byte| **byte >= 0x80).count() + 1
        }
    };
    let tag_at = HEADER_BYTES + behind;
    (source.get(1) == Some(&0) && source.get(tag_at) == Some(&tag)).then_some(tag_at + 1)
}

fn header_len(behind_ms: Option<u64>, session: Option<&SessionWrite>) -> usize {
    HEADER_BYTES
        + behind_ms.map_or(0, varint_len)
        + session.map_or(0, |write| {
            let s = &write.session;
            24 + varint_len(s.seq) + varint_len(s.lowest) + varint_len(u64::from(s.position))
        })
}

#[inline]
pub(crate) fn flags_of(session: Option<&SessionWrite>) -> u8 {
    if session.is_some() { FLAG_SESSION } else { 0 }
}

pub(crate) fn put_header(
    out: &mut Vec<u8>,
    [version, flags]: [u8; 2],
    (stamp_ms, behind_ms): (u64, Option<u64>),
    budget_bytes: Option<u64>,
) {
    out.extend_from_slice(&match budget_bytes {
        Some(_) => [version.max(WITH_BUDGETS), flags | FLAG_BUDGET],
        None => [version, flags],
    });
    out.extend_from_slice(&stamp_ms.to_le_bytes());
    for number in behind_ms.into_iter().chain(budget_bytes) {
        put_varint(out, number);
    }
}

/// What to reserve for an operation's bytes: exact for a SET, about right for the others.
#[inline(always)]
fn op_len_hint(op: &Op) -> usize {
    let values = match op {
        Op::Set {
            key, value, expiry, ..
        } => {
            let deadline = if matches!(expiry, SetExpiry::Set(_)) { 8 } else { 0 };
            return 2 + deadline + bytes_len(key) + bytes_len(value);
        }
        Op::Append { value, .. } | Op::SetRange { value, .. } => value.len(),
        Op::CompareAndSet { expected, value, .. } => expected.len() + value.len(),
        Op::SetAllIfAbsent { pairs } => pairs.iter().map(|(_, value)| value.len() + 4).sum(),
        Op::Sets { sets, .. } => sets.bytes().len(),
        Op::Each(pairs) => values_len(pairs),
        Op::Stage(stage) => changes_len(&stage.changes, &[]),
        Op::Prepare(prepare) => changes_len(&prepare.changes, &prepare.publications),
        Op::CrossShard(request) => request.work.bytes(),
        Op::Load { records, .. } => records.len(),
        Op::Ordered(write) => write.bytes(),
        Op::Opaque(call) => call.at.key().map_or(0, Bytes::len) + call.data.len(),
        Op::Ran(ran) => changes_len(&ran.changes, &ran.publications) + ran.reply.as_bytes().len(),
        Op::Run(run) => arguments_len(run),
        Op::RunIn(run_in) => arguments_len(&run_in.run),
        _ => 0,
    };
    16 + op.keys().map(Bytes::len).sum::<usize>() + values
}

impl Work {
    /// About how many bytes its arguments have.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Work::Run { run, .. } => arguments_len(run),
            Work::Each(pairs) => changes_len(pairs, &[]),
            Work::Settle { .. } | Work::Moment { .. } => 0,
        }
    }
}

fn values_len(pairs: &[(Bytes, Option<Bytes>)]) -> usize {
    let values = pairs
        .iter()
        .map(|(_, value)| value.as_ref().map_or(0, Bytes::len) + 4);
    values.sum()
}

fn changes_len(rows: &[(Bytes, Option<Bytes>)], publications: &[Publication]) -> usize {
    let keys: usize = rows.iter().map(|(row, _)| row.len()).sum();
    keys + values_len(rows) + publications.iter().map(Publication::bytes).sum::<usize>()
}

fn arguments_len(run: &Run) -> usize {
    let arguments = run.commands.iter().flatten();
    arguments.map(|argument| argument.len() + 4).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Session, SetCondition};

    #[test]
    fn a_set_is_reserved_exactly() {
        let session = SessionWrite {
            session: Session {
                client: 7,
                seq: 300,
                lowest: 2,
                position: 1,
            },
            fingerprint: 5,
        };
        for (session, behind_ms) in [(None, None), (Some(session), Some(300))] {
            for length in [0, 1, 127, 128, 20_000] {
                let op = Op::Set {
                    key: Bytes::from_static(b"key"),
                    value: vec![9; length].into(),
                    expiry: SetExpiry::Clear,
                    condition: SetCondition::Always,
                    get: false,
                };
                let reserved = header_len(behind_ms, session.as_ref()) + op_len_hint(&op);
                let command = Command {
                    behind_ms,
                    ..Command::new(5, session, op)
                };
                assert_eq!(command.encode_to_bytes().len(), reserved, "{length}");
            }
        }
    }
}
