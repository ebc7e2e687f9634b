//! The simulated network between nodes. Connections break and are re-established, and messages are delayed, duplicated
//! or lost.
//!
//! Each pair of nodes has one numbered connection at a time. The two sides learn of its start and end at different
//! times. A message is only delivered while the receiver still considers the connection on which it was sent to be
//! open.
//!
//! Raft messages may be duplicated and reordered. Requests, responses and snapshot chunks keep their order within their
//! channel, as on a TCP stream. Order only holds per sending worker, because each worker has its own link to the peer.
//!
//! On a link with limited bandwidth, a message first waits in the transport's queues (`slow_link`), and all of this happens
//! when its last byte has been sent. Without a limit nothing would ever wait, so the queues are left out.
//!
//! Most messages may be lost while their connection lasts, which is harsher than TCP. A count of subscribers is
//! retransmitted instead, because the receiver relies on having all that were sent on the connection (E13 in
//! `docs/internals/rules.md`).

use std::collections::BTreeMap;

use quorate_proto::{PeerMessage, PubSubMessage, Unsent};
use quorate_storage::StoreId;
use quorate_transport::Pushed;

use super::event::Event;
use super::filter::{Fate, Filters, Passing};
use super::message::{self, Channel};
use super::node::node_of;
use super::sim::Sim;
use super::slow_link::SlowLink;
use crate::plan::{Delays, NetPlan};
use crate::rng::Rng;

/// How long the transport keeps a connection on which nothing arrives.
const SILENCE_US: u64 = 3_000_000;

/// The ways in which a link is permanently cut.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkFailure {
    /// The connection is reset, and no new one can be made.
    Reset,
    /// Packets are dropped in both directions, and nobody is told.
    Silent,
    /// Packets are silently dropped in one direction.
    OneWay,
}

/// A permanently cut link. Unlike other faults, it outlasts [`Network::recover`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Severed {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) how: LinkFailure,
    pub(crate) at_us: u64,
}

/// One direction between two nodes, as the sender sees it.
#[derive(Default)]
struct Link {
    /// The number of the connection that the sender considers open.
    open: Option<u64>,
    /// The number of active faults that block this direction. A few messages still arrive, late.
    blocked: u32,
    /// Set by a scripted test: nothing gets through, not even through a relay.
    is_cut: bool,
    /// An extra delay for each message, and the time at which it ends.
    slow: (u64, u64),
    /// The latest delivery time on each ordered channel of each worker.
    last_us: BTreeMap<(usize, Channel), u64>,
    /// The bandwidth per virtual millisecond. Zero for unlimited.
    bytes_per_ms: u64,
    /// What waits for that bandwidth.
    waiting: SlowLink,
    /// Lost counts of subscribers, each with its connection and worker. They arrive ahead of the next message on their
    /// channel.
    retransmissions: Vec<(u64, usize, PeerMessage)>,
    traffic: Traffic,
}

impl Link {
    /// For how long so many bytes occupy the link.
    fn takes_us(&self, bytes: usize) -> u64 {
        match self.bytes_per_ms {
            0 => 0,
            rate => (bytes as u64 * 1_000).div_ceil(rate),
        }
    }
}

/// What was sent in one direction.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Traffic {
    /// Messages, the lost ones included.
    pub messages: u64,
    /// The messages' bytes, if byte counting was on.
    pub bytes: u64,
}

/// The connection of a pair.
#[derive(Clone, Debug, Default)]
struct Connection {
    /// Counts the connections of this pair.
    number: u64,
    works: bool,
}

pub(crate) struct Network {
    /// The message filters of a scripted test.
    pub(crate) filters: Filters,
    /// Whether the bytes of messages are counted.
    pub(crate) counts_bytes: bool,
    plan: NetPlan,
    rng: Rng,
    nodes: usize,
    /// By sender, then receiver.
    links: Vec<Link>,
    /// By the smaller node of the pair, then the other.
    connections: Vec<Connection>,
    severed: Option<Severed>,
}

