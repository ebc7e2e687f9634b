//! Out-of-band messages for the client, such as those of pub/sub, and their place among its replies.
//!
//! A message follows the replies to all commands that had begun when it arrived. One of those may have published it,
//! and Redis sends the reply first. This also keeps a message behind the confirmation of its subscription, and out of
//! a reply that is written in parts. It does not wait for a blocked command, which may never end.
//!
//! The invalidations of CLIENT TRACKING follow the same order. `commands::tracking` decides which ones a client gets.
//!
//! Codes such as E3 name rules in `docs/internals/rules.md`.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_acl::CheckedCommand;
use quorate_api::Access;
use quorate_model_redis::glob_match;
use quorate_proto::{Topic, TopicKind};
use quorate_store::RequestId;

use super::pipeline::Payload;
use super::reply_queue::Entry;
use super::{ClientContext, ClientSession, CommandContext, NodeView, PendingAction};
use crate::commands::cluster::sentinel::topology::Event;
use crate::commands::cluster::shard_channels;
use crate::commands::pubsub::Message;
use crate::commands::table::CommandSpec;
use crate::commands::tracking::own_writes::{self, changed_by, changed_by_body};
use crate::commands::tracking::{self, Invalidation, Redirect, Tracking, TrackingPendingAction};
use crate::failure::Handled;
use crate::wire::{Args, Protocol, Writer, encoded};

/// A subscriber is disconnected if a message arrives while more than this many bytes wait to be sent to it.
pub const SUBSCRIBER_BYTES_MAX: usize = 32 << 20;

/// The encoded messages that wait, each with the id of the entry of the reply queue that it follows.
#[derive(Debug, Default)]
pub(crate) struct Pushes {
    waiting: VecDeque<(u32, Bytes)>,
    bytes: usize,
}

impl Pushes {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

impl ClientSession {
    /// Whether so much output waits that no more messages may be pushed to the client.
    pub(crate) fn is_backlogged(&self) -> bool {
        self.output.len() + self.replies.bytes() + self.pushes.bytes > SUBSCRIBER_BYTES_MAX
    }

    /// Writes an out-of-band message. Returns false if the client has fallen too far behind.
    pub(crate) fn push(&mut self, write: impl FnOnce(&mut Writer<'_>)) -> bool {
        if self.is_backlogged() {
            return false;
        }
        let last = self.replies.next().wrapping_sub(1);
        if self.pushes.is_empty() && self.may_push_after(last) {
            write(&mut Writer::new(self.output.tail(), self.client.protocol));
            self.output.end_reply();
        } else {
            let message = encoded(self.client.protocol, write);
            self.pushes.bytes += message.len();
            self.pushes.waiting.push_back((last, message));
        }
        true
    }

    /// Sends the messages that are due. Called after each reply, before any part of the next is written.
    #[cold]
    pub(crate) fn release_pushes(&mut self) {
        while let Some((entry_id, message)) = self.pushes.waiting.front()
            && self.may_push_after(*entry_id)
        {
            self.pushes.bytes -= message.len();
            self.output.tail().extend_from_slice(message);
            self.output.end_reply();
            self.pushes.waiting.pop_front();
        }
    }

    /// Whether a message that follows this entry of the reply queue may be written now.
    fn may_push_after(&self, entry_id: u32) -> bool {
        let is_due = !self.replies.has(entry_id) || matches!(self.replies.head(), Some(Entry::Blocked(_)));
        // The output of a session (a connection's state) that has ended may stop within a reply.
        is_due && !self.is_replying_to_exec() && !self.ended()
    }

    /// The topics to which the connection subscribes.
    pub fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.client.subscriptions.topics()
    }

    /// Adds a message to the output. Returns false if the client has fallen too far behind, or if the message [may be
    /// too old](ClientSession::may_be_too_old); the driver (the server's event loop) then closes the connection.
    #[must_use]
    pub fn deliver(&mut self, message: Message<'_>) -> bool {
        if self.ended() || self.client.subscriptions.since_ms(message.topic).is_none() {
            return true;
        }
        !self.may_be_too_old(message) && self.push(|writer| message.write(writer))
    }

    /// Whether the connection has subscriptions that end when their slot moves.
    #[must_use]
    pub fn follows_slots(&self) -> bool {
        self.client.subscriptions.owners().next().is_some()
    }

