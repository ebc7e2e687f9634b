//! Publish/subscribe: a connection's subscriptions, and the delivery of messages to it (rules E).
//!
//! PUBLISH is not here: it is a write that goes through a shard's log like any other. A topic is a channel, a pattern
//! or a sharded channel. SUBSCRIBE is confirmed only when the cluster knows of the subscription, and a subscriber that
//! might miss a message is disconnected.
//!
//! Codes such as E3 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model_redis::commands::CHANNEL_BYTES_MAX;
use quorate_model_redis::glob_match;
use quorate_proto::{ForwardBody, KeyEvents, Query, Topic, TopicKind};
use quorate_store::{Audience, ReadFrom, RequestId, RouteMode, ShardRoute};

use super::table::CommandSpec;
use super::{Handler, commands, data, permissions};
use crate::connection::scatter_gather::Gather;
use crate::connection::{ClientContext, ClientSession, Part, PendingAction};
use crate::failure::{self, Failure, Handled};
use crate::wire::{Args, Protocol, Writer};

commands! {
    for Handler { group: "pubsub" }

    /// Listen for messages published to channels matching the given patterns
    "psubscribe" "pattern..." => subscribe {
        arity: -2, flags: "denyoom pubsub noscript loading stale", while_subscribed: true, alone: true,
        since: "2.0.0", complexity: "O(N), N being the number of channels",
    }

    /// A container for Pub/Sub commands
    "pubsub" {
        arity: -2, since: "2.8.0", complexity: "Depends on subcommand.",
    }

    /// List active channels
    "pubsub|channels" "[pattern]" => describe {
        arity: -2, flags: "pubsub loading stale", since: "2.8.0", complexity: "O(N), N being the number of channels",
    }

    /// Show helpful text about the different subcommands
    "pubsub|help" => help {
        arity: 2, flags: "loading stale", since: "6.2.0", complexity: "O(1)",
    }

    /// Get the count of unique patterns pattern subscriptions
    "pubsub|numpat" => describe {
        arity: 2, flags: "pubsub loading stale", since: "2.8.0", complexity: "O(1)",
    }

    /// Get the count of subscribers for channels
    "pubsub|numsub" "[channel...]" => describe {
        arity: -2, flags: "pubsub loading stale", since: "2.8.0", complexity: "O(N), N being the number of channels",
    }

    /// List active shard channels
    "pubsub|shardchannels" "[pattern]" => describe {
        arity: -2, flags: "pubsub loading stale", since: "7.0.0", complexity: "O(N), N being the number of channels",
    }

    /// Get the count of subscribers for shard channels
    "pubsub|shardnumsub" "[shardchannel...]" => describe {
        arity: -2, flags: "pubsub loading stale", since: "7.0.0", complexity: "O(N), N being the number of channels",
    }

    /// Stop listening for messages posted to channels matching the given patterns
    "punsubscribe" "[pattern...]" => unsubscribe {
        arity: -1, flags: "pubsub noscript loading stale", while_subscribed: true, alone: true,
        since: "2.0.0", complexity: "O(N), N being the number of channels",
    }

    /// Listen for messages published to the given shard channels
    "ssubscribe" "shardchannel..." => subscribe {
        arity: -2, flags: "denyoom pubsub noscript loading stale", keys: &[keys_from(1, "not_key")],
        while_subscribed: true, alone: true,
        since: "7.0.0", complexity: "O(N), N being the number of channels",
    }

    /// Listen for messages published to the given channels
    "subscribe" "channel..." => subscribe {
        arity: -2, flags: "denyoom pubsub noscript loading stale", while_subscribed: true, alone: true,
        since: "2.0.0", complexity: "O(N), N being the number of channels",
    }

    /// Stop listening for messages posted to the given shard channels
    "sunsubscribe" "[shardchannel...]" => unsubscribe {
        arity: -1, flags: "pubsub noscript loading stale", keys: &[keys_from(1, "not_key")], while_subscribed: true,
        alone: true,
        since: "7.0.0", complexity: "O(N), N being the number of channels",
    }

    /// Stop listening for messages posted to the given channels
    "unsubscribe" "[channel...]" => unsubscribe {
        arity: -1, flags: "pubsub noscript loading stale", while_subscribed: true, alone: true,
        since: "2.0.0", complexity: "O(N), N being the number of channels",
    }
}