impl Network {
    pub(crate) fn new(plan: NetPlan, rng: Rng, nodes: usize) -> Self {
        let link = |_| Link {
            bytes_per_ms: plan.bytes_per_ms,
            ..Link::default()
        };
        Self {
            links: (0..nodes * nodes).map(link).collect(),
            filters: Filters::default(),
            counts_bytes: false,
            plan,
            rng,
            nodes,
            connections: vec![Connection::default(); nodes * nodes],
            severed: None,
        }
    }

    fn link(&self, from: usize, to: usize) -> &Link {
        &self.links[from * self.nodes + to]
    }

    fn link_mut(&mut self, from: usize, to: usize) -> &mut Link {
        &mut self.links[from * self.nodes + to]
    }

    fn connection(&self, a: usize, b: usize) -> &Connection {
        &self.connections[a.min(b) * self.nodes + a.max(b)]
    }

    fn connection_mut(&mut self, a: usize, b: usize) -> &mut Connection {
        &mut self.connections[a.min(b) * self.nodes + a.max(b)]
    }

    /// Halves the rates of lost and late messages. No leader can be elected while messages take longer than an election
    /// timeout (Raft, section 5.6).
    pub(crate) fn ease(&mut self) {
        self.plan.drop_ppm /= 2;
        self.plan.tail_ppm /= 2;
    }

    /// Ends all network faults, apart from a permanently cut link.
    pub(crate) fn recover(&mut self) {
        self.filters = Filters::default();
        self.plan.drop_ppm = 0;
        self.plan.duplicate_ppm = 0;
        self.plan.tail_ppm = 0;
        self.plan.late_answers = false;
        self.plan.reorder = false;
        for link in &mut self.links {
            link.blocked = 0;
            link.is_cut = false;
            link.slow = (0, 0);
        }
    }

    /// About the time by which all ordered messages sent so far will have arrived.
    pub(crate) fn arrived_us(&self, now_us: u64) -> u64 {
        let arrived_us = |link: &Link| {
            let sent_us = now_us + link.takes_us(link.waiting.pending());
            link.last_us.values().copied().fold(sent_us, u64::max)
        };
        self.links.iter().map(arrived_us).max().unwrap_or(now_us)
    }

    /// Limits the bandwidth of one direction.
    pub(crate) fn limit(&mut self, from: usize, to: usize, bytes_per_ms: u64) {
        assert!(bytes_per_ms > 0, "a link without bandwidth is cut");
        self.link_mut(from, to).bytes_per_ms = bytes_per_ms;
    }

    /// The bytes that wait for the bandwidth of one direction.
    pub(crate) fn backlog_bytes(&self, from: usize, to: usize) -> usize {
        self.link(from, to).waiting.pending()
    }

    /// A worker's messages that still wait for a link which has sent bytes since the last call, each with the store that it
    /// is for. The first worker's include those that it sends for the others (K5).
    pub(crate) fn take_unsent(&mut self, node: usize, worker: usize) -> Vec<(StoreId, Unsent)> {
        let mut unsent = Vec::new();
        for to in 0..self.nodes {
            let waiting = &mut self.link_mut(node, to).waiting;
            waiting.take_unsent(worker, StoreId(to as u64 + 1), &mut unsent);
        }
        unsent
    }

    /// Blocks one direction. Blocks are counted, because faults may overlap.
    pub(crate) fn block(&mut self, from: usize, to: usize) {
        self.link_mut(from, to).blocked += 1;
    }

    pub(crate) fn unblock(&mut self, from: usize, to: usize) {
        let link = self.link_mut(from, to);
        link.blocked = link.blocked.saturating_sub(1);
    }

    /// Cuts one direction completely, or restores it.
    pub(crate) fn cut(&mut self, from: usize, to: usize, is_cut: bool) {
        self.link_mut(from, to).is_cut = is_cut;
    }

