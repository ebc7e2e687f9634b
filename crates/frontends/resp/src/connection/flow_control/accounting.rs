//! Measures the memory of a session (a connection's state), and reports it to the node's budget (`budget`).
//!
//! The length of a command on the wire says little about its memory: `SET a b` has 27 bytes there, and takes about 500
//! in a transaction. So parsed arguments, the bookkeeping of requests and the unused parts of buffers count too.
//!
//! A command or a read that must wait for memory gets a *ticket*: its number in the budget's queue. A read is *deferred* if
//! the store has held its answer back as too long, until memory is reserved for it.

use std::sync::Arc;

use quorate_store::{Deferred, RequestId};

use super::budget::{Account, ClientMemory, Turn, UNIT_BYTES};
use crate::commands::table;
use crate::connection::ClientSession;
use crate::connection::output::Output;
use crate::wire::Args;

/// The memory of a parsed argument besides its text: a handle as a word, one as a key, and the copy that routing keeps.
pub(crate) const ARGUMENT_BYTES: usize = 3 * size_of::<bytes::Bytes>();
/// The memory of a request in the store, with a few arguments and a short answer.
pub(super) const REQUEST_BYTES: usize = 1 << 10;
/// How many arguments [`REQUEST_BYTES`] covers.
pub(crate) const FEW_ARGUMENTS: usize = 4;
/// Commands and transactions up to this size are never refused for lack of memory.
const SMALL_COMMAND_BYTES: usize = 64 << 10;
/// A large command may wait for memory if its connection holds at most this much input and output.
const WAITING_BYTES_MAX: usize = 1 << 20;
/// The further memory of a key while it is routed, locked or validated, and its answer is gathered.
const KEY_BYTES: usize = 256;
/// The keys of a command with fewer arguments are not worth looking for.
const MANY_ARGUMENTS: usize = 64;

/// The memory of a command in flight, besides its text.
#[inline]
pub(crate) fn parsed_bytes(args: &Args) -> usize {
    let keys = if args.len() < MANY_ARGUMENTS {
        0
    } else {
        count_keys(args)
    };
    args.len() * ARGUMENT_BYTES + keys * KEY_BYTES
}

#[cold]
fn count_keys(args: &Args) -> usize {
    let places = table::resolve(args).ok().and_then(|spec| spec.key_places(args));
    places.into_iter().flatten().count()
}

impl ClientSession {
    /// Makes the session share a memory budget with others. Without one, only the limits of a connection apply.
    #[must_use]
    pub fn with_memory(mut self, memory: Arc<ClientMemory>) -> Self {
        self.flow.account = Some(Account::new(memory));
        self
    }

    /// The memory of this connection's commands, replies and subscriptions.
    #[must_use]
    #[inline]
    pub fn held(&self) -> usize {
        self.input.bytes()
            + self.replies.memory()
            + self.output.len()
            + self.transaction_memory()
            + self.client.subscriptions.bytes()
            + self.pushes.bytes()
            + self
                .client
                .tracking
                .as_ref()
                .map_or(0, |tracking| tracking.bytes())
    }

    /// The memory of the queued commands and the watched keys, and of what is left to do for an EXEC.
    #[inline]
    pub(crate) fn transaction_memory(&self) -> usize {
        self.client.transaction.memory() + self.remainder.as_ref().map_or(0, |remainder| remainder.memory())
    }

    /// Brings the budget up to date, and returns this connection's part of it. The driver (the server's event loop) calls
    /// this after it has sent output, or has passed much input or a message to the session.
    pub fn report_memory(&mut self) -> usize {
        if self.memory().is_some_and(|memory| !memory.is_plentiful()) {
            self.shrink_buffers();
        }
        if self
            .flow
            .queued_for
            .take_if(|entry_id| !self.replies.has(*entry_id))
            .is_some()
            && let Some(account) = &mut self.flow.account
        {
            account.cancel();
        }
        let requests = self.replies.requests().min(self.flow.limits.pipeline_depth_max);
        let overhead = requests * REQUEST_BYTES + self.input.overhead() + self.replies.overhead();
        let (reserved, output_overhead) = (self.replies.reserved(), self.output.overhead());
        let used = self.held() + overhead + output_overhead + reserved;
        // While a read waits in the queue, the reservations of the reads behind it cannot end.
        let replies = if used < UNIT_BYTES || self.memory_ticket().is_some() {
            0
        } else if self.output.is_empty() {
            reserved + self.replies.streamed_bytes()
        } else {
            reserved + self.replies.streamed_bytes() + self.output.len() + output_overhead
        };
        let lasting = if self.client.transaction.is_open() {
            used - replies
        } else {
            0
        };
        let huge = self
            .memory()
            .filter(|memory| memory.is_huge(used))
            .map_or(0, |memory| self.huge_bytes(memory));
        let account = self.flow.account.as_mut();
        account.map_or(used, |account| account.report(used, replies, lasting, huge))
    }

    /// The memory of the huge replies that the connection holds or has reserved.
    #[cold]
    fn huge_bytes(&self, memory: &ClientMemory) -> usize {
        let of_exec = self.remainder.as_ref().map(|remainder| remainder.replies_bytes());
        let sizes = self.replies.sizes().chain(self.output.sizes()).chain(of_exec);
        sizes.filter(|bytes| memory.is_huge(*bytes)).sum()
    }

