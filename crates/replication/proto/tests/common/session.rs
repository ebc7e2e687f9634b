//! Generators of random rows of a shard's session table, which remembers exactly-once writes. The tests of
//! the encodings use them.

use quorate_proto::{AnswerRow, HeldAnswer, Kept, Outcome, SessionRow, SessionTotals};

use super::Gen;

impl Gen {
    pub(crate) fn answer_row(&mut self) -> AnswerRow {
        let kind = self.below(6);
        let Outcome::Done(answer) = self.outcome(kind) else {
            unreachable!("the first six kinds are answers");
        };
        AnswerRow {
            fingerprint: self.next(),
            slot: self.option(|g| g.below(16384) as u16),
            answer,
        }
    }
    pub(crate) fn session_row(&mut self) -> SessionRow {
        let lowest = self.u64() / 2;
        let mut held = self.list(|g| HeldAnswer {
            seq: lowest + g.below(1000),
            position: g.u64() as u32,
            kept: if g.bool() {
                Kept::Here(g.answer_row())
            } else {
                Kept::OwnRow {
                    bytes: 1 + g.below(1 << 20) as u32,
                }
            },
        });
        held.sort_by_key(|held| (held.seq, held.position));
        SessionRow { lowest, held }
    }
    pub(crate) fn session_totals(&mut self) -> SessionTotals {
        SessionTotals {
            expired_through_ms: self.u64(),
            sessions: self.u64(),
            answers: self.u64(),
            bytes: self.u64(),
        }
    }
}
