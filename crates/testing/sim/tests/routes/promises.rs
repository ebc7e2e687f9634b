//! The checks of a differential test. A random Redis *program* first runs by the *plainest route* (one node, one shard, one
//! command at a time), and `Expected` records its results. Every other *route* (shape and use of a simulated cluster) must
//! then show clients the same.
//!
//! A program consists of *rounds*, in which each client sends one pipeline of *steps* (commands, transactions or scripts).

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_sim::script::MILLISECOND;
use quorate_testing::resp::Reply;

use super::cluster::{ADMIN, Cluster, SUBSCRIBERS};
use super::commands::{Words, words};
use super::operator::shards;
use super::program::{BUSY_DATABASE, Round, TRACKING_CLIENTS, on_key};
use super::replies::{Tolerance, content, elements, integer, show, show_command, show_word};
use super::route::PLAINEST;
use super::step::{Feature, Step};
use super::{Checked, fail};

/// After this time the plainest route has served its blocked clients, and sent all events and invalidations.
const REST_US: u64 = 5 * MILLISECOND;
/// How long messages and invalidations may lag behind the replies. After a split, caches are dropped within an election timeout.
const LAG_MS: u64 = 1_000;

/// The results of a program on the plainest route.
#[derive(Default)]
pub(super) struct Expected {
    /// By step.
    pub(super) replies: BTreeMap<u64, Vec<Reply>>,
    /// The position of each step in the order in which they ran.
    positions: BTreeMap<u64, usize>,
    rounds: Vec<Effects>,
    /// For each database, commands that read all of it, with their replies.
    data: Vec<(Vec<Words>, Vec<Reply>)>,
}

/// What a round causes besides replies.
#[derive(Default)]
struct Effects {
    messages: Vec<(Bytes, Bytes)>,
    /// The last step that changes each key, by the channel of its keyspace events.
    changes: BTreeMap<Bytes, u64>,
    /// The last step that flushes or swaps databases.
    flush: Option<u64>,
}

impl Expected {
    pub(super) fn record(program: &[Round], seed: u64) -> Checked<Self> {
        let (mut cluster, mut expected) = (Cluster::start(PLAINEST, seed)?, Self::default());
        for round in program {
            let mut effects = Effects::default();
            cluster.block(round)?;
            for (client, steps) in round.pipelines.iter().enumerate() {
                for step in steps {
                    expected.positions.insert(step.id, expected.positions.len());
                    effects.record(&mut cluster, client, step)?;
                }
            }
            cluster.await_blocked()?;
            expected.rounds.push(effects);
        }
        for database in 0..=BUSY_DATABASE {
            let reads = reads_of_all(&mut cluster, database)?;
            expected
                .data
                .push((reads.clone(), cluster.ask(ADMIN, database, reads)?));
        }
        expected.replies.extend(
            cluster
                .ended
                .into_iter()
                .map(|(id, exchange)| (id, exchange.replies)),
        );
        Ok(expected)
    }

    /// Each step has the same replies. That includes retries under ONCE, ONCE STATUS, and what blocked clients get.
    pub(super) fn check_replies(&self, cluster: &Cluster, steps: &[Step]) -> Checked {
        for step in steps {
            let exchange = &cluster.ended[&step.id];
            for (expected, got) in exchange.envelope.pair(&self.replies[&step.id], &exchange.replies) {
                if step.has(Feature::Wait) {
                    // The plainest route has no followers to count.
                    if integer(elements(&got).last().unwrap_or(&got)) < Some(cluster.route.followers() as i64)
                    {
                        return fail(
                            "WAIT counts all followers",
                            format!("{step}\n  gets {}", show(&got)),
                        );
                    }
                } else if !step.tolerance.accepts(&expected, &got) {
                    let property = match step.features.last() {
                        Some(Feature::Blocked) => "a blocked client gets the same on every route",
                        Some(Feature::Retry | Feature::Refusal) => "a write under ONCE runs once",
                        Some(Feature::Status) => "ONCE STATUS is the same on every route",
                        _ => "a command has the same reply on every route",
                    };
                    return fail(property, difference(&step.to_string(), &expected, &got));
                }
            }
        }
        Ok(())
    }

