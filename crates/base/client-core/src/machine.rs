//! The client as a deterministic state machine. Its driver (the code that does the I/O) asks what to do next, does it,
//! and reports the result.

use std::time::Duration;

use quorate_random::SplitMix64;
use quorate_request::Identity;

use crate::Moment;
use crate::call::{self, AttemptEnd, Call, Effect};
use crate::error::{Error, Reason, SessionId};
use crate::resp::Reply;
use crate::routes::{Route, Routes};
use crate::sessions::Sessions;
use crate::usage::FOREVER;

/// The settings for retries and exactly-once write sessions.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The longest time to wait for one attempt, if the command can be repeated.
    pub attempt_max: Duration,
    /// The age at which a session gets no more writes.
    pub reopen: Duration,
    /// Whether a command ends once every node cannot be reached or reports that there is no majority.
    pub outage_ends: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            attempt_max: Duration::from_secs(2),
            reopen: Duration::from_secs(3600),
            outage_ends: false,
        }
    }
}

/// A command that the client issues for itself. The driver runs it concurrently with the user's commands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BackgroundCall {
    /// Refreshes the slot map, which is out of date.
    ReadMap,
    /// Opens another session for writes.
    OpenSession,
}

impl BackgroundCall {
    /// The command's arguments.
    #[must_use]
    pub fn args(self) -> &'static [&'static [u8]] {
        match self {
            Self::ReadMap => &[b"CLUSTER", b"SLOTS"],
            Self::OpenSession => &[b"ONCE", b"OPEN"],
        }
    }
}

/// A command that is under way. It must be given back with [`Machine::release`].
#[derive(Debug)]
pub struct Command {
    call: Call,
    effect: Effect,
    identity: Option<Identity>,
    /// Whether it ended, and it is not known whether it ran.
    is_unsettled: bool,
    /// The node of the last attempt.
    asked: Route,
}

/// The session and sequence number with which an attempt at a write is sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Once {
    /// The write's identity. It is the same for all attempts, unless a shard refuses the session.
    pub write: Identity,
    /// The lowest number of the session whose answer is still wanted.
    pub lowest: u64,
}

/// What the driver does next for a command.
#[derive(Debug)]
pub enum Step {
    /// Send the command, and wait for an answer.
    Send {
        /// The node, and how it treats the command.
        route: Route,
        /// When the attempt times out.
        until: Moment,
        /// The identity of a write that runs once.
        once: Option<Once>,
    },
    /// Sleep until this time.
    Sleep(Moment),
    /// Wait until opening a session has succeeded or failed, or a command was released, but no longer than until this
    /// time.
    AwaitSession(Moment),
    /// The command has ended.
    End(Result<Reply, Error>),
}

/// A client's state: its routing table and its sessions.
#[derive(Debug)]
pub struct Machine {
    settings: Settings,
    routes: Routes,
    sessions: Sessions,
    rng: SplitMix64,
    background_calls: Vec<BackgroundCall>,
}

impl Machine {
    /// A client that knows these nodes, `host:port`, and learns the others from them.
    #[must_use]
    pub fn new(nodes: &[String], settings: Settings, seed: u64) -> Self {
        let first = seed as usize % nodes.len().max(1);
        Self {
            routes: Routes::new(nodes, first),
            sessions: Sessions::new(settings.reopen),
            rng: SplitMix64::new(seed),
            background_calls: Vec::new(),
            settings,
        }
    }

    /// All nodes that the client knows.
    #[must_use]
    pub fn nodes(&self) -> &[String] {
        self.routes.addrs()
    }

    /// Begins a command. `slot` is that of its key; without one, any node will do.
    #[must_use]
    pub fn begin(&self, effect: Effect, slot: Option<u16>, deadline: Moment) -> Command {
        let call = Call::new(effect, slot, deadline, self.settings.attempt_max);
        Command {
            call: call.outage_ends(self.settings.outage_ends),
            effect,
            identity: None,
            is_unsettled: false,
            asked: Route::default(),
        }
    }

