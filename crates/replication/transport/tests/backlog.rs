//! What waits for a link that is slower than its senders: in which order it goes, what is dropped, and what is reported.
//! These tests use the two ends of a connection without a socket between them.

use std::io::{self, ErrorKind, Write};

use bytes::Bytes;
use quorate_proto::{
    Answer, CircuitBody, CircuitMessage, ClientsMessage, Outcome, PeerMessage, PubSubMessage, Response,
    Topic, TopicKind, Unsent,
};
use quorate_raft::MessageBody;
use quorate_random::Rng;
use quorate_storage::{ShardId, StoreId};
use quorate_transport::{
    Class, FRAME_BYTES_MAX_DEFAULT, Inbox, Order, Outbox, PeerCodec, PeerStats, Pushed, QueueLimits,
};

use crate::common::{append, heartbeat, response, set};

const PIECE: usize = 4_000;
const LIMITS: QueueLimits = QueueLimits {
    short_bytes: 200,
    piece_bytes: PIECE,
    backlog_bytes: 1 << 30,
};
const PEER: StoreId = StoreId(2);

/// A socket that takes as many bytes as it has room for.
#[derive(Default)]
struct Socket {
    taken: Vec<u8>,
    room: usize,
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = self.room.min(bytes.len());
        if taken == 0 {
            return Err(ErrorKind::WouldBlock.into());
        }
        self.room -= taken;
        self.taken.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Link {
    outbox: Outbox,
    inbox: Inbox,
    frame_bytes_max: usize,
    stats: PeerStats,
}

impl Link {
    fn new(limits: QueueLimits) -> Self {
        Self::with_frames_of(FRAME_BYTES_MAX_DEFAULT, limits)
    }

    fn with_frames_of(frame_bytes_max: usize, limits: QueueLimits) -> Self {
        Self {
            outbox: Outbox::new(frame_bytes_max, limits),
            inbox: Inbox::default(),
            frame_bytes_max,
            stats: PeerStats::default(),
        }
    }

    fn push(&mut self, message: &PeerMessage) -> Pushed {
        self.outbox.push(message)
    }

    /// Lets so many bytes cross, and returns the messages that they complete.
    fn carry(&mut self, room: usize) -> Vec<PeerMessage> {
        let mut socket = Socket {
            room,
            ..Socket::default()
        };
        self.outbox.unblock();
        while self.outbox.write_to(&mut socket).unwrap() > 0 {}
        let (mut bytes, mut got) = (&socket.taken[..], Vec::new());
        while !bytes.is_empty() {
            self.inbox.read_from(&mut bytes, 0).unwrap();
        }
        let take = |message| got.push(message);
        (self.inbox)
            .take_messages(self.frame_bytes_max, &mut self.stats, take)
            .unwrap();
        got
    }