    pub(crate) fn is_blocked(&self, from: usize, to: usize) -> bool {
        let link = self.link(from, to);
        link.blocked > 0 || link.is_cut || self.is_severed(from, to)
    }

    /// Cuts one link until [`Network::mend`]. Its nodes may still reach each other through a third.
    pub(crate) fn sever(&mut self, sim: &mut Sim, from: usize, to: usize, how: LinkFailure) {
        sim.record(&[160, from as u64, to as u64, how as u64], || {
            format!(
                "the link from n{} to n{} is cut for good: {how:?}",
                from + 1,
                to + 1
            )
        });
        let at_us = sim.now_us;
        self.severed = Some(Severed { from, to, how, at_us });
        let silent_us = if how == LinkFailure::Reset { 0 } else { SILENCE_US };
        sim.after(silent_us, Event::Silent { a: from, b: to });
    }

    pub(crate) fn mend(&mut self) {
        self.severed = None;
    }

    pub(crate) fn severed(&self) -> Option<Severed> {
        self.severed
    }

    fn is_severed(&self, from: usize, to: usize) -> bool {
        self.severed.is_some_and(|cut| {
            (cut.from, cut.to) == (from, to)
                || (cut.to, cut.from) == (from, to) && cut.how != LinkFailure::OneWay
        })
    }

    /// Adds a delay to every message in one direction until `until_us`.
    pub(crate) fn slow_down(&mut self, from: usize, to: usize, extra_us: u64, until_us: u64) {
        self.link_mut(from, to).slow = (extra_us, until_us);
    }

    /// Whether the newest connection of a pair works.
    pub(crate) fn is_connected(&self, a: usize, b: usize) -> bool {
        self.connection(a, b).works
    }

    /// Begins a new connection; the sides learn of it by [`Network::opened`].
    pub(crate) fn connect(&mut self, a: usize, b: usize) -> u64 {
        for link in [(a, b), (b, a)] {
            self.link_mut(link.0, link.1).last_us.clear();
        }
        let connection = self.connection_mut(a, b);
        connection.number += 1;
        connection.works = true;
        connection.number
    }

    /// Breaks a connection and schedules a reconnect. Each side notices within `notice_us`. New messages and those that
    /// wait for bandwidth are lost at once, and messages in flight once the receiver has noticed.
    pub(crate) fn break_connection(&mut self, sim: &mut Sim, a: usize, b: usize, notice_us: u64) {
        if !std::mem::take(&mut self.connection_mut(a, b).works) {
            return;
        }
        sim.counts.links.broken += 1;
        for (side, other) in [(a, b), (b, a)] {
            self.link_mut(side, other).waiting = SlowLink::default();
            if let Some(number) = self.open_number(side, other) {
                let noticed_us = sim.rng.below(notice_us);
                sim.after(noticed_us, Event::Closed { side, other, number });
            }
        }
        let again_us = sim.rng.range(notice_us / 2, notice_us * 2 + 20_000);
        let (a, b) = (a.min(b), a.max(b));
        sim.after(again_us, Event::Connect { a, b });
    }

    /// Whether connection `number` is the newest and works.
    pub(crate) fn is_current(&self, a: usize, b: usize, number: u64) -> bool {
        let connection = self.connection(a, b);
        connection.works && connection.number == number
    }

    /// Records that one side sees a connection as open. Returns whether it still considered an earlier one open.
    pub(crate) fn opened(&mut self, side: usize, other: usize, number: u64) -> bool {
        self.link_mut(side, other).open.replace(number).is_some()
    }

    /// Records that one side sees a connection as closed. Returns false if that was not its open connection.
    pub(crate) fn closed(&mut self, side: usize, other: usize, number: u64) -> bool {
        let open = &mut self.link_mut(side, other).open;
        open.take_if(|open| *open == number).is_some()
    }