    /// Soon after a round, subscribers have its messages and no cache has a value that it has changed.
    pub(super) fn check_pushes(&self, cluster: &mut Cluster, round: usize) -> Checked {
        let effects = &self.rounds[round];
        let check = |cluster: &Cluster| {
            check_messages(cluster, &effects.messages).and_then(|()| self.check_caches(cluster, effects))
        };
        for _ in 0..LAG_MS / 10 {
            if check(cluster).is_ok() {
                break;
            }
            cluster.pass(10 * MILLISECOND)?;
        }
        check(cluster)?;
        cluster.clients[SUBSCRIBERS]
            .iter_mut()
            .for_each(|subscriber| subscriber.messages.clear());
        Ok(())
    }

    /// Needless invalidations are allowed. One that overtakes the reply with the old value leaves that in the cache.
    fn check_caches(&self, cluster: &Cluster, effects: &Effects) -> Checked {
        let tracking = cluster.clients[..TRACKING_CLIENTS]
            .iter()
            .filter(|_| cluster.route.has_listeners);
        for ((key, database), read) in tracking.flat_map(|client| &client.cache) {
            let channel = [format!("__keyspace@{database}__:").as_bytes(), &key[..]].concat();
            let mut writes = effects
                .changes
                .get(&channel[..])
                .into_iter()
                .chain(&effects.flush);
            if let Some(write) = writes.find(|write| self.positions[*write] > self.positions[read]) {
                let [read, write] = [read, write].map(|id| &cluster.ended[id].step);
                let detail = format!(
                    "{} stays cached\n  read by {read}\n  changed by {write}",
                    show_word(key)
                );
                return fail("a cached key is invalidated when it changes", detail);
            }
        }
        Ok(())
    }

    /// In the end all databases have the same keys, values and deadlines, and no further message has come.
    pub(super) fn check_data(&self, cluster: &mut Cluster) -> Checked {
        for (database, (reads, replies)) in (0..).zip(&self.data) {
            let got = cluster.ask(ADMIN, database, reads.clone())?;
            for ((read, expected), got) in reads.iter().zip(replies).zip(&got) {
                let tolerance = match &read[0][..] {
                    b"keys" => Tolerance::Order,
                    b"pexpiretime" => Tolerance::Deadline,
                    _ => Tolerance::None,
                };
                if !tolerance.accepts(expected, got) {
                    let read = format!("database {database}: {}", show_command(read));
                    return fail(
                        "every route leaves the same data",
                        difference(&read, expected, got),
                    );
                }
            }
            check_scan(cluster, database, &got[0])?;
        }
        check_replicas(cluster)?;
        check_messages(cluster, &[])
    }
}

impl Effects {
    /// Runs a step on the plainest route. Its keyspace events say which keys it has changed.
    fn record(&mut self, cluster: &mut Cluster, client: usize, step: &Step) -> Checked {
        let drops = |cluster: &Cluster| {
            Vec::from_iter(
                cluster.clients[..TRACKING_CLIENTS]
                    .iter()
                    .map(|client| client.cache_drops),
            )
        };
        let before = drops(cluster);
        cluster.run_alone(client, step)?;
        cluster.pass(REST_US)?;
        let have_all_dropped = drops(cluster)
            .iter()
            .zip(&before)
            .all(|(after, before)| after > before);
        if have_all_dropped
            && step
                .commands
                .iter()
                .any(|command| command.is("flushdb flushall swapdb"))
        {
            self.flush = Some(step.id);
        }
        for (channel, event) in std::mem::take(&mut cluster.clients[SUBSCRIBERS.start].messages) {
            // Redis does not invalidate a stream for these.
            if !event.starts_with(b"xgroup-") && event != "xsetid" && event != "new" {
                self.changes.insert(channel.clone(), step.id);
            }
            self.messages.push((channel, event));
        }
        Ok(())
    }
}

