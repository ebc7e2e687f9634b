//! Long messages: other messages are interleaved with their pieces, required orders are kept, and older peers get them
//! in one frame.

use quorate_proto::PeerMessage;
use quorate_storage::StoreId;
use quorate_transport::Channel;

use crate::common::{Net, append, by_hand, frame, heartbeat, response, set};

const LONG: usize = 24 << 20;

/// Sends all of them in one turn; the numbers of the messages as they arrive.
fn arrivals(sent: &[PeerMessage]) -> Vec<usize> {
    let mut net = Net::default();
    net.add(1);
    net.add(2);
    net.until_up(&[1, 2]);
    for message in sent {
        assert!(net.node(1).send(2, Channel::Raft, message));
    }
    let mut got = vec![];
    net.until("everything", |net| {
        for (_, message) in net.node(2).messages() {
            let number = sent.iter().position(|sent| *sent == message);
            got.push(number.expect("as it was sent"));
        }
        got.len() == sent.len()
    });
    assert_eq!(net.node(1).peers.pending_bytes(StoreId(2), Channel::Raft), 0);
    got
}

#[test]
fn short_messages_go_between_the_pieces_of_long_ones() {
    let got = arrivals(&[
        append(1, 1, LONG),
        set(7, 1, false, LONG),
        response(9, LONG),
        heartbeat(1),
        append(2, 1, 10),
        set(8, 1, false, 10),
        response(10, 10),
    ]);
    assert_eq!(got[..4], [3, 4, 5, 6], "{got:?}");
}

#[test]
fn appends_of_a_shard_and_requests_of_a_connection_keep_their_order() {
    let got = arrivals(&[
        append(1, 1, LONG),
        set(7, 1, false, LONG),
        append(1, 2, 10),
        set(8, 1, true, 10),
        append(1, 3, 1 << 20),
        append(1, 4, 10),
        set(9, 1, true, 1 << 20),
    ]);
    let of = |numbers: &[usize]| -> Vec<usize> {
        let of = got.iter().filter(|number| numbers.contains(number));
        of.copied().collect()
    };
    assert_eq!(of(&[0, 2, 4, 5]), [0, 2, 4, 5], "appends: {got:?}");
    assert_eq!(of(&[1, 3, 6]), [1, 3, 6], "requests: {got:?}");
}

/// What comes while a long message is already under way does not wait for it either.
#[test]
fn a_heartbeat_overtakes_what_is_under_way() {
    let mut net = Net::default();
    net.add(1);
    net.add(2);
    net.until_up(&[1, 2]);
    assert!(net.node(1).send(2, Channel::Raft, &append(1, 1, 60 << 20)));
    net.rounds(2);
    assert!(
        net.node(1).peers.pending_bytes(StoreId(2), Channel::Raft) > 1 << 20,
        "it was sent in a turn"
    );
    assert!(net.node(1).send(2, Channel::Raft, &heartbeat(1)));
    let mut got = vec![];
    net.until("both", |net| {
        got.extend(net.node(2).messages());
        got.len() == 2
    });
    assert!(got[0].1 == heartbeat(1), "behind 60 MiB");
    assert_eq!(net.node(2).downs(1), 0);
}

/// A piece as the format's page draws it.
fn piece(id: u32, left: u32, bytes: &[u8]) -> Vec<u8> {
    let mut payload = id.to_le_bytes().to_vec();
    payload.extend_from_slice(&left.to_le_bytes());
    payload.extend_from_slice(bytes);
    let mut header = (payload.len() as u32 | 1 << 31).to_le_bytes().to_vec();
    header.extend_from_slice(&crc32c::crc32c(&payload).to_le_bytes());
    let own = crc32c::crc32c(&header);
    header.extend_from_slice(&own.to_le_bytes());
    [header, payload].concat()
}

#[test]
fn pieces_by_hand_are_put_together() {
    let mut net = Net::default();
    let mut peer = by_hand(&mut net, (19, 19));
    let (long, mut bytes, mut short) = (response(4, 1000), vec![], vec![]);
    long.encode(&mut bytes);
    response(5, 1).encode(&mut short);
    let left = (bytes.len() - 400) as u32;
    peer.write(&piece(77, left, &bytes[..400]));
    peer.write(&frame(&short));
    peer.write(&piece(77, 0, &bytes[400..]));
    let mut got = vec![];
    net.until("both", |net| {
        got.extend(net.node(1).messages());
        got.len() == 2
    });
    assert_eq!(got, [(2, response(5, 1)), (2, long)]);
}

#[test]
fn damaged_and_impossible_pieces_break_the_connection() {
    let mut damaged = piece(1, 10, &[1; 20]);
    damaged[20] ^= 1;
    let endless: Vec<u8> = (0..100).flat_map(|id| piece(id, 60 << 20, &[0])).collect();
    let skipped = [piece(1, 100, &[1; 20]), piece(1, 70, &[1; 20])].concat();
    let no_message = piece(1, 0, &[255; 20]);
    let too_long = piece(1, 64 << 20, &[1; 20]);
    for (what, bytes) in [
        ("damaged", damaged),
        ("endless", endless),
        ("skipped", skipped),
        ("no message", no_message),
        ("too long", too_long),
    ] {
        let mut net = Net::default();
        let mut peer = by_hand(&mut net, (19, 19));
        peer.write(&bytes);
        net.until(what, |net| net.node(1).downs(2) == 1);
        assert_eq!(net.node(1).messages(), [], "{what}");
    }
}
