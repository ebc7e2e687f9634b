//! Publish/subscribe: a connection's subscriptions, and the delivery of messages to it (rules E).
//!
//! PUBLISH is not here: it is a write that goes through a shard's log like any other. A topic is a channel, a pattern
//! or a sharded channel. SUBSCRIBE is confirmed only when the cluster knows of the subscription, and a subscriber that
//! might miss a message is disconnected.
//!
//! Codes such as E3 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_acl::User;
use quorate_model_redis::commands::CHANNEL_BYTES_MAX;
use quorate_model_redis::glob_match;
use quorate_proto::{ForwardBody, KeyEvents, Query, Topic, TopicKind};
use quorate_redis_shard::Audience;
use quorate_storage::StoreId;
use quorate_store::{RouteMode, ShardRoute};

use super::cluster::shard_channels;
use super::multi_step::fan_out::AllOk;
use super::multi_step::outcomes::Outcomes;
use super::table::CommandSpec;
use super::{Handler, commands, permissions};
use crate::connection::{CommandContext, Part, PendingAction};
use crate::failure::{self, Failure, Handled};
use crate::wire::{Args, Writer};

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
/// Its further memory until it is confirmed: its reply, its pending action, and the messages that announce it.
const UNCONFIRMED_BYTES: usize = 3 << 10;

/// The longest pattern. Matching it against a channel may take as many steps as the product of their lengths.
const PATTERN_BYTES_MAX: usize = 1024;

/// What a connection subscribes to.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    /// Each topic with the wall clock at which its subscription began.
    topics: BTreeMap<Topic, u64>,
    /// In cluster mode: for each sharded channel, the store that owned its slot when the subscription began.
    owners: BTreeMap<Bytes, StoreId>,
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

    /// Whether a SUBSCRIBE waits for its confirmation. Meanwhile only further ones may run, which share it.
    #[inline]
    pub(crate) fn is_confirming(&self) -> bool {
        self.is_confirming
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

    pub(crate) fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.topics.keys()
    }

    /// The wall clock at which the subscription to a topic began, if there is one.
    pub(crate) fn since_ms(&self, topic: &Topic) -> Option<u64> {
        self.topics.get(topic).copied()
    }

    /// The sharded channels that are tied to the owners of their slots, with these owners.
    pub(crate) fn owners(&self) -> impl Iterator<Item = (&Bytes, StoreId)> {
        self.owners.iter().map(|(name, owner)| (name, *owner))
    }

    /// Whether a user has permission for all topics.
    pub(crate) fn are_allowed(&self, user: &User) -> bool {
        self.topics().all(|topic| permissions::may_subscribe(user, topic))
    }

    /// Adds a topic. Returns whether it is new.
    fn add(&mut self, topic: &Topic, wall_ms: u64) -> bool {
        let is_new = !self.topics.contains_key(topic);
        if is_new {
            self.topics.insert(topic.clone(), wall_ms);
            self.change(topic, 1);
        }
        is_new
    }

    /// Removes a topic. Returns whether it was there.
    pub(crate) fn remove(&mut self, topic: &Topic) -> bool {
        if topic.kind == TopicKind::Sharded {
            self.owners.remove(&topic.name);
        }
        let was_there = self.topics.remove(topic).is_some();
        if was_there {
            self.change(topic, -1);
        }
        was_there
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

impl Message<'_> {
    pub(crate) fn write(self, writer: &mut Writer<'_>) {
        let head: &[&[u8]] = match self.topic.kind {
            TopicKind::Channel => &[b"message"],
            TopicKind::Pattern => &[b"pmessage", &self.topic.name],
            TopicKind::Sharded => &[b"smessage"],
        };
        writer.push(head.len() + 2);
        head.iter()
            .chain(&[self.channel, self.payload])
            .for_each(|part| writer.bulk(part));
    }
}

/// The error for a command that is not allowed in subscriber mode.
pub(crate) fn refusal_while_subscribed(spec: &CommandSpec) -> String {
    let code = match spec.name {
        "exec" => "EXECABORT Transaction discarded because of:",
        _ => "ERR",
    };
    format!(
        "{code} Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
        spec.name
    )
}

/// Continues a SUBSCRIBE or a change of `notify-keyspace-events`, of which the cluster now knows. Returns whether there was
/// one. Its replies then follow that of the pending action, which must stay empty.
pub(crate) fn take_confirmation(ctx: &mut CommandContext<'_>) -> bool {
    let subscriptions = &mut ctx.client_mut().subscriptions;
    let was_subscribing = std::mem::take(&mut subscriptions.is_confirming);
    let was_setting_events = std::mem::take(&mut subscriptions.is_setting_events);
    if was_setting_events {
        reach_all_shards(ctx);
    }
    was_subscribing || was_setting_events
}

/// Sets `notify-keyspace-events`.
pub(crate) fn set_key_events(ctx: &mut CommandContext<'_>, events: KeyEvents) {
    ctx.client_mut().subscriptions.is_setting_events = true;
    ctx.send_pending_action(|id| PendingAction::KeyEvents { id, events });
}