/// Each subscriber gets each message once. The events of one key keep their order, and so do the messages of one step.
fn check_messages(cluster: &Cluster, expected: &[(Bytes, Bytes)]) -> Checked {
    let sequences = |messages: &[(Bytes, Bytes)]| {
        let mut sequences = BTreeMap::<Bytes, Vec<Bytes>>::new();
        for (channel, payload) in messages {
            if !channel.starts_with(b"__") {
                let step = payload.slice_ref(payload.split(|byte| *byte == b':').next().unwrap());
                sequences
                    .entry(step)
                    .or_default()
                    .extend([channel.clone(), payload.clone()]);
            } else if cluster.route.has_listeners {
                sequences
                    .entry(channel.clone())
                    .or_default()
                    .push(payload.clone());
            }
        }
        sequences
    };
    let expected = sequences(expected);
    for subscriber in &cluster.clients[SUBSCRIBERS] {
        let got = sequences(&subscriber.messages);
        if let Some(source) = expected
            .keys()
            .chain(got.keys())
            .find(|source| expected.get(*source) != got.get(*source))
        {
            let [expected, got] =
                [&expected, &got].map(|all| show_command(all.get(source).map_or(&[], Vec::as_slice)));
            let detail = format!(
                "{} at node {}\n  gets     {got}\n  expected {expected}",
                show_word(source),
                subscriber.node
            );
            return fail("subscribers get the same on every route", detail);
        }
    }
    Ok(())
}

/// Any replica may lead next, so all must hold the same well-formed rows. The simulator compares each with those before.
fn check_replicas(cluster: &mut Cluster) -> Checked {
    cluster.pass(100 * MILLISECOND)?;
    for route in shards(&cluster.world, 0) {
        for node in 0..cluster.route.nodes {
            cluster.world.content(node, route.shard.0)?;
        }
    }
    Ok(())
}

/// A full SCAN returns each key once. Its pages may differ between routes.
fn check_scan(cluster: &mut Cluster, database: u64, keys: &Reply) -> Checked {
    let (mut cursor, mut found) = (Bytes::from("0"), Vec::new());
    loop {
        let page = cluster
            .ask(ADMIN, database, vec![on_key("scan count 30", &cursor).words])?
            .remove(0);
        cursor = content(&elements(&page)[0]);
        found.extend_from_slice(elements(&elements(&page)[1]));
        if cursor == "0" {
            break;
        }
    }
    let found = Reply::Aggregate(format!("*{}\r\n", found.len()).into(), found);
    if Tolerance::Order.accepts(keys, &found) {
        return Ok(());
    }
    fail(
        "a full SCAN returns each key once",
        difference(&format!("database {database}"), keys, &found),
    )
}

/// Commands that read a whole database. The first is KEYS.
fn reads_of_all(cluster: &mut Cluster, database: u64) -> Checked<Vec<Words>> {
    let mut reads = vec![words("keys *"), words("dbsize")];
    let keys = Vec::from_iter(
        elements(&cluster.ask(ADMIN, database, reads.clone())?[0])
            .iter()
            .map(content),
    );
    let types = cluster.ask(
        ADMIN,
        database,
        keys.iter().map(|key| on_key("type", key).words).collect(),
    )?;
    for (key, data_type) in keys.iter().zip(&types) {
        // The dumps of hashes and streams contain times.
        let read = match &content(data_type)[..] {
            b"hash" => "hgetall",
            b"stream" => {
                reads.push([words("xinfo groups"), vec![key.clone()]].concat());
                "xrange - +"
            }
            _ => "dump",
        };
        reads.extend([read, "pexpiretime"].map(|text| on_key(text, key).words));
    }
    Ok(reads)
}

fn difference(subject: &str, expected: &Reply, got: &Reply) -> String {
    format!(
        "{subject}\n  gets     {}\n  expected {}",
        show(got),
        show(expected)
    )
}
