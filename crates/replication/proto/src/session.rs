//! Client sessions for exactly-once writes (rules S), as in section 6.3 of the Raft dissertation.
//!
//! A write carries a session id and a sequence number. Each shard stores the answers of recent writes in a replicated
//! session table, so a retried write gets its first answer instead of running again. This module has the write's
//! identity and the table's rows.
//!
//! Codes such as S1 name rules in `docs/internals/rules.md`.

use bytes::Bytes;

use crate::Answer;
#[cfg(test)]
use crate::codec::Page;
use crate::codec::{DecodeError, Fixed, Reader, Sink, Wire, only, put_varint, wire};

wire! {
    /// A client's identity for one exactly-once write.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Session {
        /// The session's id: opening time and randomness (S1).
        pub client: u128,
        /// The write's number.
        pub seq: u64,
        /// The lowest number whose answer the client may still ask for (S3).
        pub lowest: u64,
        /// Which of the single-key writes that make up a multi-key write this is, counted from 0 (S5).
        pub position: u32,
    }

    /// A session's write as the log carries it.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct SessionWrite {
        /// The session, and the write's number in it.
        pub session: Session,
        /// A hash of the write as the client sent it, before its deadline was made absolute. By it, the shard refuses
        /// another command under the same number (S4).
        pub fingerprint: u64 as Fixed,
    }

    /// Names an answer in a shard's session table. The fields are those of its write's [`Session`].
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
    pub struct AnswerId {
        /// The session's id.
        pub client: u128,
        /// The write's number.
        pub seq: u64,
        /// Its position in a multi-key write.
        pub position: u32,
    }
}

/// A session in a shard's session table (S2).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SessionRow {
    /// The lowest number that the client may still ask for; lower ones are refused as forgotten (S3).
    pub lowest: u64,
    /// The answers that are kept, in ascending order of number and position.
    pub held: Vec<HeldAnswer>,
}

wire! {
    /// An answer that a shard keeps for a session.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct HeldAnswer {
        /// The write's number.
        pub seq: u64,
        /// Its position in a multi-key write.
        pub position: u32,
        /// The answer, or where to find it.
        pub kept: Kept,
    }
}

/// Where an answer is kept.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Kept {
    /// Inline in the session's row. Most answers are small enough for that.
    Here(AnswerRow),
    /// In a separate row.
    OwnRow {
        /// Bytes that the row takes, key and value; above zero.
        bytes: u32,
    },
}

wire! {
    /// An answer in a shard's state, in its session's row or in one of its own.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct AnswerRow {
        /// See [`SessionWrite::fingerprint`].
        pub fingerprint: u64 as Fixed,
        /// The slot that the write was routed by, so that a split can divide the table; `None` for a write on the
        /// whole shard.
        pub slot: Option<u16>,
        /// What the write answered.
        pub answer: Answer,
    }

    /// Totals of a shard's session table (S3).
    #[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
    pub struct SessionTotals {
        /// A session without a row that was opened at or before this time, in milliseconds since the Unix epoch, is
        /// forgotten.
        pub expired_through_ms: u64 as Fixed,
        /// Sessions with a row.
        pub sessions: u64,
        /// Answers kept.
        pub answers: u64,
        /// Bytes of all rows, keys and values.
        pub bytes: u64,
    }
}

/// The newest version of these rows that this build reads, and the one it writes.
const ROW_VERSION: u8 = 1;

macro_rules! row {
    ($type:ident, $what:literal, $bytes:expr) => {
        impl $type {
            /// The row's bytes, version first.
            #[must_use]
            pub fn encode(&self) -> Vec<u8> {
                let usual_bytes: fn(&Self) -> usize = $bytes;
                let mut out = Vec::with_capacity(usual_bytes(self));
                self.encode_into(&mut out);
                out
            }

            /// Appends the row's bytes.
            pub fn encode_into(&self, out: &mut Vec<u8>) {
                out.push(ROW_VERSION);
                self.put(out);
            }

            /// Reads a row.
            ///
            /// # Errors
            /// Anything but exactly one row, of a version this build knows.
            pub fn decode(source: &Bytes) -> Result<Self, DecodeError> {
                let mut reader = Reader::new(source);
                reader.version("row version", ROW_VERSION)?;
                only(reader, $what)
            }
        }
    };
}

row!(SessionRow, "session row", |row| 16 + 28 * row.held.len());
row!(AnswerRow, "answer row", |row| 32 + row.answer.bytes());
row!(SessionTotals, "session totals", |_| 24);

/// The answers' sequence numbers are delta-encoded, the first from `lowest`. Most deltas are 1.
impl Wire for SessionRow {
    const BYTES_MIN: usize = 2;

    fn put(&self, out: &mut impl Sink) {
        put_varint(out, self.lowest);
        put_varint(out, self.held.len() as u64);
        let mut before = self.lowest;
        for HeldAnswer { seq, position, kept } in &self.held {
            put_varint(out, seq.wrapping_sub(before));
            put_varint(out, u64::from(*position));
            kept.put(out);
            before = *seq;
        }
    }

    fn take(reader: &mut Reader<'_>, _: &'static str) -> Result<Self, DecodeError> {
        let lowest = reader.varint("SessionRow.lowest")?;
        let mut held = <Vec<HeldAnswer> as Wire>::take(reader, "SessionRow.held")?;
        let mut before = lowest;
        for answer in &mut held {
            answer.seq = answer.seq.wrapping_add(before);
            before = answer.seq;
        }
        Ok(SessionRow { lowest, held })
    }

    #[cfg(test)]
    fn draw(_: &mut Page) -> String {
        "SessionRow".into()
    }
}

/// Encoded as the size of the separate row, or as zero followed by the answer.
impl Wire for Kept {
    const BYTES_MIN: usize = 1;

    fn put(&self, out: &mut impl Sink) {
        match self {
            Kept::Here(answer) => {
                out.push(0);
                answer.put(out);
            }
            Kept::OwnRow { bytes } => put_varint(out, u64::from(*bytes)),
        }
    }

    fn take(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        Ok(match reader.varint(what)? {
            0 => Kept::Here(AnswerRow::take(reader, what)?),
            bytes => Kept::OwnRow { bytes },
        })
    }

    #[cfg(test)]
    fn draw(page: &mut Page) -> String {
        format!("varint, {} if that is 0", AnswerRow::draw(page))
    }
}