    /// Begins a command that may block for `timeout`, at most [`FOREVER`]. It is retried for `patience` after that, or
    /// after the loss of a node on which it was blocked. The driver must give each attempt its own connection.
    ///
    /// A blocking write gets its own session, because a shard keeps all answers of a session from its oldest unfinished
    /// write on.
    #[must_use]
    pub fn begin_blocking(
        &self,
        effect: Effect,
        slot: Option<u16>,
        (timeout, patience): (Duration, Duration),
        now: Moment,
    ) -> Command {
        let timeout = timeout.min(FOREVER);
        let mut command = self.begin(effect, slot, now + timeout + patience);
        command.call = command.call.blocks(timeout, patience);
        command
    }

    /// Says what to do next for a command.
    pub fn next(&mut self, command: &mut Command, now: Moment) -> Step {
        loop {
            if command.effect == Effect::Once && command.identity.is_none() {
                command.identity = self.assign(command.call.is_blocking(), now);
                if command.identity.is_none() && now < command.call.deadline() {
                    return Step::AwaitSession(command.call.deadline());
                }
                if command.identity.is_none() {
                    return Step::End(Err(Error::NotApplied(Reason::NoSession)));
                }
            }
            match command.call.next(now, &mut self.routes) {
                call::Step::Send { route, until } => {
                    let once = self.once(command);
                    return Step::Send { route, until, once };
                }
                call::Step::Reopen => {
                    if let Some(refused) = command.identity.take() {
                        self.sessions.refused(refused);
                    }
                }
                call::Step::Sleep(until) => return Step::Sleep(until),
                call::Step::End(result) => {
                    command.is_unsettled = matches!(result, Err(Error::Unknown { .. }));
                    return Step::End(result);
                }
            }
        }
    }

    /// The identity under which a write is currently sent. `None` for other commands, and for a write that has none
    /// yet.
    #[must_use]
    pub fn once(&self, command: &Command) -> Option<Once> {
        command.identity.map(|write| Once {
            write,
            lowest: self.sessions.lowest(write),
        })
    }

    fn assign(&mut self, is_alone: bool, now: Moment) -> Option<Identity> {
        let now_ms = now.as_millis() as u64;
        let assigned = if is_alone {
            self.sessions.assign_alone(now_ms)
        } else {
            self.sessions.assign(now_ms)
        };
        if assigned.must_open {
            self.background_calls.push(BackgroundCall::OpenSession);
        }
        assigned.identity
    }

    /// Handles the end of the attempt that was sent to `route`.
    pub fn attempt_ended(&mut self, command: &mut Command, end: AttemptEnd, route: Route, now: Moment) {
        let (routes, rng) = (&mut self.routes, &mut self.rng);
        command.call.attempt_ended(end, &route, now, routes, rng);
        command.asked = route;
        if self.routes.take_stale(now) {
            self.background_calls.push(BackgroundCall::ReadMap);
        }
    }

    /// Releases a command, finished or not. Returns whether writes that are waiting for a session should try again.
    pub fn release(&mut self, command: &mut Command) -> bool {
        let Some(write) = command.identity.take() else {
            return false;
        };
        if command.is_unsettled {
            self.sessions.unsettled(write);
        } else {
            self.sessions.ended(write);
        }
        true
    }

    /// Takes the background calls that are due. The driver begins each as an [`Effect::Read`] without a slot, and
    /// reports its end.
    pub fn take_background_calls(&mut self) -> Vec<BackgroundCall> {
        std::mem::take(&mut self.background_calls)
    }