    /// Ends the sharded subscriptions whose slots have another owner now (E14). Returns false if the client has fallen too
    /// far behind.
    #[must_use]
    pub fn leave_moved_slots(&mut self, node: &NodeView) -> bool {
        let (kind, connection) = (TopicKind::Sharded, self.client.identity.id);
        let moved = shard_channels::moved(&self.client.subscriptions, node);
        moved.into_iter().all(|name| {
            let topic = Topic {
                kind,
                name: name.clone(),
            };
            self.client.subscriptions.remove(&topic);
            self.notify(PendingAction::Subscription {
                connection,
                topic,
                is_on: false,
            });
            let left = self.client.subscriptions.count(kind);
            self.push(|writer| {
                writer.push(3);
                writer.bulk(b"sunsubscribe");
                writer.bulk(&name);
                writer.int(left as i64);
            })
        })
    }

    /// Whether a message seems to predate its subscription (E3). This compares the clocks of two nodes, so the message
    /// can neither be delivered nor safely dropped.
    #[must_use]
    pub fn may_be_too_old(&self, message: Message<'_>) -> bool {
        let since_ms = self.client.subscriptions.since_ms(message.topic);
        since_ms.is_some_and(|since_ms| since_ms > message.until_ms)
    }

    /// Sends an event to a connection of the Sentinel port, once for each of its subscriptions that matches. Returns
    /// false if the client has fallen too far behind.
    #[must_use]
    pub fn deliver_event(&mut self, (channel, payload): &Event) -> bool {
        let (channel, payload) = (channel.as_bytes(), payload.as_bytes());
        let is_match = |topic: &&Topic| match topic.kind {
            TopicKind::Pattern => glob_match(&topic.name, channel),
            TopicKind::Channel | TopicKind::Sharded => topic.name == channel,
        };
        let topics: Vec<Topic> = self.topics().filter(is_match).cloned().collect();
        topics.iter().all(|topic| {
            self.deliver(Message {
                topic,
                channel,
                payload,
                until_ms: u64::MAX,
            })
        })
    }

    /// Whether the client has sent MONITOR and is still connected.
    #[must_use]
    pub fn is_monitor(&self) -> bool {
        self.client.diagnosis.is_monitor() && !self.ended()
    }

    /// Adds feed lines to the output of a monitoring client. Returns false if that client has fallen too far behind, or
    /// has lost the permission to monitor; the driver then closes the connection.
    #[must_use]
    pub fn show(&mut self, feed: &[u8]) -> bool {
        // The user's ACL rules may have changed since MONITOR was sent.
        let request = CheckedCommand {
            command: "monitor",
            ..CheckedCommand::default()
        };
        let login = self.client.auth.login();
        let is_allowed = login.is_some_and(|login| login.user().authorize(&request).is_ok());
        is_allowed
            && self.push(|writer| {
                String::from_utf8_lossy(feed)
                    .lines()
                    .for_each(|line| writer.simple(line))
            })
    }
}

/// The invalidations of CLIENT TRACKING.
impl ClientSession {
    /// Whether the client has set NOLOOP, and so is not told of its own writes.
    #[must_use]
    pub fn skips_own_writes(&self) -> bool {
        self.client
            .tracking
            .as_deref()
            .is_some_and(Tracking::skips_own_writes)
    }

    /// Tells the client that these keys have changed, or with `None` that any key may have. Returns false if the client
    /// has fallen too far behind; the driver (the server's event loop) then closes the connection.
    #[must_use]
    pub fn invalidate(&mut self, keys: Option<&[Bytes]>, access: &Access) -> bool {
        let Some(invalidation) = self.choose_invalidation(keys, access) else {
            return true;
        };
        if self.is_backlogged() {
            return false;
        }
        self.hold_invalidation(invalidation);
        self.release_invalidations();
        self.output.end_reply();
        true
    }

    /// Queues an invalidation until all commands that have begun have their replies.
    pub(super) fn hold_invalidation(&mut self, invalidation: Invalidation) {
        if let Some(tracking) = &mut self.client.tracking {
            tracking.hold(self.replies.next().wrapping_sub(1), invalidation);
        }
    }

    /// Sends the invalidations that are due. Called after each reply, before any part of the next is written.
    #[cold]
    pub(crate) fn release_invalidations(&mut self) {
        // The output of a session (a connection's state) that has ended may stop within a reply.
        while !self.ended()
            && !self.is_replying_to_exec()
            && let Some(tracking) = &mut self.client.tracking
        {
            let is_blocked = matches!(self.replies.head(), Some(Entry::Blocked(_)));
            let Some(invalidation) = tracking.next_due(|entry_id| !self.replies.has(entry_id), is_blocked)
            else {
                return;
            };
            if let Some(to) = tracking.redirect() {
                let connection = self.client.identity.id;
                let pass = TrackingPendingAction::Pass {
                    connection,
                    to,
                    invalidation,
                };
                self.pending_actions.push(PendingAction::Tracking(pass));
            } else if self.client.protocol == Protocol::Resp3 {
                invalidation.write(
                    &mut Writer::new(self.output.tail(), self.client.protocol),
                    self.client.protocol,
                );
            }
        }
    }

