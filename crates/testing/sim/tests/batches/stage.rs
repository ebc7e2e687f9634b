//! The fixture of the tests in this folder: a simulated cluster in which the shards of the keys `a` and `b` and the
//! *coordinator*, which runs cross-shard transactions by two-phase commit, are led by different nodes. Its helpers send
//! Redis commands, and hold back messages between nodes so that a test can force a race.

use std::cell::RefCell;
use std::rc::Rc;

use quorate_proto::PeerMessage;
use quorate_raft::MessageBody;
use quorate_sim::script::{BatchStep, Connection, Fate, FilterId, MILLISECOND, MessageKind, Passing};
use quorate_sim::{SECOND, Setup, Violation, World};

use super::Played;

/// Leads the shard of `a`, and that of `c`.
pub(super) const A: usize = 0;
/// Leads the shard of `b`. The key `f` is in a lower slot of that shard.
pub(super) const B: usize = 1;
pub(super) const COORDINATOR: usize = 2;
pub(super) const SHARD_A: u64 = 3;
pub(super) const SHARD_B: u64 = 1;
const SHARD_C: u64 = 2;

pub(super) const INCREMENT: &str = "multi; incr a; incr b; exec";

/// The round trip between two nodes in [`Stage::count_trips`].
pub(super) const TRIP_US: u64 = 40 * MILLISECOND;

pub(super) struct Stage {
    pub(super) world: World,
    /// The coordinator's shard.
    pub(super) decider: u64,
}

/// A connection, and how many replies it is to get.
#[derive(Clone, Copy)]
pub(super) struct Sent(pub(super) Connection, usize);

/// Messages that are held back, each with its sender and receiver.
pub(super) struct Detained(FilterId, Rc<RefCell<Vec<(usize, usize, PeerMessage)>>>);

/// Whether a message requests this step of the two-phase commit.
pub(super) fn asks(passing: &Passing<'_>, step: BatchStep) -> bool {
    BatchStep::of_request(passing.message) == Some(step)
}

/// Whether a message replicates a log entry of this step.
pub(super) fn appends(passing: &Passing<'_>, step: BatchStep) -> bool {
    let PeerMessage::Raft(envelope) = passing.message else {
        return false;
    };
    let MessageBody::Append { entries, .. } = &envelope.message.body else {
        return false;
    };
    entries
        .iter()
        .any(|entry| BatchStep::of_entry(entry) == Some(step))
}

pub(super) fn is_raft_of(passing: &Passing<'_>, shard: u64) -> bool {
    matches!(passing.message, PeerMessage::Raft(envelope) if envelope.shard.0 == shard)
}

/// `allowed` has alternatives, divided by ` | `. One that ends with `…` is a prefix.
#[track_caller]
pub(super) fn expect(seen: &str, allowed: &str) -> Played {
    if allowed
        .split(" | ")
        .any(|one| one == seen || one.strip_suffix('…').is_some_and(|start| seen.starts_with(start)))
    {
        return Ok(());
    }
    Err(Violation {
        property: "a command has the reply that the scene expects",
        detail: format!(
            "{}: \"{seen}\" instead of \"{allowed}\"",
            std::panic::Location::caller()
        ),
    })
}

impl Stage {
    pub(super) fn new(seed: u64) -> Result<Self, Violation> {
        Self::of(Setup::new(3), seed)
    }

    /// A cluster for [`Stage::count_trips`]: with a node's default timeouts, and a quick, steady network and disk.
    pub(super) fn steady(mut setup: Setup, seed: u64) -> Result<Self, Violation> {
        setup = setup.ticks(50, 2, 10);
        setup.plan.net.delay_us_max = setup.plan.net.delay_us_min;
        setup.plan.disk.sync_us_max = setup.plan.disk.sync_us_min;
        Self::of(setup, seed)
    }

    /// Three steady nodes with one worker each. Among several, the simulator makes some pause for as long as a trip takes.
    pub(super) fn punctual(seed: u64) -> Result<Self, Violation> {
        Self::steady(Setup::new(3), seed | 1)
    }

    pub(super) fn of(mut setup: Setup, seed: u64) -> Result<Self, Violation> {
        setup.plan.transactions.get_or_insert_default();
        setup.plan.round_us = Some(MILLISECOND);
        if std::env::var_os("QUORATE_TRACE").is_some() {
            setup = setup.trace(quorate_sim::Sink::new(|line| println!("{line}")));
        }
        let release = setup.plan.upgrade.as_ref().map(|upgrade| upgrade.from);
        let mut stage = Self {
            world: setup.shards(3).seed(seed).start(),
            decider: 0,
        };
        release.inspect(|release| stage.world.set_release(*release));
        stage.world.await_nodes()?;
        // The first cross-shard command makes the cluster create its coordinator.
        while stage.ask(A, "copy a b")? != "0" {
            assert!(
                stage.world.now_us() < 30 * SECOND,
                "the cluster gets a coordinator"
            );
        }
        // It follows the controller's shard and the three data shards.
        stage.decider = stage.world.shards()[4];
        stage.place_leaders()?;
        Ok(stage)
    }

    pub(super) fn place_leaders(&mut self) -> Played {
        for (shard, node) in [
            (SHARD_A, A),
            (SHARD_B, B),
            (SHARD_C, A),
            (self.decider, COORDINATOR),
        ] {
            self.world.transfer_leader(shard, node)?;
        }
        self.pass(100)
    }