/// Replies OK to a change of `notify-keyspace-events` only if no shard can make progress without having heard from
/// this node (E4). Such a shard would publish no events, and nobody would notice.
fn reach_all_shards(ctx: &mut CommandContext<'_>) {
    let node = ctx.node;
    let is_up = |store: &&_| node.store_info(**store).is_some_and(|store| store.up);
    let is_cut_off = |route: &ShardRoute| 2 * route.stores.iter().filter(is_up).count() < route.stores.len();
    if node.routes.is_empty() || node.routes.iter().any(is_cut_off) {
        return ctx
            .reply(|writer| writer.error(&failure::unavailable("the setting has not reached all shards")));
    }
    // A store may be connected but unresponsive, so ask each shard.
    let shards = node.covered_slots(RouteMode::Proxy).into_iter();
    let parts =
        shards.map(|slots| Part::to_slot(slots.start, ForwardBody::Read(Query::Replicas { wanted: 0 })));
    let parts = parts.map(|part| part.forwarded().at_leader()).collect();
    ctx.start(AllOk::new(Outcomes::of_reads(0)), parts);
}

pub(crate) fn unsubscribe_all(ctx: &mut CommandContext<'_>) {
    for topic in ctx.client().subscriptions.topics().cloned().collect::<Vec<_>>() {
        leave(ctx, topic);
    }
}

/// Ends the subscription to a topic, if there is one.
fn leave(ctx: &mut CommandContext<'_>, topic: Topic) {
    if ctx.client_mut().subscriptions.remove(&topic) {
        ctx.notify(PendingAction::Subscription {
            connection: ctx.client().identity.id,
            topic,
            is_on: false,
        });
    }
}

/// Replies to a SUBSCRIBE or UNSUBSCRIBE for one topic, with the number of remaining subscriptions.
fn confirm(ctx: &mut CommandContext<'_>, command: &[u8], kind: TopicKind, name: Option<&[u8]>) {
    let Subscriptions { topics, sharded, .. } = &ctx.client().subscriptions;
    let count = if kind == TopicKind::Sharded {
        *sharded
    } else {
        topics.len() - sharded
    };
    ctx.reply(|writer| {
        writer.push(3);
        writer.bulk(command);
        match name {
            Some(name) => writer.bulk(name),
            None => writer.null(),
        }
        writer.int(count as i64);
    });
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

/// Whether a command begins subscriptions.
pub(crate) fn is_subscribe(args: &Args) -> bool {
    ["subscribe", "psubscribe", "ssubscribe"]
        .iter()
        .any(|name| args.is(0, name))
}

/// `SUBSCRIBE channel [channel ...]`, PSUBSCRIBE and SSUBSCRIBE
fn subscribe(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let (command, kind) = kind_of(args);
    if kind == TopicKind::Sharded && ctx.is_nested() {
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
    let owner =
        (kind == TopicKind::Sharded).then(|| shard_channels::owner_for(ctx.routing(), ctx.node, args));
    let owner = match owner.transpose() {
        Ok(owner) => owner.flatten(),
        Err(text) => return ctx.reply_error(&text),
    };
    let (memory, wall_ms) = (args.len() * UNCONFIRMED_BYTES, ctx.wall_ms);
    if ctx.lacks_memory(
        0,
        memory + args.len() * SUBSCRIPTION_BYTES + 2 * args.wire_bytes(),
    ) {
        return ctx.reply_error(&crate::wire::ProtocolError::NoMemory.to_line());
    }
    // The replies wait until the cluster knows of the subscriptions (E4). Consecutive SUBSCRIBEs of a
    // pipeline share that wait.
    if !std::mem::replace(&mut ctx.client_mut().subscriptions.is_confirming, true) {
        ctx.send_pending_action(|id| PendingAction::Confirm { id });
    }
    if !ctx.is_nested() {
        ctx.allow_next();
    }
    for topic in topics(args, kind) {
        let name = topic.name.clone();
        if let Some(owner) = owner {
            ctx.client_mut().subscriptions.owners.insert(name.clone(), owner);
        }
        if ctx.client_mut().subscriptions.add(&topic, wall_ms) {
            let connection = ctx.client().identity.id;
            ctx.notify(PendingAction::Subscription {
                connection,
                topic,
                is_on: true,
            });
        }
        confirm(ctx, &command, kind, Some(&name));
    }
    ctx.charge_memory(memory);
    Ok(())
}

/// `UNSUBSCRIBE [channel ...]`, PUNSUBSCRIBE and SUNSUBSCRIBE
fn unsubscribe(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let (command, kind) = kind_of(args);
    let left: Vec<Topic> = match args.len() {
        1 => ctx
            .client()
            .subscriptions
            .topics()
            .filter(|topic| topic.kind == kind)
            .cloned()
            .collect(),
        _ => topics(args, kind).collect(),
    };
    if left.is_empty() {
        confirm(ctx, &command, kind, None);
    }
    for topic in left {
        leave(ctx, topic.clone());
        confirm(ctx, &command, kind, Some(&topic.name));
    }
    Ok(())
}

/// `PUBSUB CHANNELS [pattern]`, `NUMSUB [channel ...]`, `NUMPAT`, `SHARDCHANNELS` and `SHARDNUMSUB`
fn describe(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if args.len() > 3 && args.get(1).to_ascii_lowercase().ends_with(b"channels") {
        ctx.reply(|writer| writer.error(&failure::malformed_subcommand("pubsub", args.get(1))));
    } else {
        ctx.send_pending_action(|id| PendingAction::Audience {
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
fn help(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    ctx.reply_help(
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