    pub(crate) fn open_number(&self, side: usize, other: usize) -> Option<u64> {
        self.link(side, other).open
    }

    /// Clears the connection state of a process that died.
    pub(crate) fn forget(&mut self, node: usize) {
        for other in 0..self.nodes {
            self.link_mut(node, other).open = None;
        }
    }

    /// The connection on which a node's messages to another can travel.
    fn usable_number(&self, from: usize, to: usize) -> Option<u64> {
        self.open_number(from, to)
            .filter(|number| self.is_current(from, to, *number))
    }

    /// Sends a message on one of a worker's connections. [`Network::flush`] must follow.
    pub(crate) fn send(
        &mut self,
        sim: &mut Sim,
        (from, sender): (usize, usize),
        (to, channel): (usize, quorate_transport::Channel),
        message: PeerMessage,
    ) {
        if self.link(from, to).bytes_per_ms == 0 || self.usable_number(from, to).is_none() {
            return self.travel(sim, (from, sender), to, message);
        }
        let limits = self.plan.queues;
        let waiting = &mut self.link_mut(from, to).waiting;
        let pushed = waiting.push((sender, channel), &message, limits, &mut sim.counts.links);
        if pushed != Pushed::Framed {
            let is_dropped = pushed == Pushed::Dropped;
            sim.record(&[161, from as u64, to as u64, is_dropped.into()], || {
                let fate = if is_dropped { "dropped" } else { "waits" };
                format!(
                    "n{} -> n{} {} ({fate})",
                    from + 1,
                    to + 1,
                    message::text(&message)
                )
            });
        }
    }

    /// Writes a node's messages to its sockets, as the end of a turn does.
    pub(crate) fn flush(&mut self, sim: &mut Sim, from: usize) {
        (0..self.nodes).for_each(|to| self.flush_link(sim, from, to));
    }

    fn flush_link(&mut self, sim: &mut Sim, from: usize, to: usize) {
        if self.link(from, to).bytes_per_ms == 0 {
            return;
        }
        let (limits, number) = (self.plan.queues, self.connection(from, to).number);
        let link = self.link_mut(from, to);
        match link.waiting.flush(limits) {
            Ok(None) => {}
            Ok(Some(bytes)) => sim.after(link.takes_us(bytes), Event::PacketSent { from, to, number }),
            Err(_) => self.break_connection(sim, from, to, 1_000),
        }
    }

    /// Sends on the messages that a packet completes, and begins the next packet.
    pub(crate) fn packet_sent(&mut self, sim: &mut Sim, from: usize, to: usize, number: u64) {
        if !self.is_current(from, to, number) {
            return;
        }
        let (sender, messages) = self.link_mut(from, to).waiting.end_packet(&mut sim.counts.links);
        for message in messages {
            self.travel(sim, (from, sender), to, message);
        }
        self.flush_link(sim, from, to);
    }