    fn unsent(&mut self) -> Vec<(StoreId, Unsent)> {
        let mut unsent = Vec::new();
        self.outbox.take_unsent(PEER, &mut unsent);
        unsent.sort();
        unsent
    }
}

fn refusal(id: u64) -> PeerMessage {
    let outcome = Outcome::TooLong(1);
    PeerMessage::Response(Response { id, outcome })
}

fn on_circuit(from: u64, to: u64, inner: &PeerMessage) -> PeerMessage {
    let mut bytes = Vec::new();
    inner.encode(&mut bytes);
    PeerMessage::Circuit(Box::new(CircuitMessage {
        from: StoreId(from),
        to: StoreId(to),
        circuit: 9,
        body: CircuitBody::Data {
            order: inner.handling().order,
            is_bulk: false,
            message: bytes.into(),
        },
    }))
}

#[test]
fn the_messages_of_a_turn_are_one_frame_while_the_socket_keeps_up() {
    let mut link = Link::new(QueueLimits::default());
    let sent = [set(1, 1, false, 30_000), append(1, 1, 60_000), heartbeat(1)];
    assert!(sent.iter().all(|message| link.push(message) == Pushed::Framed));
    assert!(link.carry(usize::MAX) == sent);
    assert_eq!((link.stats.frames_in, link.outbox.pending()), (1, 0));
}

#[test]
fn a_message_that_no_longer_fits_starts_a_frame_and_one_that_never_fits_is_refused() {
    let mut link = Link::with_frames_of(100, QueueLimits::default());
    // A response has five bytes besides its value.
    let sent = [60, 40, 5, 95, 100].map(|length| response(1, length - 5));
    for message in &sent {
        assert_eq!(link.push(&response(1, 96)), Pushed::TooLong(101));
        link.push(message);
    }
    assert_eq!(link.carry(usize::MAX), sent);
    assert_eq!(link.stats.frames_in, 3);
}

#[test]
fn whatever_the_mix_and_the_pace_each_message_arrives_once_and_in_its_order() {
    for seed in 0..40 {
        let (mut rng, mut link) = (Rng::new(seed), Link::new(LIMITS));
        let (mut sent, mut got) = (Vec::new(), Vec::new());
        let (pace, length_max) = (rng.range_log(50, 20_000), rng.range_log(150, 60_000));
        for id in 1..=400 {
            let (shard, length) = (rng.below(12), rng.range_log(1, length_max) as usize);
            let message = match rng.below(6) {
                0 => heartbeat(id),
                1 => refusal(id),
                2 => response(id, length),
                3 => append(shard, id, length),
                _ => set(id, shard, rng.one_in(2), length),
            };
            let message = if rng.one_in(8) {
                on_circuit(1, 3, &message)
            } else {
                message
            };
            assert_ne!(link.push(&message), Pushed::Dropped);
            sent.push((message, length));
            if rng.one_in(4) {
                got.extend(link.carry(rng.below(pace) as usize));
            }
        }
        got.extend(link.carry(usize::MAX));
        assert_eq!(got.len(), sent.len(), "seed {seed}");
        let arrival = |(message, length): &(PeerMessage, usize)| {
            let at = got.iter().position(|got| got == message);
            (at.expect("as it was sent"), message.handling(), *length)
        };
        let arrivals = Vec::from_iter(sent.iter().map(arrival));
        for (nth, (at, first, length)) in arrivals.iter().enumerate() {
            for (_, later, _) in arrivals[nth..].iter().filter(|(other, ..)| other < at) {
                let follows = matches!(
                    (first.order, later.order),
                    (Order::Before(a) | Order::Behind(a), Order::Behind(b)) if a == b
                );
                let is_short = first.class == Class::Short
                    || *length < LIMITS.short_bytes / 2 && !matches!(first.order, Order::Behind(_));
                assert!(
                    !follows && first.class != Class::Control && (!is_short || later.class == Class::Control),
                    "seed {seed}: {later:?} has overtaken {first:?}"
                );
            }
        }
    }
}

#[test]
fn heartbeats_and_short_messages_pass_a_backlog_of_medium_ones() {
    let mut link = Link::new(LIMITS);
    for id in 0..1_000 {
        link.push(&set(id, 1, id % 2 == 0, PIECE / 4));
    }
    link.carry(10 * PIECE);
    let urgent = [
        heartbeat(1),
        set(2_000, 1, false, 10),
        response(5, 10),
        append(1, 1, 10),
    ];
    urgent.iter().for_each(|message| _ = link.push(message));
    let got = link.carry(3 * PIECE);
    assert!(urgent.iter().all(|message| got.contains(message)));
}

#[test]
fn heartbeats_pass_a_flood_of_short_messages_which_does_not_starve_the_streams() {
    let mut link = Link::new(LIMITS);
    let long = append(1, 1, 5 * PIECE);
    link.push(&long);
    for id in 0..10_000 {
        link.push(&response(id, 100));
    }
    link.carry(PIECE);
    link.push(&heartbeat(1));
    assert!(link.carry(4 * PIECE).contains(&heartbeat(1)));
    assert!(link.carry(12 * PIECE).contains(&long));
}

#[test]
fn streams_get_equal_bytes_whatever_the_length_of_their_messages() {
    let mut link = Link::new(LIMITS);
    let lengths = [PIECE / 10, PIECE * 2 / 5, PIECE * 3 / 4, PIECE * 5 / 2];
    for (shard, length) in (0..).zip(lengths) {
        for index in 1..=(200 * PIECE / length) as u64 {
            link.push(&append(shard, index, length));
        }
    }
    let mut bytes = [0; 4];
    for message in link.carry(400 * PIECE) {
        let Some(Unsent::Append(ShardId(shard))) = message.unsent() else {
            panic!("not sent: {message:?}");
        };
        bytes[shard as usize] += lengths[shard as usize];
    }
    assert!(
        bytes
            .iter()
            .all(|bytes| (80 * PIECE..120 * PIECE).contains(bytes)),
        "{bytes:?}"
    );
}

#[test]
fn shorter_messages_do_not_wait_for_the_end_of_many_long_ones() {
    let mut link = Link::new(LIMITS);
    for shard in 0..30 {
        link.push(&append(shard, 1, 200 * PIECE));
    }
    link.carry(20 * PIECE);
    let shorter = [PIECE * 3 / 4, 2 * PIECE, 10 * PIECE].map(|length| append(length as u64, 1, length));
    shorter.iter().for_each(|message| _ = link.push(message));
    assert!(link.carry(100 * PIECE) == shorter);
    assert_eq!(link.carry(usize::MAX).len(), 30);
}

#[test]
fn a_stream_of_long_messages_does_not_keep_its_place_from_one_that_waits() {
    let mut link = Link::new(LIMITS);
    for shard in 0..12 {
        (1..=5).for_each(|index| _ = link.push(&append(shard, index, PIECE * 5 / 2)));
    }
    let got = link.carry(usize::MAX);
    let firsts = Vec::from_iter((0..12).map(|shard| append(shard, 1, PIECE * 5 / 2)));
    assert!(got[..12] == firsts);
}

#[test]
fn a_waiting_message_shares_its_values_with_the_sender() {
    let mut link = Link::new(QueueLimits::default());
    link.push(&response(1, 1 << 20));
    let value = Bytes::from(vec![7; 30_000]);
    let outcome = Outcome::Done(Answer::Page {
        next: None,
        keys: vec![value.clone(), "short".into(), value.clone()],
        count: 3,
    });
    let message = PeerMessage::Response(Response { id: 2, outcome });
    let mut bytes = Vec::new();
    message.encode(&mut bytes);
    assert_eq!(link.push(&message), Pushed::Queued);
    drop(message);
    assert!(!value.is_unique(), "it was copied");
    assert!(
        link.carry(usize::MAX)
            .contains(&PeerMessage::decode(bytes.into()).unwrap())
    );
    assert!(value.is_unique(), "it is still held");
}

#[test]
fn a_repeated_append_is_dropped_while_the_first_waits() {
    let mut link = Link::new(LIMITS);
    let probe = append(1, 7, 10 * PIECE);
    let mut empty = append(1, 8, 0);
    if let PeerMessage::Raft(envelope) = &mut empty
        && let MessageBody::Append { entries, .. } = &mut envelope.message.body
    {
        entries.clear();
    }
    assert_eq!(link.push(&probe), Pushed::Queued);
    link.carry(5 * PIECE);
    assert_eq!(link.push(&probe), Pushed::Dropped);
    for other in [append(2, 7, 10 * PIECE), empty, append(1, 8, 10)] {
        assert_eq!(link.push(&other), Pushed::Queued);
    }
    assert_eq!(link.carry(usize::MAX).len(), 4);
    assert_eq!(
        link.push(&probe),
        Pushed::Queued,
        "the first may have been refused"
    );
}

#[test]
fn beyond_the_limit_only_recoverable_messages_of_long_streams_are_dropped() {
    let backlog_bytes = 100 * PIECE;
    let mut link = Link::new(QueueLimits {
        backlog_bytes,
        ..LIMITS
    });
    let changed = |number| {
        PeerMessage::PubSub(Box::new(PubSubMessage::Changed {
            worker: 0,
            number,
            entries: None,
        }))
    };
    for index in 1..=10_000 {
        for message in [append(1, index, PIECE), append(2, index, 100), changed(index)] {
            link.push(&message);
        }
    }
    assert!(
        link.outbox.pending() < 2 * backlog_bytes,
        "{}",
        link.outbox.pending()
    );
    assert_eq!(link.push(&changed(0)), Pushed::Dropped);
    let topic = Topic {
        kind: TopicKind::Channel,
        name: "news".into(),
    };
    let kept = [
        PeerMessage::PubSub(Box::new(PubSubMessage::Subscribers { topic, count: 1 })),
        append(3, 1, PIECE),
        append(3, 2, PIECE),
        append(4, 1, 2 * backlog_bytes),
        heartbeat(1),
        set(1, 1, true, backlog_bytes),
        set(2, 1, true, backlog_bytes),
        response(3, backlog_bytes),
        response(4, backlog_bytes),
    ];
    assert!(kept.iter().all(|message| link.push(message) == Pushed::Queued));
    let mut got = link.carry(50 * PIECE);
    assert_eq!(
        link.push(&append(1, 10_001, 10)),
        Pushed::Dropped,
        "it follows a gap"
    );
    got.extend(link.carry(usize::MAX));
    assert!(kept.iter().all(|message| got.contains(message)));
    assert_eq!(link.push(&append(1, 10_001, PIECE)), Pushed::Queued);
}

#[test]
fn heartbeats_and_lines_for_monitors_do_not_pile_up_on_a_link_that_stands_still() {
    let backlog_bytes = 100 * PIECE;
    let feed = PeerMessage::Clients(Box::new(ClientsMessage::Feed(vec![b'x'; PIECE].into())));
    for message in [heartbeat(1), feed] {
        let mut link = Link::new(QueueLimits {
            backlog_bytes,
            ..LIMITS
        });
        (0..100_000).for_each(|_| _ = link.push(&message));
        assert!(
            link.outbox.pending() < backlog_bytes / 3,
            "{}",
            link.outbox.pending()
        );
    }
}

#[test]
fn waiting_messages_are_reported_while_the_link_moves() {
    let mut link = Link::new(LIMITS);
    for message in [
        set(1, 1, false, 20 * PIECE),
        set(2, 1, true, 1),
        response(3, 20 * PIECE),
        append(4, 1, 20 * PIECE),
        append(4, 2, 1),
        on_circuit(1, 3, &set(5, 7, false, 20 * PIECE)),
        on_circuit(3, PEER.0, &set(6, 7, false, 20 * PIECE)),
        refusal(7),
    ] {
        link.push(&message);
    }
    link.carry(0);
    assert_eq!(link.unsent(), [], "nothing has moved yet");
    link.carry(10 * PIECE);
    let expected = [
        (PEER, Unsent::Request(1)),
        (PEER, Unsent::Request(2)),
        (PEER, Unsent::Response(3)),
        (PEER, Unsent::Append(ShardId(4))),
        (StoreId(3), Unsent::Request(5)),
    ];
    assert_eq!(link.unsent(), expected);
    assert_eq!(link.unsent(), [], "nothing has moved since");
    link.carry(usize::MAX);
    assert_eq!(link.unsent(), []);
}