    /// Reports the memory after commands have run, unless they and their replies are too small to matter before the
    /// driver's next report. `parsed` is the length of their input.
    #[inline]
    pub(crate) fn report_growth(&mut self, parsed: usize) {
        if parsed + self.output.len() + self.replies.bytes() >= UNIT_BYTES {
            self.report_memory();
        }
    }

    #[cold]
    fn shrink_buffers(&mut self) {
        self.input.shrink();
        if self.output.is_empty() && self.output.overhead() > UNIT_BYTES {
            self.output = Output::default();
        }
        if self.replies.is_empty() && self.replies.overhead() > UNIT_BYTES {
            self.replies.shrink();
            self.pipeline.free_buffers();
        }
    }

    #[inline]
    fn memory(&self) -> Option<&ClientMemory> {
        self.flow.account.as_ref().map(|account| &*account.memory)
    }

    /// Whether a command or transaction that holds `held` bytes, and needs `more`, must be refused. If not, `more` is
    /// reserved until the next report.
    #[inline]
    pub(crate) fn lacks_memory(&mut self, held: usize, more: usize) -> bool {
        held + more > SMALL_COMMAND_BYTES && {
            self.report_memory();
            self.flow
                .account
                .as_mut()
                .is_some_and(|account| !account.admit(more))
        }
    }

    /// Whether a command that was just parsed must be refused. Its text still counts as a part of the input buffer.
    #[inline]
    pub(crate) fn lacks_memory_for(&mut self, args: &Args) -> bool {
        self.lacks_memory(args.wire_bytes(), parsed_bytes(args))
    }

    /// Whether the command that has partly arrived must be refused. If not, and it has announced a large argument, it waits for
    /// its turn, and then its buffer is allocated. Growing it in steps would leave as much memory again with the allocator.
    #[cold]
    pub(crate) fn lacks_memory_for_rest(&mut self) -> bool {
        if self.flow.account.is_none() {
            return false;
        }
        let held = self.input.buffer().len();
        let more = match self.input.unreserved() {
            None => return self.lacks_memory(held, 0),
            Some(0) => return false,
            Some(more) => more,
        };
        // Connections that wait while they hold much could wait for each other.
        let may_wait = held + more > SMALL_COMMAND_BYTES
            && (self.command_ticket().is_some()
                || held + self.output.len() <= WAITING_BYTES_MAX && !self.client.transaction.is_open());
        let turn = if may_wait {
            self.report_memory();
            let account = self.flow.account.as_mut();
            account.map_or(Turn::Read, |account| account.admit_in_turn(more))
        } else if self.lacks_memory(held, more) {
            Turn::Refuse
        } else {
            Turn::Read
        };
        if turn == Turn::Read {
            self.input.reserve_announced();
        }
        turn == Turn::Refuse
    }

    /// The session's ticket, if a large command waits to be read. The driver calls [`ClientSession::process`] when it is
    /// [next](ClientMemory::next_command).
    #[must_use]
    #[inline]
    pub fn command_ticket(&self) -> Option<u64> {
        self.flow.account.as_ref()?.command_ticket()
    }

    /// Gives up the place of a large command that cannot go on for another reason. It gets a new one later.
    #[inline]
    pub(crate) fn leave_turn(&mut self) {
        if let Some(account) = &mut self.flow.account {
            account.leave_commands();
        }
    }

    /// The session's ticket, if it waits for [`ClientMemory::grant`].
    #[must_use]
    #[inline]
    pub fn memory_ticket(&self) -> Option<u64> {
        self.flow.memory_ticket()
    }

    /// Tries to get memory out of turn, if the client waits for a single reply. If this returns true, the driver calls
    /// [`ClientSession::resume`].
    pub fn overtake_for_memory(&mut self) -> bool {
        self.replies.len() == 1
            && !self.has_unrun_input()
            && self.flow.account.as_mut().is_some_and(Account::overtake)
    }

    /// Tells the session that a ticket no longer waits. The driver then calls [`ClientSession::resume`].
    pub fn memory_granted(&mut self, ticket: u64) {
        if let Some(account) = &mut self.flow.account
            && account.ticket() == Some(ticket)
        {
            account.stop_waiting();
        }
    }

    /// The size limit for the answer to a read that was just made, for which memory is now reserved. `None` if it has no
    /// limit.
    pub fn answer_limit_for(&mut self, id: RequestId) -> Option<u32> {
        self.flow.answer_limit_for(id, &mut self.replies)
    }

    /// Records that the store has deferred a read, possibly again.
    pub fn defer(&mut self, read: Deferred) {
        self.flow.defer(read, &mut self.replies);
    }

    /// The next read that the driver is to resume, with its new limit.
    #[inline]
    pub fn resume(&mut self) -> Option<(Deferred, u32)> {
        let at = self.flow.resumable(&self.replies, &self.output)?;
        self.report_memory();
        self.flow.resume(at, &mut self.replies, &self.output)
    }
}