/// The estimated memory of a subscription without its name, on this node and on each other one.
const SUBSCRIPTION_BYTES: usize = 512;

/// The longest pattern. Matching it against a channel may take as many steps as the product of their lengths.
const PATTERN_BYTES_MAX: usize = 1024;

/// What a connection subscribes to.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    /// Each topic with the wall clock at which its subscription began.
    topics: BTreeMap<Topic, u64>,
    patterns: usize,
    sharded: usize,
    bytes: usize,
    /// The replies of a SUBSCRIBE wait in the reply queue, after the entry of its pending action.
    is_confirming: bool,
    /// A change of `notify-keyspace-events` waits for its confirmation.
    is_setting_events: bool,
}

impl Subscriptions {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    pub(crate) fn count(&self, kind: TopicKind) -> usize {
        match kind {
            TopicKind::Channel => self.topics.len() - self.patterns - self.sharded,
            TopicKind::Pattern => self.patterns,
            TopicKind::Sharded => self.sharded,
        }
    }

    /// Updates the counts for a topic that was added (`by` is 1) or removed (-1).
    fn change(&mut self, topic: &Topic, by: isize) {
        self.bytes = self
            .bytes
            .saturating_add_signed(by * (SUBSCRIPTION_BYTES + topic.name.len()) as isize);
        match topic.kind {
            TopicKind::Channel => {}
            TopicKind::Pattern => self.patterns = self.patterns.saturating_add_signed(by),
            TopicKind::Sharded => self.sharded = self.sharded.saturating_add_signed(by),
        }
    }
}

/// A message for the subscribers of a topic.
#[derive(Clone, Copy, Debug)]
pub struct Message<'a> {
    /// The channel or pattern that the subscribers have subscribed to.
    pub topic: &'a Topic,
    /// The channel to which the message was published.
    pub channel: &'a [u8],
    /// The message.
    pub payload: &'a [u8],
    /// The message may predate any subscription that began after this wall clock time.
    pub until_ms: u64,
}

