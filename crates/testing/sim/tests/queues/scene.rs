//! The fixture of the tests in this folder: a simulated cluster, by default of three nodes and one data shard, and
//! helpers to send Redis commands and check their replies. Even seeds use database 0, odd seeds database 1.

use bytes::Bytes;
use quorate_model_redis as kv;
use quorate_proto::{Answer, PeerMessage, PubSubMessage, Run, Session, Token, Topic, TopicKind};
use quorate_sim::script::{Commands, Fate, FilterId, MILLISECOND, Ticket};
use quorate_sim::{SECOND, Setup, Violation, World};
use quorate_store::ClientOutcome;

/// Enough for a request without a leader change, and shorter than the reservation of an element for a blocked client.
pub(super) const SOON_US: u64 = 100 * MILLISECOND;
/// Enough for an election, and shorter than a leader keeps a blocked request.
pub(super) const ELECTED_US: u64 = 3 * SECOND;

/// All keys have this hash tag.
const TAG: &str = "{t}";

pub(super) struct Scene {
    pub(super) world: World,
    pub(super) database: u8,
    /// The node that led at first, and two others.
    pub(super) nodes: [usize; 3],
    sent: u64,
}

pub(super) fn words(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|word| word.to_owned().into()).collect()
}

impl Scene {
    pub(super) fn new(seed: u64) -> Result<Self, Violation> {
        Self::of(Setup::new(3), seed)
    }

    pub(super) fn of(setup: Setup, seed: u64) -> Result<Self, Violation> {
        Self::in_world(setup.seed(seed).start(), seed)
    }

    pub(super) fn in_world(mut world: World, seed: u64) -> Result<Self, Violation> {
        world.await_nodes()?;
        let leader = world.await_leader(1)?;
        Ok(Self::as_it_is(world, (seed % 2) as u8, leader))
    }

    /// Wraps a world without waiting for a leader or a cluster version.
    pub(super) fn as_it_is(mut world: World, database: u8, leader: usize) -> Self {
        world.set_round_us(MILLISECOND);
        Self {
            world,
            database,
            nodes: [leader, (leader + 1) % 3, (leader + 2) % 3],
            sent: 0,
        }
    }

    /// Commands for a connection of their own; several are a transaction. `eval` is followed by a script.
    pub(super) fn commands(&mut self, lines: &[&str]) -> Commands {
        let command = |line: &&str| match line.strip_prefix("eval ") {
            Some(source) => Commands::eval(source, &[], &[]),
            None => words(line),
        };
        let commands: Vec<_> = lines.iter().map(command).collect();
        let keys = commands
            .iter()
            .flatten()
            .filter(|word| word.starts_with(TAG.as_bytes()));
        let mut keys: Vec<Bytes> = keys.cloned().collect();
        if keys.is_empty() {
            keys.push(TAG.into());
        }
        self.sent += 1;
        Commands {
            connection: self.sent,
            database: self.database,
            run: Run {
                keys,
                commands,
                is_transaction: lines.len() > 1,
                watched: Vec::new(),
                seed: self.sent,
            },
            session: None,
            timeout_ms: 5_000,
            limit_ms: None,
        }
    }

    /// A command under ONCE.
    pub(super) fn once(&mut self, line: &str) -> Commands {
        let session: Session = self.world.open_session().next_write();
        Commands {
            session: Some(session),
            ..self.commands(&[line])
        }
    }

    /// Sends commands again on another connection.
    pub(super) fn repeat(&mut self, node: usize, commands: &Commands) -> Ticket {
        self.sent += 1;
        let connection = self.sent;
        self.world.send(
            node,
            Commands {
                connection,
                ..commands.clone()
            },
        )
    }

    pub(super) fn send(&mut self, node: usize, line: &str) -> Ticket {
        let commands = self.commands(&[line]);
        self.world.send(node, commands)
    }

    /// Sends commands on one connection, without waiting.
    pub(super) fn pipeline<const N: usize>(&mut self, node: usize, lines: [&str; N]) -> [Ticket; N] {
        let connection = self.sent + 1;
        lines.map(|line| {
            let commands = Commands {
                connection,
                ..self.commands(&[line])
            };
            self.world.send(node, commands)
        })
    }

