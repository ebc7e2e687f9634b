//! The state machine of a blocking command (BLPOP, XREAD and others) on the client's own node (rules W). The driver
//! (the server or the simulator) keeps it with the connection, and sends the requests that it asks for.
//!
//! Blocking is not replicated. The node sends a `Wait`, a long poll that the shard's leader answers when the command
//! would find something (see `waits`). The node then sends the command as an ordinary request. If another client was
//! faster, or the leader has changed, it waits again, and keeps its place in line.
//!
//! Codes such as W3 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_redis::commands::{self, StreamRead};
use quorate_model_redis::request::wire;
use quorate_proto::{
    Answer, CommandError, ForwardBody, Op, Query, Reply, ReplyWriter, Session, Token, UnknownReason, Wait,
};
use quorate_store::{ClientOutcome, Refusal};

/// The longest that a leader keeps one `Wait`. This bounds how long it keeps those of clients that are gone.
const LONG_POLL_MS: u64 = 10_000;

/// What the driver is to do next.
#[derive(Clone, Debug)]
pub enum BlockedStep {
    /// Make a request for the slot of the keys, and pass its outcome to [`Blocked::take`].
    Ask {
        /// The request.
        body: ForwardBody,
        /// The session under which a write is sent.
        session: Option<Session>,
        /// The request's timeout. `None` means the default.
        timeout_ms: Option<u32>,
    },
    /// The command has this outcome.
    End {
        /// The outcome.
        outcome: ClientOutcome,
        /// Whether the outcome is that of a write.
        is_write: bool,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// Asking which stream id `$` stands for.
    Resolving,
    /// A `Wait` is at the leader.
    Waiting,
    /// The command itself is in flight.
    Taking,
    /// Timed out, and making sure that no attempt under ONCE (the exactly-once wrapper) from an earlier connection has
    /// taken an element, or will.
    Settling,
}

/// A blocking command.
#[derive(Clone, Debug)]
pub struct Blocked {
    /// The command and its session. Under ONCE (the exactly-once wrapper), each attempt uses the next position in the
    /// session. A retry of the command goes through the same positions.
    wait: Wait,
    slot: u16,
    /// When the command times out, by the driver's monotonic clock.
    until_us: u64,
    stage: Stage,
}

/// The timeout for a long poll that a leader should answer by `until_us` at the latest.
#[must_use]
pub fn hold_timeout_ms(until_us: u64, now_us: u64) -> u32 {
    until_us.saturating_sub(now_us).div_ceil(1000).min(LONG_POLL_MS) as u32 + Wait::GRACE_MS
}

/// Whether a long poll was refused only because the leader has changed. Such refusals come at most once per tick, so
/// repeating it needs no backoff.
#[must_use]
pub fn is_worth_repeating(outcome: &ClientOutcome) -> bool {
    use Refusal::{Behind, Delayed, NoLeader, Overtaken, Superseded};
    matches!(
        outcome,
        ClientOutcome::NotApplied(NoLeader(_) | Behind | Delayed(_) | Overtaken | Superseded)
    )
}

impl Blocked {
    /// The milliseconds for which a command blocks, 0 meaning for ever. `None` if it does not block.
    #[must_use]
    pub fn timeout_ms(args: &[Bytes]) -> Option<u64> {
        commands::timeout_ms(args).or_else(|| commands::stream_read(args)?.block_ms)
    }

    /// Begins to wait for a command for which [`Blocked::timeout_ms`] has returned `timeout_ms`. The command's seed
    /// identifies it: no other command may have it, and retries under ONCE must have the same one.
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
        let stage = if has_last_ids {
            Stage::Resolving
        } else if blocked.stream_read().is_some_and(|read| read.notes_consumer) {
            Stage::Taking
        } else {
            Stage::Waiting
        };
        let step = blocked.go(stage, now_us);
        (blocked, step)
    }

    /// The slot of the command's keys.
    #[must_use]
    pub fn slot(&self) -> u16 {
        self.slot
    }

    /// Whether the client is waiting to be woken.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        self.stage == Stage::Waiting
    }

    /// Whether a write is under way that may take an element.
    #[must_use]
    pub fn is_taking(&self) -> bool {
        self.stage == Stage::Taking
    }

    /// Times the command out now. Returns the request that makes the leader end the wait and serve the next client.
    pub fn leave(&mut self) -> ForwardBody {
        self.until_us = 0;
        self.leaving(self.slot)
    }

    /// The request that gives up the command's wait or reservation at a slot.
    #[must_use]
    pub fn leaving(&self, slot: u16) -> ForwardBody {
        ForwardBody::Read(Query::Leave {
            slot,
            seed: self.wait.run.seed,
        })
    }

    /// Handles the outcome of the last request, and returns the next step.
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

    /// The next step when nothing was found: wait again, or time out.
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
            Stage::Resolving => wire::last_ids(run).into_body(*database, false),
            Stage::Waiting => ForwardBody::Read(Query::Wait(Box::new(self.wait.clone()))),
            Stage::Taking => run.clone().into_body(*database, self.writes()),
            Stage::Settling => {
                // The databases from 1 on are stored at the slot of the empty key.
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
            timeout_ms: (stage == Stage::Waiting)
                .then(|| hold_timeout_ms(self.wait_until_us(now_us), now_us)),
            body,
        }
    }

    /// When the next wait ends. A pending entry becomes idle without any change to its key, so an XREADGROUP with CLAIM
    /// waits in short periods, each of which begins with a dry run.
    fn wait_until_us(&self, now_us: u64) -> u64 {
        let claim_ms = self.stream_read().and_then(|read| read.claim_ms);
        let period_us = claim_ms.map_or(u64::MAX, |idle_ms| (idle_ms / 10).clamp(50, 1000) * 1000);
        self.until_us.min(now_us.saturating_add(period_us))
    }

    fn stream_read(&self) -> Option<StreamRead> {
        commands::stream_read(self.wait.run.commands.first()?)
    }

    fn writes(&self) -> bool {
        let name = self.wait.run.commands.iter().flatten().next();
        name.and_then(|name| commands::find(name))
            .is_some_and(|spec| spec.writes)
    }

    /// The ids after which an XREAD reads. Empty for any other command.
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
