//! A client that is blocked, at its own node (rules W). The driver keeps this with the connection, and makes the requests.
//!
//! It waits at the shard's leader, and sends its command as an ordinary request when it is woken. If another was faster, or
//! the leader has changed, it waits again, and keeps its place in the line.

use bytes::Bytes;
use quorate_model_redis::commands::{self, LAST_IDS};
use quorate_proto::{
    Answer, CommandError, ForwardBody, Op, Query, Reply, ReplyWriter, Run, Session, Token, UnknownReason,
    Wait,
};

use crate::api::{ClientOutcome, Refusal};

/// The longest time for which a leader keeps one wait. So it does not keep those of clients that are gone for long.
const HOLD_MS: u64 = 10_000;

/// What the driver is to do next.
#[derive(Clone, Debug)]
pub enum BlockedStep {
    /// Make a request for the slot of the keys, and pass its outcome to [`Blocked::take`].
    Ask {
        /// The request.
        body: ForwardBody,
        /// Its session.
        session: Option<Session>,
        /// Its time, unless it has the usual one.
        timeout_ms: Option<u32>,
    },
    /// The command has this outcome.
    End {
        /// The outcome.
        outcome: ClientOutcome,
        /// Whether it is that of a write.
        is_write: bool,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// It asks what `$` stands for.
    Resolving,
    Waiting,
    /// Its command is under way.
    Taking,
    /// Its time is over, and it makes sure that no earlier connection's attempt under ONCE has taken anything, or will.
    Settling,
}

/// A blocking command.
#[derive(Clone, Debug)]
pub struct Blocked {
    /// Under ONCE each attempt has the next position in the session. A repeat goes through the same ones.
    wait: Wait,
    slot: u16,
    /// When its time is over, by the driver's monotonic clock.
    until_us: u64,
    stage: Stage,
}

/// The time for a request that a leader is to hold until `until_us` at the latest.
#[must_use]
pub fn hold_timeout_ms(until_us: u64, now_us: u64) -> u32 {
    until_us.saturating_sub(now_us).div_ceil(1000).min(HOLD_MS) as u32 + Wait::GRACE_MS
}

/// Whether a request that a leader may hold was only refused because the leader has changed. It comes back no faster than the
/// store ticks.
#[must_use]
pub fn is_worth_repeating(outcome: &ClientOutcome) -> bool {
    use Refusal::{Behind, NoLeader, Overtaken, Superseded};
    matches!(
        outcome,
        ClientOutcome::NotApplied(NoLeader(_) | Behind | Overtaken | Superseded)
    )
}

impl Blocked {
    /// Milliseconds for which a command blocks, 0 for ever. `None` if it does not.
    #[must_use]
    pub fn timeout_ms(args: &[Bytes]) -> Option<u64> {
        commands::timeout_ms(args).or_else(|| commands::stream_read(args)?.block_ms)
    }

    /// Begins a wait of one command for which [`Blocked::timeout_ms`] has returned `timeout_ms`. Its seed must be that of no
    /// other command, and under ONCE that of its repeats.
    #[must_use]
    pub fn begin(wait: Wait, slot: u16, timeout_ms: u64, now_us: u64) -> (Self, BlockedStep) {
        let mut blocked = Self {
            wait,
            slot,
            until_us: match timeout_ms {
                0 => u64::MAX,
                ms => now_us.saturating_add(ms.saturating_mul(1000)),
            },
            stage: Stage::Waiting,
        };
        let has_last_ids = blocked.ids().iter().any(|id| id == "$");
        let step = blocked.go(
            if has_last_ids {
                Stage::Resolving
            } else {
                Stage::Waiting
            },
            now_us,
        );
        (blocked, step)
    }

    /// The slot of its keys.
    #[must_use]
    pub fn slot(&self) -> u16 {
        self.slot
    }

    /// Whether it waits to be woken.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        self.stage == Stage::Waiting
    }

    /// Whether a write is under way that may take an element.
    #[must_use]
    pub fn is_taking(&self) -> bool {
        self.stage == Stage::Taking
    }

    /// Lets its time be over. Returns the request that makes the leader say so, and give its turn to the next client.
    pub fn leave(&mut self) -> ForwardBody {
        self.until_us = 0;
        self.leaving(self.slot)
    }

    /// The request that gives up its wait, or its turn, at a slot.
    #[must_use]
    pub fn leaving(&self, slot: u16) -> ForwardBody {
        ForwardBody::Read(Query::Leave {
            slot,
            seed: self.wait.run.seed,
        })
    }