impl ClientSession {
    /// The topics to which the connection subscribes.
    pub fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.subscriptions.topics.keys()
    }

    /// Adds a message to the output. Returns false if the client has fallen too far behind, or if the message [may be
    /// too old](ClientSession::may_be_too_old); the driver (the server's event loop) then closes the connection.
    #[must_use]
    pub fn deliver(&mut self, message: Message<'_>) -> bool {
        if self.ended() || !self.subscriptions.topics.contains_key(message.topic) {
            return true;
        }
        !self.may_be_too_old(message)
            && self.push(|writer| {
                let head: &[&[u8]] = match message.topic.kind {
                    TopicKind::Channel => &[b"message"],
                    TopicKind::Pattern => &[b"pmessage", &message.topic.name],
                    TopicKind::Sharded => &[b"smessage"],
                };
                writer.push(head.len() + 2);
                head.iter()
                    .chain(&[message.channel, message.payload])
                    .for_each(|part| writer.bulk(part));
            })
    }

    /// Whether a message seems to predate its subscription (E3). This compares the clocks of two nodes, so the message
    /// can neither be delivered nor safely dropped.
    #[must_use]
    pub fn may_be_too_old(&self, message: Message<'_>) -> bool {
        let since_ms = self.subscriptions.topics.get(message.topic);
        since_ms.is_some_and(|since_ms| *since_ms > message.until_ms)
    }

    /// Sets `notify-keyspace-events`.
    pub(crate) fn set_key_events(&mut self, events: KeyEvents) {
        self.subscriptions.is_setting_events = true;
        self.send_pending_action(|id| PendingAction::KeyEvents { id, events });
    }

    /// Replies OK to a change of `notify-keyspace-events` only if no shard can make progress without having heard from
    /// this node (E4). Such a shard would publish no events, and nobody would notice.
    fn reach_all_shards(&mut self, ctx: &mut ClientContext<'_>) {
        let node = ctx.node;
        let is_up = |store: &&_| node.store_info(**store).is_some_and(|store| store.up);
        let is_cut_off =
            |route: &ShardRoute| 2 * route.stores.iter().filter(is_up).count() < route.stores.len();
        if !node.has_all_slots() || node.routes.iter().any(is_cut_off) {
            return self.reply(|writer| {
                writer.error(&failure::unavailable("the setting has not reached all shards"))
            });
        }
        // A store may be connected but unresponsive, so ask each shard.
        let ask = |route: &ShardRoute| {
            Part::to_shard(route.shard, ForwardBody::Read(Query::Replicas { wanted: 0 }))
        };
        let before = ctx.requests.len();
        self.send_parts(
            ctx,
            (0, false, Gather::AllOk),
            node.routes.iter().map(ask).collect(),
        );
        for request in &mut ctx.requests[before..] {
            (request.mode, request.read_from) = (RouteMode::Proxy, ReadFrom::Leader);
        }
    }

    /// Finishes a SUBSCRIBE, CLIENT TRACKING ON or change of `notify-keyspace-events`, of which the cluster now knows.
    pub(crate) fn complete_confirmation(&mut self, id: RequestId, ctx: &mut ClientContext<'_>) {
        self.begin_tracking();
        let mut has_replies = std::mem::take(&mut self.subscriptions.is_confirming);
        if std::mem::take(&mut self.subscriptions.is_setting_events) {
            self.reach_all_shards(ctx);
            has_replies = true;
        }
        self.complete_pending_action(id, |writer| {
            if !has_replies {
                writer.ok();
            }
        });
    }

    /// Whether only subscribers' commands are allowed. That is so in RESP2, which cannot tell a message from a reply.
    pub(crate) fn is_in_subscriber_mode(&self) -> bool {
        !self.subscriptions.is_empty() && self.protocol == Protocol::Resp2
    }

    /// Refuses a command that is not allowed in subscriber mode. Returns whether it was refused.
    pub(crate) fn refuse_in_subscriber_mode(&mut self, spec: &CommandSpec) -> bool {
        if spec.while_subscribed || self.executing.is_nested {
            return false;
        }
        let code = match spec.name {
            "exec" => "EXECABORT Transaction discarded because of:",
            _ => "ERR",
        };
        let text = format!(
            "{code} Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
            spec.name
        );
        self.reply(|writer| writer.error(text.as_bytes()));
        true
    }

    /// Whether the user still has permission for all topics of the connection.
    pub(crate) fn may_subscribe(&self) -> bool {
        let login = self.login_state.login.as_ref();
        self.topics()
            .all(|topic| login.is_some_and(|login| permissions::may_subscribe(login.user(), topic)))
    }

    pub(crate) fn unsubscribe_all(&mut self) {
        for topic in self.topics().cloned().collect::<Vec<_>>() {
            self.unsubscribe(topic);
        }
    }

    fn unsubscribe(&mut self, topic: Topic) {
        if self.subscriptions.topics.remove(&topic).is_some() {
            self.subscriptions.change(&topic, -1);
            let connection = self.identity.id;
            self.pending_actions.push(PendingAction::Subscription {
                connection,
                topic,
                is_on: false,
            });
        }
    }

    /// Replies to a SUBSCRIBE or UNSUBSCRIBE for one topic, with the number of remaining subscriptions.
    fn confirm(&mut self, command: &[u8], kind: TopicKind, name: Option<&[u8]>) {
        let Subscriptions { topics, sharded, .. } = &self.subscriptions;
        let count = if kind == TopicKind::Sharded {
            *sharded
        } else {
            topics.len() - sharded
        };
        self.reply(|writer| {
            writer.push(3);
            writer.bulk(command);
            match name {
                Some(name) => writer.bulk(name),
                None => writer.null(),
            }
            writer.int(count as i64);
        });
    }
}

/// The command's name in lower case, and the kind of topics that it takes.
fn kind_of(args: &Args) -> (Vec<u8>, TopicKind) {
    let command = args.get(0).to_ascii_lowercase();
    let kind = match &command[..] {
        b"psubscribe" | b"punsubscribe" => TopicKind::Pattern,
        b"ssubscribe" | b"sunsubscribe" => TopicKind::Sharded,
        _ => TopicKind::Channel,
    };
    (command, kind)
}

fn topics(args: &Args, kind: TopicKind) -> impl Iterator<Item = Topic> {
    // The names are copied, because a slice would keep the input buffer in memory.
    args.iter().skip(1).map(move |name| Topic {
        kind,
        name: Bytes::copy_from_slice(name),
    })
}

