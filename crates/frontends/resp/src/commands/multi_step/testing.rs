//! Drives multi-step commands in unit tests, without a connection or a store.

use bytes::Bytes;
use quorate_proto::{Answer, Reply, ReplyWriter, UnknownReason};
use quorate_request::Span;
use quorate_storage::{ClusterId, ShardId, StoreId};
use quorate_store::{ClientOutcome, Refusal, RouteMode, SLOTS, ShardRoute, Target};

use super::{MultiStep, Next};
use crate::connection::NodeView;
use crate::system::{CpuTimes, System};
use crate::wire::{Protocol, encoded};

pub(crate) const BUSY: ClientOutcome = ClientOutcome::NotApplied(Refusal::Busy);
pub(crate) const UNKNOWN: ClientOutcome = ClientOutcome::Unknown(UnknownReason::Forgotten);

/// The view of a node that leads two shards, which meet at slot 8192.
pub(crate) fn node() -> NodeView {
    let store = StoreId(1);
    let route = |shard, slots| ShardRoute {
        shard: ShardId(shard),
        span: Span::from_slots(slots),
        leader: Some(store),
        stores: vec![store],
    };
    NodeView {
        store,
        cluster: ClusterId(1),
        mode_default: RouteMode::Proxy,
        routes: vec![route(1, 0..8192), route(2, 8192..SLOTS)],
        numbering: Default::default(),
        regions: Default::default(),
        leaders: Default::default(),
        stores: Default::default(),
        disks: Default::default(),
        stats: Default::default(),
        config: Default::default(),
        settings: Default::default(),
        access: Default::default(),
        key_events: Default::default(),
        scripts: Default::default(),
        diagnosis: Default::default(),
        cursors: Default::default(),
        answers_cluster_probes: true,
        pause: None,
        sentinel: crate::Sentinel::new("master").into(),
        secret: 1,
        version: "0",
        cluster_version: quorate_proto::CLUSTER_VERSION_MAX,
        system: &NoSystem,
        pid: 1,
        tcp_port: 1,
    }
}

/// Gives a command the outcomes of a round, the last one first, and returns what follows.
pub(crate) fn round<const N: usize>(command: &mut impl MultiStep, outcomes: [ClientOutcome; N]) -> Next {
    let node = node();
    for (index, outcome) in outcomes.into_iter().enumerate().rev() {
        let further = command.take(index, outcome, &node);
        assert!(further.is_none(), "the round goes on with {further:?}");
    }
    command.advance(&node, 0)
}

/// Where the requests of the next round go.
pub(crate) fn targets(next: Next) -> Vec<Target> {
    let Next::Round(parts) = next else {
        panic!("{next:?} is no round")
    };
    parts.into_iter().map(|part| part.target).collect()
}

/// The reply in RESP2, with spaces between its lines.
pub(crate) fn reply(next: Next) -> String {
    let Next::Reply(reply) = next else {
        panic!("{next:?} is no reply")
    };
    let bytes = encoded(Protocol::Resp2, |writer| reply.write(writer));
    String::from_utf8_lossy(&bytes).trim_end().replace("\r\n", " ")
}

/// The outcome of a request to which its shard has written this reply.
pub(crate) fn replied(write: impl FnOnce(&mut ReplyWriter)) -> ClientOutcome {
    ClientOutcome::Done(Answer::Reply(Reply::of(write)))
}

pub(crate) fn error(text: &str) -> ClientOutcome {
    replied(|reply| reply.error(text.as_bytes()))
}

/// The outcome of a scan that has reached the end of its shard.
pub(crate) fn last_page(keys: &[&'static str], count: u64) -> ClientOutcome {
    let keys = keys.iter().copied().map(Bytes::from).collect();
    ClientOutcome::Done(Answer::Page {
        next: None,
        keys,
        count,
    })
}

#[derive(Debug)]
struct NoSystem;

impl System for NoSystem {
    fn cpu_times(&self) -> (CpuTimes, CpuTimes) {
        Default::default()
    }

    fn peak_memory_bytes(&self) -> u64 {
        0
    }

    fn total_memory_bytes(&self) -> u64 {
        0
    }

    fn random_digits(&self, _: usize) -> Option<String> {
        None
    }
}
