//! Read barriers (read index): a quorum confirms the leader's commit index, and the barrier is answered once the
//! entries up to that index are delivered.

use quorate_raft::Index;

use super::{Machine, Reply, RequestId};
use crate::{CommandIndex, ReadError};

pub(super) struct Read {
    request: RequestId,
    deadline_us: u64,
}

impl Machine {
    /// Starts a read barrier. [`Reply::Read`] comes later.
    pub(crate) fn read_barrier(&mut self, request: RequestId) {
        let deadline_us = self.now_us + self.limits.request_timeout_us;
        self.member
            .reads_mut()
            .ask(Read { request, deadline_us }, Index(0));
        if self.removed {
            self.fail_reads();
        }
    }

    /// Answers the reads whose read index has been delivered.
    pub(super) fn answer_reads(&mut self) {
        while let Some(reads) = self.member.reads_mut().take_ready(self.delivered) {
            for read in reads {
                let reply = Reply::Read(Ok(CommandIndex(self.commands)));
                self.effects.replies.push((read.request, reply));
            }
        }
    }

    /// Fails reads that have waited too long. Starts a new round for those whose round got no response, because its
    /// messages may be lost.
    pub(super) fn tick_reads(&mut self) {
        let now_us = self.now_us;
        let late = self
            .member
            .reads_mut()
            .take_late(|read| read.deadline_us <= now_us);
        self.refuse(late);
        let retry_us = self.limits.tick_us * u64::from(self.limits.election_ticks) / 4;
        if now_us.saturating_sub(self.rounds_checked.1) >= retry_us {
            self.member.reads_mut().ask_again(self.rounds_checked.0);
            self.rounds_checked = (self.rounds.newest(), now_us);
        }
    }

    /// Fails all reads.
    pub(super) fn fail_reads(&mut self) {
        let all = self.member.reads_mut().take_all();
        self.refuse(all);
    }

    fn refuse(&mut self, reads: Vec<Read>) {
        let hint = self.hint();
        for read in reads {
            let reply = Reply::Read(Err(ReadError::Timeout { hint }));
            self.effects.replies.push((read.request, reply));
        }
    }
}