    /// Handles the end of a background call, with its reply if there was one. Returns whether a session was opened.
    pub fn background_call_ended(
        &mut self,
        background_call: BackgroundCall,
        command: &Command,
        reply: Option<&Reply>,
        now: Moment,
    ) -> bool {
        match (background_call, reply) {
            (BackgroundCall::ReadMap, Some(reply)) => self.routes.read(reply, &command.asked.addr),
            // The map stays stale, and a later command has it read again.
            (BackgroundCall::ReadMap, None) => {}
            (BackgroundCall::OpenSession, reply) => {
                let id = reply.and_then(session_in);
                self.sessions.opened(id, now.as_millis() as u64);
                return id.is_some();
            }
        }
        false
    }

    /// Handles the reply to the first `CLUSTER SLOTS`, which was sent to `route`.
    ///
    /// # Errors
    ///
    /// If the attempt failed.
    pub fn first_map(&mut self, end: AttemptEnd, route: &Route, now: Moment) -> Result<(), Error> {
        let mut call = Call::new(Effect::Read, None, now, self.settings.attempt_max);
        call.attempt_ended(end, route, now, &mut self.routes, &mut self.rng);
        self.routes.read(&call.into_result()?, &route.addr);
        Ok(())
    }
}

/// The reply to `ONCE OPEN`, which opens a session.
fn session_in(reply: &Reply) -> Option<SessionId> {
    match reply {
        Reply::Bulk(text) => std::str::from_utf8(text).ok()?.parse().ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: &str = "a:1";
    const LATER: Moment = Moment::from_secs(10);

    fn machine() -> Machine {
        Machine::new(&[NODE.to_owned()], Settings::default(), 1)
    }

    fn opened(machine: &mut Machine, id: u128) {
        let background_calls = machine.take_background_calls();
        assert_eq!(background_calls, [BackgroundCall::OpenSession]);
        let background_call = machine.begin(Effect::Read, None, LATER);
        let reply = Reply::Bulk(SessionId(id).to_string().into_bytes());
        assert!(machine.background_call_ended(
            BackgroundCall::OpenSession,
            &background_call,
            Some(&reply),
            Moment::ZERO
        ));
    }

    /// Sends one attempt that ends with `end`, and returns its identity.
    fn attempt(machine: &mut Machine, command: &mut Command, end: AttemptEnd) -> Option<Once> {
        match machine.next(command, Moment::ZERO) {
            Step::Send { route, once, .. } => {
                machine.attempt_ended(command, end, route, Moment::ZERO);
                once
            }
            step => panic!("{step:?}"),
        }
    }

    #[test]
    fn a_write_waits_for_a_session_and_keeps_its_number() {
        let mut machine = machine();
        let mut command = machine.begin(Effect::Once, Some(5), LATER);
        assert!(matches!(
            machine.next(&mut command, Moment::ZERO),
            Step::AwaitSession(LATER)
        ));
        opened(&mut machine, 7);
        let first = attempt(&mut machine, &mut command, AttemptEnd::Lost("reset".into()));
        let again = attempt(&mut machine, &mut command, AttemptEnd::Reply(Reply::Int(1)));
        let write = Identity { session: 7, seq: 1 };
        let once = Some(Once { write, lowest: 1 });
        assert_eq!((first, again), (once, once));
        assert!(matches!(
            machine.next(&mut command, Moment::ZERO),
            Step::End(Ok(Reply::Int(1)))
        ));
        assert!(machine.release(&mut command) && !machine.release(&mut command));
        let mut next = machine.begin(Effect::Once, Some(5), LATER);
        let next = attempt(&mut machine, &mut next, AttemptEnd::Reply(Reply::Nil));
        assert_eq!(next.map(|once| (once.write.seq, once.lowest)), Some((2, 2)));
    }

    const MINUTE: Duration = Duration::from_secs(60);

    fn blocking(machine: &Machine) -> Command {
        machine.begin_blocking(Effect::Once, Some(5), (MINUTE, LATER), Moment::ZERO)
    }

    #[test]
    fn a_blocking_write_shares_its_session_with_no_other() {
        let mut machine = machine();
        let mut write = machine.begin(Effect::Once, Some(5), LATER);
        machine.next(&mut write, Moment::ZERO);
        opened(&mut machine, 7);
        let identity = |machine: &mut Machine, command: &mut Command| {
            let once = attempt(machine, command, AttemptEnd::Reply(Reply::Nil)).unwrap();
            machine.background_calls.clear();
            (once.write.session, once.write.seq, once.lowest)
        };
        let [mut first, mut second, mut third] = [0; 3].map(|_| blocking(&machine));
        for (command, id) in [(&mut first, 8), (&mut second, 9)] {
            assert!(matches!(
                machine.next(command, Moment::ZERO),
                Step::AwaitSession(_)
            ));
            opened(&mut machine, id);
            assert_eq!(identity(&mut machine, command), (id, 1, 1));
        }
        assert_eq!(identity(&mut machine, &mut write), (7, 1, 1));
        machine.release(&mut first);
        assert_eq!(identity(&mut machine, &mut third), (8, 2, 2));
    }

    #[test]
    fn each_attempt_at_a_blocking_write_has_its_whole_timeout() {
        let mut machine = machine();
        let mut command = blocking(&machine);
        machine.next(&mut command, Moment::ZERO);
        opened(&mut machine, 7);
        let mut lose = |sent_s, lost_s| {
            let sent_at = Moment::from_secs(sent_s);
            let Step::Send { route, until, once } = machine.next(&mut command, sent_at) else {
                panic!("it is sent at {sent_s}");
            };
            assert_eq!((until, once.unwrap().write.seq), (sent_at + MINUTE + LATER, 1));
            let lost = AttemptEnd::Lost("reset".into());
            machine.attempt_ended(&mut command, lost, route, Moment::from_secs(lost_s));
        };
        lose(0, 50);
        lose(50, 100);
        // A node that closes the connection at once has not blocked the command.
        lose(109, 109);
        let end = machine.next(&mut command, Moment::from_secs(110));
        assert!(matches!(end, Step::End(Err(Error::Unknown { .. }))), "{end:?}");
    }

    #[test]
    fn a_write_whose_session_is_refused_gets_another_one() {
        let mut machine = machine();
        let mut write = machine.begin(Effect::Once, Some(5), LATER);
        machine.next(&mut write, Moment::ZERO);
        opened(&mut machine, 7);
        let refusal = "ERR the session was opened in the future by more than 300 s";
        attempt(
            &mut machine,
            &mut write,
            AttemptEnd::Reply(Reply::Error(refusal.into())),
        );
        assert!(matches!(
            machine.next(&mut write, Moment::ZERO),
            Step::AwaitSession(_)
        ));
        machine
            .background_calls
            .retain(|background_call| *background_call == BackgroundCall::OpenSession);
        opened(&mut machine, 8);
        let again = attempt(&mut machine, &mut write, AttemptEnd::Reply(Reply::Nil));
        assert_eq!(
            again.map(|once| once.write),
            Some(Identity { session: 8, seq: 1 })
        );
    }

    #[test]
    fn the_answer_to_a_write_of_unknown_outcome_stays_wanted() {
        let mut machine = machine();
        let [mut unknown, mut beside] = [0; 2].map(|_| machine.begin(Effect::Once, Some(5), LATER));
        machine.next(&mut unknown, Moment::ZERO);
        opened(&mut machine, 7);
        attempt(&mut machine, &mut unknown, AttemptEnd::Lost("reset".into()));
        attempt(&mut machine, &mut beside, AttemptEnd::NotSent("refused".into()));
        let end = machine.next(&mut unknown, LATER);
        assert!(matches!(end, Step::End(Err(Error::Unknown { .. }))), "{end:?}");
        machine.release(&mut unknown);
        let Step::Send { once, .. } = machine.next(&mut beside, Moment::from_secs(1)) else {
            panic!("it is sent again");
        };
        assert_eq!(once.map(|once| (once.write.seq, once.lowest)), Some((2, 1)));
    }
}