    /// Schedules zero, one or two deliveries of a message that has left its node.
    fn travel(&mut self, sim: &mut Sim, (from, sender): (usize, usize), to: usize, message: PeerMessage) {
        if let PeerMessage::Circuit(circuit) = &message
            && self.link(node_of(circuit.from), node_of(circuit.to)).is_cut
        {
            return;
        }
        let carried = message::carried(&message);
        let content = carried.as_ref().unwrap_or(&message);
        let bytes = if self.counts_bytes {
            message::encoded_len(&message)
        } else {
            0
        };
        let sent = Sent {
            sender,
            channel: Channel::of(content),
            is_answer: message::is_answer(content),
        };
        let now_us = sim.now_us;
        let mut arrivals = self.arrivals(now_us, from, to, sent);
        if let Some(number) = self.open_number(from, to)
            && arrivals.at_us[0].is_none()
            && matches!(content, PeerMessage::PubSub(inner) if matches!(**inner, PubSubMessage::Subscribers { .. }))
        {
            let lost = (number, sender, message.clone());
            self.link_mut(from, to).retransmissions.push(lost);
        }
        let is_pubsub = Channel::of(content) == Channel::PubSub;
        if carried.is_some()
            && let Some(&opened_us) = self.link(from, to).last_us.get(&(sender, Channel::Circuits))
        {
            arrivals.at_us = arrivals.at_us.map(|at| at.map(|at| at.max(opened_us)));
        }
        let traffic = &mut self.link_mut(from, to).traffic;
        traffic.messages += 1;
        traffic.bytes += bytes;
        match self.filters.verdict(&Passing {
            now_us,
            from,
            to,
            message: &message,
        }) {
            Fate::Pass => {}
            Fate::Drop => arrivals = Arrivals::lost(),
            Fate::Delay(us) => arrivals.at_us = arrivals.at_us.map(|at| at.map(|at| at + us)),
            Fate::Repeat(us) => arrivals.at_us[1] = arrivals.at_us[0].map(|at| at + us),
        }
        let kind = message::kind(&message);
        let words = [4, from as u64, to as u64, kind, arrivals.count() as u64];
        sim.record(&words, || {
            let fate = match arrivals.at_us {
                [None, _] => "lost".into(),
                [Some(at), None] => format!("+{} us", at - now_us),
                [Some(at), Some(_)] => format!("+{} us, twice", at - now_us),
            };
            let text = message::text(&message);
            format!("n{} -> n{} {text} ({fate})", from + 1, to + 1)
        });
        let [first, again] = arrivals.at_us;
        let mut earlier = Vec::new();
        if is_pubsub && first.is_some() {
            let lost = &mut self.link_mut(from, to).retransmissions;
            lost.retain(|(number, ..)| *number == arrivals.number);
            earlier.extend(lost.extract_if(.., |(_, worker, _)| *worker == sender));
        }
        let mut arrive = |at_us: u64, message: PeerMessage| {
            let message = Box::new(if self.plan.wire {
                message::through_wire(&message)
            } else {
                message
            });
            let number = arrivals.number;
            sim.at(
                at_us,
                Event::Deliver {
                    from,
                    sender,
                    to,
                    number,
                    message,
                },
            );
        };
        if let Some(at_us) = again {
            arrive(at_us, message.clone());
        }
        if let Some(at_us) = first {
            for (.., lost) in earlier {
                arrive(at_us, lost);
            }
            arrive(at_us, message);
        }
    }

    pub(crate) fn traffic(&self, from: usize, to: usize) -> Traffic {
        self.link(from, to).traffic
    }

    /// Draws the delivery times of a message.
    fn arrivals(&mut self, now_us: u64, from: usize, to: usize, sent: Sent) -> Arrivals {
        let Some(number) = self
            .usable_number(from, to)
            .filter(|_| !self.is_severed(from, to))
        else {
            return Arrivals::lost();
        };
        let plan = &self.plan;
        let rng = &mut self.rng;
        let link = &mut self.links[from * self.nodes + to];
        let mut delay = usual_delay(plan, rng);
        if rng.chance(plan.tail_ppm) {
            delay += rng.below(plan.tail_us);
        }
        if plan.late_answers && sent.is_answer && !rng.one_in(3) {
            let most = rng.below(2_000_000);
            delay += 200_000 + rng.below(most);
        }
        if now_us < link.slow.1 {
            delay += link.slow.0;
        }
        if link.is_cut {
            return Arrivals::lost();
        }
        if link.blocked > 0 {
            if !rng.one_in(plan.held_one_in) {
                return Arrivals::lost();
            }
            delay += rng.below(plan.tail_us * 2);
        } else if rng.chance(plan.drop_ppm) {
            return Arrivals::lost();
        }
        let mut at = now_us + delay;
        if sent.channel != Channel::Consensus || !(plan.reorder || plan.late_answers) {
            let last = link.last_us.entry((sent.sender, sent.channel)).or_default();
            at = at.max(*last);
            *last = at;
        }
        let again = (sent.channel == Channel::Consensus && rng.chance(plan.duplicate_ppm))
            .then(|| at + rng.below(plan.delay_us_max * 4));
        Arrivals {
            number,
            at_us: [Some(at), again],
        }
    }
}