    /// This client as the target of another's REDIRECT. `None` unless it is logged in and connected.
    #[must_use]
    pub fn as_target(&self) -> Option<Redirect> {
        (self.is_logged_in() && !self.ended()).then_some(Redirect {
            client: self.client.identity.number,
            connection: self.client.identity.id,
        })
    }

    /// Delivers an invalidation that another client has redirected here. Returns false if this client has fallen too
    /// far behind.
    #[must_use]
    pub fn take_redirected(&mut self, invalidation: &Invalidation) -> bool {
        let protocol = self.client.protocol;
        let can_take = protocol == Protocol::Resp3 || self.client.is_in_subscriber_mode();
        !can_take || self.push(|writer| invalidation.write(writer, protocol))
    }

    /// Reports that the target of this client's REDIRECT is gone. Returns false if this client has fallen too far
    /// behind.
    #[must_use]
    pub fn break_redirect(&mut self, to: Redirect) -> bool {
        let is_target = self
            .client
            .tracking
            .as_mut()
            .is_some_and(|tracking| tracking.break_redirect(to));
        !is_target
            || self.client.protocol == Protocol::Resp2
            || self.ended()
            || self.push(|writer| {
                writer.push(2);
                writer.bulk(b"tracking-redir-broken");
                writer.int(to.client.cast_signed());
            })
    }

    fn choose_invalidation(&mut self, keys: Option<&[Bytes]>, access: &Access) -> Option<Invalidation> {
        self.client.tracking.as_mut()?.choose_invalidation(
            keys,
            self.client.auth.login(),
            access,
            self.executing.now_us,
        )
    }

    /// Runs a command on a connection that has tracking enabled.
    #[cold]
    pub(super) fn run_tracked(
        &mut self,
        spec: &'static CommandSpec,
        args: &Args,
        ctx: &mut ClientContext<'_>,
    ) -> Handled {
        let entry_id = self.replies.next();
        let handled = self.run_handler(spec, args, ctx);
        if let (Some((_, command)), Some(tracking)) = (&self.blocking, &mut self.client.tracking) {
            tracking.invalidate_after_block(entry_id, &**command, spec, args);
        } else {
            // ONCE (the exactly-once wrapper) has already passed through here with its inner command.
            if spec.name != "once" {
                self.invalidate_own_write(self.request_id(entry_id), ctx);
            }
            tracking::track_keys(&mut CommandContext::new(self, ctx), spec, args);
        }
        // As in Redis, CLIENT CACHING applies to a whole transaction.
        if let Some(tracking) = &mut self.client.tracking
            && !self.client.transaction.is_open()
            && !spec.name.starts_with("client|")
        {
            tracking.reset_caching();
        }
        handled
    }

    /// Queues the invalidation for a request that was just made, or that its shard has returned for the coordinator, if
    /// it is a cross-shard write. Its reply may come before the shards report the change, and the client would read the
    /// old value from its cache meanwhile.
    #[cold]
    pub(crate) fn invalidate_own_write(&mut self, id: RequestId, ctx: &ClientContext<'_>) {
        if !self.client.tracks() || self.skips_own_writes() {
            return;
        }
        let sent = ctx.requests.iter().rfind(|request| request.id == id);
        let changed = match sent {
            Some(request) => changed_by_body(&request.body),
            None => match self.pipeline.held_request(id) {
                Some(Payload::Typed(request, destination)) if destination.is_coordinator() => {
                    changed_by(request)
                }
                Some(Payload::Encoded(part)) => changed_by_body(&part.body),
                _ => None,
            },
        };
        match changed {
            None => {}
            Some(Invalidation::Keys(keys)) => self.invalidate_own_keys(Some(&keys), ctx),
            Some(_) => self.invalidate_own_keys(None, ctx),
        }
    }

    /// Queues the invalidation for keys that the connection may have written through the coordinator; `None` for all.
    pub(crate) fn invalidate_own_keys(&mut self, keys: Option<&[Bytes]>, ctx: &ClientContext<'_>) {
        if !self.client.tracks() || self.skips_own_writes() || keys.is_some_and(<[Bytes]>::is_empty) {
            return;
        }
        let keys = keys.filter(|keys| keys.len() <= own_writes::KEYS_MAX);
        if let Some(invalidation) = self.choose_invalidation(keys, &ctx.node.access) {
            self.hold_invalidation(invalidation);
        }
    }
}