    pub(super) fn pass(&mut self, ms: u64) -> Played {
        self.world.run_for(ms * MILLISECOND)
    }

    /// Sends commands, divided by `; `, on a new connection. A `~` is a space within a word.
    pub(super) fn send(&mut self, node: usize, commands: &str) -> Sent {
        let connection = self.world.connect(node).unwrap();
        self.send_more(Sent(connection, 0), commands)
    }

    pub(super) fn send_more(&mut self, Sent(connection, before): Sent, commands: &str) -> Sent {
        let words = |line: &str| Vec::from_iter(line.split(' ').map(|word| word.replace('~', " ")));
        let lines = Vec::from_iter(commands.split("; ").map(words));
        self.world.say(connection, &lines);
        Sent(connection, before + lines.len())
    }

    pub(super) fn is_answered(&self, Sent(connection, count): Sent) -> bool {
        self.world.replies(connection).len() >= count
    }

    /// The reply to the last command.
    pub(super) fn reply(&mut self, Sent(connection, count): Sent) -> Result<String, Violation> {
        self.world
            .wait_until("a command ends in time", 6 * SECOND, |world| {
                world.replies(connection).len() >= count
            })?;
        Ok(self.world.replies(connection).swap_remove(count - 1))
    }

    /// The replies to all commands of the connection.
    pub(super) fn replies(&mut self, sent: Sent) -> Result<Vec<String>, Violation> {
        self.reply(sent)?;
        Ok(self.world.replies(sent.0))
    }

    pub(super) fn ask(&mut self, node: usize, commands: &str) -> Result<String, Violation> {
        let sent = self.send(node, commands);
        self.reply(sent)
    }

    #[track_caller]
    pub(super) fn check(&mut self, node: usize, commands: &str, allowed: &str) -> Played {
        expect(&self.ask(node, commands)?, allowed)
    }

    /// Holds back the messages that match, until `deliver` or `lose`.
    pub(super) fn detain(&mut self, which: impl Fn(&Passing<'_>) -> bool + 'static) -> Detained {
        let messages = Rc::new(RefCell::new(Vec::new()));
        let kept = Rc::clone(&messages);
        let filter = self.world.filter(move |passing| {
            if !which(passing) {
                return Fate::Pass;
            }
            kept.borrow_mut()
                .push((passing.from, passing.to, passing.message.clone()));
            Fate::Drop
        });
        Detained(filter, messages)
    }

    /// Waits for the first such message, and a little longer for those that were sent with it.
    pub(super) fn reach(&mut self, detained: &Detained) -> Played {
        self.world.wait_until("a scene reaches its step", SECOND, |_| {
            !detained.1.borrow().is_empty()
        })?;
        self.pass(8)
    }

    /// Sends commands, and lets them go on until a step is on its way to [`B`].
    pub(super) fn stop_at(&mut self, step: BatchStep, commands: &str) -> Result<(Sent, Detained), Violation> {
        let detained = self.detain(move |passing| passing.to == B && asks(passing, step));
        let sent = self.send(A, commands);
        self.reach(&detained)?;
        Ok((sent, detained))
    }

    /// Commits a transaction, of which the shard of `b` does not hear.
    #[track_caller]
    pub(super) fn leave_prepared(&mut self, commands: &str, reply: &str) -> Result<Detained, Violation> {
        let detained = self.detain(|passing| {
            asks(passing, BatchStep::Question)
                || asks(passing, BatchStep::Finish) && passing.shard().unwrap().0 == SHARD_B
        });
        self.check(A, commands, reply)?;
        Ok(detained)
    }

    pub(super) fn deliver(&mut self, detained: Detained) {
        for (from, to, message) in self.lose(detained) {
            self.world.forge(from, to, message);
        }
    }

    pub(super) fn lose(&mut self, detained: Detained) -> Vec<(usize, usize, PeerMessage)> {
        self.world.unfilter(detained.0);
        detained.1.take()
    }

    /// From now on, the entries of a shard take so long to be committed.
    pub(super) fn slow_commits(&mut self, shard: u64, ms: u64) -> FilterId {
        self.world.filter(move |passing| match passing.kind() {
            MessageKind::AppendResponse if is_raft_of(passing, shard) => Fate::Delay(ms * MILLISECOND),
            _ => Fate::Pass,
        })
    }

    /// Runs `work` while each message between nodes is delayed. Returns its result, and how many round trips it took,
    /// rounded to the nearest. The delay is long beside the simulated disks and scripts, so these hardly count.
    pub(super) fn count_trips<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, Violation>,
    ) -> Result<(T, u64), Violation> {
        let delay = self.world.filter(|_| Fate::Delay(TRIP_US / 2));
        self.world.run_for(4 * TRIP_US)?;
        let began_us = self.world.now_us();
        let result = work(self)?;
        let trips = (self.world.now_us() - began_us + TRIP_US / 2) / TRIP_US;
        self.world.run_for(4 * TRIP_US)?;
        self.world.unfilter(delay);
        self.world.run_for(TRIP_US)?;
        Ok((result, trips))
    }

    pub(super) fn end(mut self) -> Played {
        self.world.heal_network();
        self.world.heal_and_check().map(drop)
    }
}