/// `SUBSCRIBE channel [channel ...]`, PSUBSCRIBE and SSUBSCRIBE
fn subscribe(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    if !ctx.node.has_queues() {
        return data::unknown(session, args, ctx);
    }
    let (command, kind) = kind_of(args);
    if kind == TopicKind::Sharded && session.executing.is_nested {
        return Err(Failure::Fixed(
            "ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client",
        ));
    }
    let (bytes_max, too_long) = match kind {
        TopicKind::Pattern => (PATTERN_BYTES_MAX, "ERR a pattern has at most 1024 bytes"),
        _ => (CHANNEL_BYTES_MAX, "ERR a channel has at most 65536 bytes"),
    };
    if args.iter().any(|name| name.len() > bytes_max) {
        return Err(Failure::Fixed(too_long));
    }
    // The replies wait until the cluster knows of the subscriptions (E4). The driver runs `Confirm` after the
    // `Subscription` actions.
    session.subscriptions.is_confirming = true;
    session.send_pending_action(|id| PendingAction::Confirm { id });
    for topic in topics(args, kind) {
        let name = topic.name.clone();
        if !session.subscriptions.topics.contains_key(&topic) {
            session.subscriptions.topics.insert(topic.clone(), ctx.wall_ms);
            session.subscriptions.change(&topic, 1);
            let connection = session.identity.id;
            session.pending_actions.push(PendingAction::Subscription {
                connection,
                topic,
                is_on: true,
            });
        }
        session.confirm(&command, kind, Some(&name));
    }
    Ok(())
}

/// `UNSUBSCRIBE [channel ...]`, PUNSUBSCRIBE and SUNSUBSCRIBE
fn unsubscribe(session: &mut ClientSession, args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    let (command, kind) = kind_of(args);
    let left: Vec<Topic> = match args.len() {
        1 => session
            .topics()
            .filter(|topic| topic.kind == kind)
            .cloned()
            .collect(),
        _ => topics(args, kind).collect(),
    };
    if left.is_empty() {
        session.confirm(&command, kind, None);
    }
    for topic in left {
        session.unsubscribe(topic.clone());
        session.confirm(&command, kind, Some(&topic.name));
    }
    Ok(())
}

/// `PUBSUB CHANNELS [pattern]`, `NUMSUB [channel ...]`, `NUMPAT`, `SHARDCHANNELS` and `SHARDNUMSUB`
fn describe(session: &mut ClientSession, args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    if args.len() > 3 && args.get(1).to_ascii_lowercase().ends_with(b"channels") {
        session.reply(|writer| writer.error(&failure::malformed_subcommand("pubsub", args.get(1))));
    } else {
        session.send_pending_action(|id| PendingAction::Audience {
            id,
            args: args.clone(),
        });
    }
    Ok(())
}

/// Writes the reply to the PUBSUB command of a [`PendingAction::Audience`].
pub fn describe_audience(audience: &Audience, args: &Args, writer: &mut Writer<'_>) {
    let subcommand = args.get(1).to_ascii_lowercase();
    let kind = if subcommand.starts_with(b"shard") {
        TopicKind::Sharded
    } else {
        TopicKind::Channel
    };
    if subcommand == b"numpat" {
        writer.int(audience.topics(TopicKind::Pattern).count() as i64);
    } else if subcommand.ends_with(b"numsub") {
        writer.array(2 * (args.len() - 2));
        for name in args.iter().skip(2) {
            writer.bulk(name);
            writer.int(audience.subscribers(kind, name) as i64);
        }
    } else {
        let is_asked = |name: &&Bytes| args.len() == 2 || glob_match(args.get(2), name);
        let names: Vec<&Bytes> = audience.topics(kind).filter(is_asked).collect();
        writer.array(names.len());
        names.iter().for_each(|name| writer.bulk(name));
    }
}

/// PUBSUB HELP
fn help(session: &mut ClientSession, _args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    session.reply_help(
        "PUBSUB",
        &[
            (
                "CHANNELS [<pattern>]",
                "Return the channels that have subscribers on any node.",
            ),
            ("NUMPAT", "Return the number of patterns that have subscribers."),
            (
                "NUMSUB [<channel> ...]",
                "Return the number of subscribers of each channel.",
            ),
            (
                "SHARDCHANNELS [<pattern>]",
                "Like CHANNELS, for those of SSUBSCRIBE.",
            ),
            (
                "SHARDNUMSUB [<shardchannel> ...]",
                "Like NUMSUB, for those of SSUBSCRIBE.",
            ),
        ],
    );
    Ok(())
}
