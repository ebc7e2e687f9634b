//! Expires client sessions (S3).
//!
//! Sessions make retried writes run at most once, and are part of the replicated state. So the leader picks the ones to
//! remove, by age or because the table is too large, and proposes their removal through the log in bounded batches.
//! A table with too many bytes first loses its oversized answers, which spares the sessions of other clients.
//!
//! Codes such as S3 name rules in `docs/internals/rules.md`.

use quorate_model_common::sessions;
use quorate_proto::Op;
use quorate_request::{HELD_MAX, opened_ms};

use super::{Replica, SessionsToExpire};
use crate::error::StoreError;
use crate::host::Host;
use crate::time::{NothingDue, Times};

/// Sessions, and roughly the answers, that one entry removes (S3).
const EXPIRED_SESSIONS_MAX: usize = 1024;
const EXPIRED_ANSWERS_MAX: usize = 2 * HELD_MAX;
/// While the table stays too large, each tick proposes twice as many entries as the last. This many doublings exceed
/// what clients can write to a shard in a tick.
const DOUBLINGS_MAX: u32 = 7;
/// The longest pause between searches for expired sessions. A client chooses its session's opening time, so a new
/// session may be older than all others.
const SEARCH_AFTER_MS: u64 = 10_000;
/// Looking for oversized answers reads all sessions. After a search in vain, an excess below this fraction of the table's
/// limit is put down to small sessions for [`SEARCH_AFTER_MS`].
const SMALL_EXCESS: u64 = 64;

impl Replica {
    /// When the oldest session expires. If that is unknown, returns `None` and makes the next tick look it up.
    pub(super) fn next_session_expiry_ms(&mut self) -> Option<u64> {
        match self.session_expiry.first_end {
            _ if self.sessions.sessions == 0 => Some(u64::MAX),
            Some((index, end_ms)) if index == self.applied.index => Some(end_ms),
            _ => {
                self.session_expiry.none_due = None;
                None
            }
        }
    }

    /// Proposes to remove the sessions that are too old. If the table is too large, it proposes to remove oversized answers,
    /// and then the oldest sessions (S3).
    pub(crate) fn expire_sessions(
        &mut self,
        host: &mut Host,
        times: Times,
        now_ms: u64,
    ) -> Result<(), StoreError> {
        let totals = &self.sessions;
        if totals.sessions == 0 || !self.takes_requests() || self.session_expiry.unapplied > 0 {
            return Ok(());
        }
        let space = self.descriptor.sessions;
        let young_since_ms = now_ms.saturating_sub(host.options.session_ttl_ms);
        let too_many = totals.sessions.saturating_sub(host.options.sessions_max) as usize;
        let too_large = totals.bytes.saturating_sub(host.options.session_bytes_max);
        let is_old = move |client: u128| opened_ms(client) < young_since_ms;
        let has_room = too_many == 0 && too_large == 0;
        let now = NothingDue {
            term: self.raft.term(),
            space,
            until_ms: now_ms,
        };
        if has_room
            && now.is_covered_by(self.session_expiry.none_due)
            && !self.session_expiry.search.is_under_way()
        {
            return Ok(());
        }
        let (index, ttl_ms) = (self.applied.index, host.options.session_ttl_ms);
        let entries = 1 << self.session_expiry.doublings;
        let (sessions_max, answers_max) = (entries * EXPIRED_SESSIONS_MAX, entries * EXPIRED_ANSWERS_MAX);
        let bytes_max = host.options.session_bytes_max;
        let is_crowded =
            now_ms < self.session_expiry.crowded_until_ms && too_large < bytes_max / SMALL_EXCESS;
        let drops_answers = too_large > 0 && !is_crowded;
        let found = self.session_expiry.search.run(host, move |rows| {
            // Usually it is enough to look at the oldest session.
            let first = sessions::oldest(rows, space, 1, 1)?
                .first()
                .map(|oldest| oldest.client);
            let last_ms = first.map_or(now_ms, opened_ms).saturating_add(ttl_ms);
            let (mut answers, mut clients, mut freed) = (Vec::new(), Vec::new(), 0);
            if drops_answers {
                for (answer, bytes) in sessions::oversized(rows, space, bytes_max)? {
                    if freed >= too_large {
                        break;
                    }
                    // Those beyond one entry count as freed too, since the next search will find them.
                    freed += bytes;
                    answers.extend((answers.len() < EXPIRED_ANSWERS_MAX).then_some(answer));
                }
            }
            if !has_room || first.is_some_and(is_old) {
                for oldest in sessions::oldest(rows, space, sessions_max, answers_max)? {
                    if clients.len() >= too_many && freed >= too_large && !is_old(oldest.client) {
                        break;
                    }
                    freed += oldest.bytes;
                    clients.push(oldest.client);
                }
            }
            Ok(SessionsToExpire {
                index,
                end_ms: last_ms.saturating_add(1),
                answers: drops_answers.then_some(answers),
                is_enough: clients.len() >= too_many && freed >= too_large,
                clients,
            })
        })?;
        let Some(mut found) = found else {
            return Ok(());
        };
        match found.answers.take() {
            None => {}
            Some(answers) if answers.is_empty() => {
                self.session_expiry.crowded_until_ms = now_ms.saturating_add(SEARCH_AFTER_MS);
            }
            Some(mut answers) => {
                answers.sort_unstable();
                self.session_expiry.unapplied += 1;
                self.take_background_write(host, times, Op::DropAnswers(answers));
            }
        }
        match found {
            SessionsToExpire {
                index,
                end_ms,
                clients,
                ..
            } if clients.is_empty() => {
                let until_ms = end_ms.min(now_ms.saturating_add(SEARCH_AFTER_MS));
                self.session_expiry.none_due = Some(NothingDue { until_ms, ..now });
                self.session_expiry.first_end = Some((index, end_ms));
            }
            SessionsToExpire {
                clients, is_enough, ..
            } => {
                let doublings = &mut self.session_expiry.doublings;
                *doublings = if is_enough {
                    doublings.saturating_sub(1)
                } else {
                    DOUBLINGS_MAX.min(*doublings + 1)
                };
                for clients in clients.chunks(clients.len().div_ceil(entries)) {
                    self.session_expiry.unapplied += 1;
                    let clients = clients.to_vec();
                    self.take_background_write(host, times, Op::ExpireSessions { clients });
                }
            }
        }
        Ok(())
    }
}