    /// Sends a command that blocks, and lets it reach the leader.
    pub(super) fn block(&mut self, node: usize, line: &str) -> Result<Ticket, Violation> {
        let ticket = self.send(node, line);
        self.world.run_for(20 * MILLISECOND)?;
        assert_eq!(
            self.world.outcome(ticket),
            None,
            "a command blocks while there is nothing for it"
        );
        Ok(ticket)
    }

    /// The values of a reply that comes within this time. An error is its code.
    pub(super) fn reply(&mut self, ticket: Ticket, within_us: u64) -> Result<String, Violation> {
        self.world
            .wait_until("a command ends in time", within_us, |world| {
                world.outcome(ticket).is_some()
            })?;
        let Some(ClientOutcome::Done(Answer::Reply(reply))) = self.world.outcome(ticket) else {
            let detail = format!("{:?}", self.world.outcome(ticket));
            return Err(Violation {
                property: "a command gets no error",
                detail,
            });
        };
        let text = |token| match token {
            Token::Status(text) | Token::Bulk(text) => Some(String::from_utf8_lossy(&text).into_owned()),
            Token::Error(text) => String::from_utf8_lossy(&text)
                .split(' ')
                .next()
                .map(str::to_owned),
            Token::Int(number) => Some(number.to_string()),
            Token::Nil | Token::NilArray => Some("nil".into()),
            _ => None,
        };
        Ok(reply.tokens().filter_map(text).collect::<Vec<_>>().join(" "))
    }

    /// Asserts that the reply comes within `within_us` and equals `expected`.
    pub(super) fn expect(&mut self, ticket: Ticket, within_us: u64, expected: &str) -> Result<(), Violation> {
        match self.reply(ticket, within_us)? {
            reply if reply == expected => Ok(()),
            reply => Err(Violation {
                property: "a command has the reply that the scene expects",
                detail: format!("{ticket:?} has \"{reply}\" instead of \"{expected}\""),
            }),
        }
    }

    /// Sends a command, and asserts its reply.
    pub(super) fn ask(&mut self, node: usize, line: &str, expected: &str) -> Result<(), Violation> {
        let ticket = self.send(node, line);
        self.expect(ticket, ELECTED_US, expected)
    }

    /// Splits the shard. In database 0 the keys go to the new one.
    pub(super) fn split(&mut self) -> Result<(), Violation> {
        let id = self.world.split(self.nodes[0], 1, kv::slot_of(TAG.as_bytes()), 3);
        self.world
            .wait_until("a split is answered", SECOND, |world| world.told(id).is_some())?;
        assert!(matches!(self.world.told(id), Some(ClientOutcome::Done(_))));
        self.world
            .wait_until("a shard is split", SECOND, |world| world.shards().len() == 3)
            .map(drop)
    }

    /// Waits until a node confirms its clients' subscriptions and tracking. Returns how long that took.
    pub(super) fn confirm(&mut self, node: usize) -> Result<u64, Violation> {
        let id = self.world.confirm(node);
        self.world
            .wait_until("a confirmation comes in time", SECOND, |world| {
                world.told(id).is_some()
            })
    }

    /// Gives each of these nodes a confirmed subscriber of a pattern.
    pub(super) fn listen(&mut self, nodes: &[usize], pattern: &'static str) -> Result<(), Violation> {
        for node in nodes {
            let topic = Topic {
                kind: TopicKind::Pattern,
                name: pattern.into(),
            };
            self.world.subscribe(*node, topic, 1);
            self.confirm(*node)?;
        }
        Ok(())
    }

    /// Adds a filter for the pub/sub messages from one node to another.
    pub(super) fn meddle(&mut self, link: (usize, usize), judge: fn(&PubSubMessage) -> Fate) -> FilterId {
        self.world.filter(move |passing| match passing.message {
            PeerMessage::PubSub(message) if (passing.from, passing.to) == link => judge(message),
            _ => Fate::Pass,
        })
    }

    pub(super) fn end(mut self) -> Result<(), Violation> {
        self.world.heal_network();
        self.world.heal_and_check().map(drop)
    }
}