    /// Takes the outcome of its request.
    pub fn take(&mut self, outcome: ClientOutcome, now_us: u64) -> BlockedStep {
        let is_write = self.stage == Stage::Settling || self.is_taking() && self.writes();
        match (self.stage, outcome) {
            (Stage::Resolving, ClientOutcome::Done(Answer::Reply(ids))) if self.resolve(&ids) => {
                self.go(Stage::Waiting, now_us)
            }
            (Stage::Waiting, ClientOutcome::Done(Answer::Ok)) if self.until_us > 0 => {
                self.go(Stage::Taking, now_us)
            }
            (_, outcome @ ClientOutcome::Done(Answer::Error(CommandError::Internal))) => {
                BlockedStep::End { outcome, is_write }
            }
            (Stage::Waiting, ClientOutcome::Done(_)) => self.go_on(now_us),
            (Stage::Taking | Stage::Settling, ClientOutcome::Done(Answer::Reply(reply)))
                if reply.is_nil() =>
            {
                if let Some(session) = &mut self.wait.session {
                    session.position += 1;
                }
                self.go_on(now_us)
            }
            (_, ClientOutcome::Done(Answer::NeverRuns) | ClientOutcome::NotApplied(Refusal::NeverRuns)) => {
                nothing()
            }
            (Stage::Waiting | Stage::Taking, outcome) if is_worth_repeating(&outcome) => self.go_on(now_us),
            // W3: an attempt on an earlier connection may have taken something.
            (_, ClientOutcome::NotApplied(_)) if self.stage == Stage::Settling => BlockedStep::End {
                outcome: ClientOutcome::Unknown(UnknownReason::Timeout),
                is_write,
            },
            (_, outcome) => BlockedStep::End { outcome, is_write },
        }
    }

    /// It has found nothing so far.
    fn go_on(&mut self, now_us: u64) -> BlockedStep {
        if now_us < self.until_us {
            self.go(Stage::Waiting, now_us)
        } else if self.wait.session.is_some() {
            self.go(Stage::Settling, now_us)
        } else {
            nothing()
        }
    }

    fn go(&mut self, stage: Stage, now_us: u64) -> BlockedStep {
        self.stage = stage;
        let Wait { database, run, .. } = &self.wait;
        let body = match stage {
            Stage::Resolving => {
                let command = [&[Bytes::from_static(LAST_IDS)], &run.keys[..]].concat();
                Run {
                    commands: vec![command],
                    ..run.clone()
                }
                .into_body(*database, false)
            }
            Stage::Waiting => ForwardBody::Read(Query::Wait(Box::new(self.wait.clone()))),
            Stage::Taking => run.clone().into_body(*database, self.writes()),
            Stage::Settling => {
                // The databases from 1 on lie at the slot of the empty key.
                let key = run.keys.first().filter(|_| *database == 0);
                ForwardBody::Write(Op::Settle {
                    key: key.cloned().unwrap_or_default(),
                })
            }
        };
        BlockedStep::Ask {
            session: self
                .wait
                .session
                .filter(|_| matches!(body, ForwardBody::Write(_))),
            timeout_ms: (stage == Stage::Waiting).then(|| hold_timeout_ms(self.until_us, now_us)),
            body,
        }
    }

    fn writes(&self) -> bool {
        let name = self.wait.run.commands.iter().flatten().next();
        name.and_then(|name| commands::find(name))
            .is_some_and(|spec| spec.writes)
    }

    /// The ids behind which an XREAD reads. Empty for any other command.
    fn ids(&mut self) -> &mut [Bytes] {
        let is_read = !self.writes();
        let Some(args) = self.wait.run.commands.first_mut().filter(|_| is_read) else {
            return &mut [];
        };
        let first = commands::stream_read(args).map_or(args.len(), |read| read.first_key + read.keys);
        &mut args[first..]
    }

    /// Replaces each `$` by its stream's last id. Returns false if the reply is an error.
    fn resolve(&mut self, ids: &Reply) -> bool {
        for (id, last) in self.ids().iter_mut().zip(ids.tokens().skip(1)) {
            if let Token::Bulk(last) = last
                && id == "$"
            {
                *id = last;
            }
        }
        !matches!(ids.tokens().next(), Some(Token::Error(_)))
    }
}

fn nothing() -> BlockedStep {
    BlockedStep::End {
        outcome: ClientOutcome::Done(Answer::Reply(Reply::of(ReplyWriter::nil_array))),
        is_write: false,
    }
}
