//! A Redis client on a simulated connection. It pipelines steps, keeps a client-side cache, and collects messages.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_sim::World;
use quorate_sim::script::Connection;
use quorate_testing::resp::Reply;

use super::commands::{Words, words};
use super::replies::{content, elements, has_error, is_null, show};
use super::route::Envelope;
use super::step::Step;
use super::{Checked, fail};

/// A step that was sent, with its replies so far.
pub(super) struct Exchange {
    pub(super) step: Step,
    pub(super) lines: Vec<Words>,
    pub(super) envelope: Envelope,
    pub(super) replies: Vec<Reply>,
}

pub(super) struct Client {
    connection: Connection,
    pub(super) node: usize,
    database: u64,
    /// The beginning of a reply.
    input: Vec<u8>,
    /// `None` stands for a SELECT.
    pub(super) in_flight: VecDeque<Option<Exchange>>,
    /// For each key and database, the first step that has read it since its last invalidation.
    pub(super) cache: BTreeMap<(Bytes, u64), u64>,
    /// How often the client was told to drop its whole cache.
    pub(super) cache_drops: u64,
    /// How many cached values were invalidated by name.
    pub(super) invalidations: u64,
    /// The channel and payload of each message.
    pub(super) messages: Vec<(Bytes, Bytes)>,
}

impl Client {
    pub(super) fn connect(world: &mut World, node: usize) -> Option<Self> {
        Some(Self {
            connection: world.connect_for_bytes(node)?,
            node,
            database: 0,
            input: Vec::new(),
            in_flight: VecDeque::new(),
            cache: BTreeMap::new(),
            cache_drops: 0,
            invalidations: 0,
            messages: Vec::new(),
        })
    }

    /// `values` replaces words such as `$session`.
    pub(super) fn send(&mut self, world: &mut World, exchange: Exchange, values: &BTreeMap<Bytes, Bytes>) {
        if self.database != exchange.step.database {
            self.database = exchange.step.database;
            world.say(self.connection, &[words(&format!("select {}", self.database))]);
            self.in_flight.push_back(None);
        }
        for line in &exchange.lines {
            let line = Vec::from_iter(line.iter().map(|word| values.get(word).unwrap_or(word)));
            world.say(self.connection, &[line]);
        }
        self.in_flight.push_back(Some(exchange));
    }

    /// Reads what has arrived, and adds the steps that have all their replies to `ended`.
    pub(super) fn receive(&mut self, world: &mut World, ended: &mut BTreeMap<u64, Exchange>) -> Checked {
        let Some(bytes) = world.receive(self.connection) else {
            return fail(
                "a healthy cluster closes no connection",
                format!("node {} has closed one", self.node),
            );
        };
        self.input.extend(bytes);
        while let Some(length) = reply_length(&self.input) {
            let reply = Reply::read(&mut &self.input[..length]);
            self.input.drain(..length);
            if reply.kind() == b'>' && self.take_push(elements(&reply)) {
                continue;
            }
            match self.in_flight.pop_front() {
                Some(Some(mut exchange)) => {
                    exchange.replies.push(reply);
                    if exchange.replies.len() < exchange.lines.len() {
                        self.in_flight.push_front(Some(exchange));
                    } else {
                        self.fill_cache(&exchange);
                        ended.insert(exchange.step.id, exchange);
                    }
                }
                Some(None) if reply.kind() == b'+' => {}
                _ => return fail("each command has one reply", show(&reply)),
            }
        }
        Ok(())
    }

    fn fill_cache(&mut self, Exchange { step, replies, .. }: &Exchange) {
        if !replies.iter().any(has_error) {
            for key in step.read_keys() {
                self.cache.entry((key.clone(), step.database)).or_insert(step.id);
            }
        }
    }

    /// Returns false for the confirmation of a subscription, which is the reply to a command.
    fn take_push(&mut self, push: &[Reply]) -> bool {
        match (&content(&push[0])[..], push) {
            (b"invalidate", [_, keys]) if is_null(keys) => {
                self.cache.clear();
                self.cache_drops += 1;
            }
            (b"invalidate", [_, keys]) => {
                let (keys, before) = (
                    Vec::from_iter(elements(keys).iter().map(content)),
                    self.cache.len(),
                );
                self.cache.retain(|(key, _), _| !keys.contains(key));
                self.invalidations += (before - self.cache.len()) as u64;
            }
            (b"pmessage" | b"smessage", [.., channel, payload]) => {
                self.messages.push((content(channel), content(payload)))
            }
            _ => return false,
        }
        true
    }
}

/// The length of the first reply, if all of it has arrived.
fn reply_length(input: &[u8]) -> Option<usize> {
    let (mut at, mut missing) = (0, 1);
    while missing > 0 {
        let rest = input.get(at..)?;
        let line = &rest[..rest.iter().position(|byte| *byte == b'\n')?];
        let count = String::from_utf8_lossy(&line[1..]).trim_end().parse::<usize>();
        (at, missing) = (at + line.len() + 1, missing - 1);
        match (line[0], count) {
            (b'$' | b'=', Ok(bytes)) => at += bytes + 2,
            (b'*' | b'~' | b'>', Ok(elements)) => missing += elements,
            (b'%', Ok(pairs)) => missing += 2 * pairs,
            _ => {}
        }
    }
    (at <= input.len()).then_some(at)
}