/// What the network needs to know of a message.
#[derive(Clone, Copy, Debug)]
struct Sent {
    /// The sending worker.
    sender: usize,
    channel: Channel,
    is_answer: bool,
}

/// The deliveries of a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Arrivals {
    /// The number of the connection.
    number: u64,
    /// The delivery times of the message and of its duplicate.
    at_us: [Option<u64>; 2],
}

impl Arrivals {
    fn lost() -> Self {
        Self {
            number: 0,
            at_us: [None; 2],
        }
    }

    fn count(&self) -> usize {
        self.at_us.iter().flatten().count()
    }
}

fn usual_delay(plan: &NetPlan, rng: &mut Rng) -> u64 {
    let (low, high) = (plan.delay_us_min, plan.delay_us_max);
    match plan.delays {
        Delays::Uniform => rng.range(low, high),
        Delays::Skewed => low + rng.range_log(1, (high - low).max(1)),
        Delays::Bimodal if rng.one_in(4) => high,
        Delays::Bimodal => low,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONSENSUS: Sent = Sent {
        sender: 0,
        channel: Channel::Consensus,
        is_answer: false,
    };

    fn network() -> Network {
        let plan = NetPlan {
            delay_us_min: 10,
            delay_us_max: 1000,
            delays: Delays::Uniform,
            tail_ppm: 0,
            tail_us: 1,
            drop_ppm: 0,
            duplicate_ppm: 0,
            reorder: false,
            late_answers: false,
            held_one_in: 8,
            wire: false,
            bytes_per_ms: 0,
            queues: Default::default(),
        };
        Network::new(plan, Rng::new(1), 2)
    }

    #[test]
    fn nothing_is_sent_without_a_connection_that_the_sender_knows_and_that_works() {
        let mut network = network();
        let lost = Arrivals::lost();
        assert_eq!(network.arrivals(0, 0, 1, CONSENSUS), lost, "no connection");
        let number = network.connect(0, 1);
        assert_eq!(network.arrivals(0, 0, 1, CONSENSUS), lost, "not yet known");
        network.opened(0, 1, number);
        assert_eq!(network.arrivals(0, 0, 1, CONSENSUS).count(), 1);
        network.connection_mut(1, 0).works = false;
        assert_eq!(network.arrivals(0, 0, 1, CONSENSUS), lost, "broken");
    }

    #[test]
    fn a_channel_keeps_its_order() {
        for delays in [Delays::Uniform, Delays::Skewed, Delays::Bimodal] {
            let mut network = network();
            network.plan.delays = delays;
            let number = network.connect(0, 1);
            network.opened(0, 1, number);
            let mut last = 0;
            for now in 0..200 {
                let sent = Sent {
                    sender: 0,
                    channel: Channel::Requests,
                    is_answer: false,
                };
                let at = network.arrivals(now, 0, 1, sent).at_us[0].unwrap();
                assert!(at >= last && at <= now + 1000);
                last = at;
            }
        }
    }

    #[test]
    fn a_cut_holds_until_it_is_healed_and_a_slow_link_for_its_time() {
        let mut network = network();
        let number = network.connect(0, 1);
        network.opened(0, 1, number);
        network.cut(0, 1, true);
        assert!((0..100).all(|now| network.arrivals(now, 0, 1, CONSENSUS).count() == 0));
        network.cut(0, 1, false);
        network.slow_down(0, 1, 5_000, 1_000);
        assert!(network.arrivals(999, 0, 1, CONSENSUS).at_us[0] > Some(5_999));
        assert!(network.arrivals(10_000, 0, 1, CONSENSUS).at_us[0] <= Some(11_000));
    }
}
