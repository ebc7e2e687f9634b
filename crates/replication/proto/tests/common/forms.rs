//! A table of all top-level encodings, each with a name, a generator and a decode-then-encode function.

use bytes::Bytes;
use quorate_proto::ordered::OrderedPiece;
use quorate_proto::*;

use super::Gen;
use super::ordered::{MESSAGES, PIECES, TIKV_TRANSACTIONS};

/// One encoding: `generate` makes the bytes of a random value, and `again` decodes bytes and re-encodes them.
pub(crate) struct Form {
    pub(crate) name: &'static str,
    pub(crate) generate: fn(&mut Gen) -> Vec<u8>,
    pub(crate) again: fn(&Bytes) -> Result<Vec<u8>, DecodeError>,
}

fn encoded<T: ?Sized>(encode: impl FnOnce(&mut Vec<u8>, &T), value: &T) -> Vec<u8> {
    let mut out = Vec::new();
    encode(&mut out, value);
    out
}

fn command(g: &mut Gen, op: Op) -> Vec<u8> {
    let behind_ms = g.option(Gen::u64);
    let command = Command {
        op,
        behind_ms,
        ..g.command(0)
    };
    command.encode_to_bytes().to_vec()
}

fn command_again(bytes: &Bytes) -> Result<Vec<u8>, DecodeError> {
    Command::decode(bytes).map(|command| command.encode_to_bytes().to_vec())
}

fn peer(message: &PeerMessage) -> Vec<u8> {
    encoded(|out, message: &PeerMessage| message.encode(out), message)
}

fn peer_again(bytes: &Bytes) -> Result<Vec<u8>, DecodeError> {
    PeerMessage::decode(bytes.clone()).map(|message| peer(&message))
}

fn node(message: &NodeMessage) -> Vec<u8> {
    encoded(|out, message: &NodeMessage| message.encode(out), message)
}

pub(crate) fn piece(piece: &OrderedPiece) -> Vec<u8> {
    encoded(|out, piece: &OrderedPiece| piece.encode(out), piece)
}

/// A value that is stored by itself.
macro_rules! stored {
    ($name:literal, $value:ident, $encode:ident, $decode:ident) => {
        Form {
            name: $name,
            generate: |g| encoded($encode, &g.$value()),
            again: |bytes| $decode(bytes).map(|value| encoded($encode, &value)),
        }
    };
}

/// An answer of the controller's: a list of rows.
macro_rules! answer {
    ($name:literal, $row:ident, $encode:ident, $decode:ident) => {
        Form {
            name: $name,
            generate: |g| $encode(&g.list(Gen::$row)).to_vec(),
            again: |bytes| $decode(bytes).map(|rows| $encode(&rows).to_vec()),
        }
    };
}

/// A value that encodes itself, such as a row of the session table.
macro_rules! row {
    ($name:literal, $type:ident, $value:ident) => {
        Form {
            name: $name,
            generate: |g| g.$value().encode(),
            again: |bytes| $type::decode(bytes).map(|row| row.encode()),
        }
    };
}

/// All encodings.
pub(crate) const FORMS: &[Form] = &[
    Form {
        name: "command",
        generate: |g| {
            let kind = g.next();
            let op = g.op(kind);
            command(g, op)
        },
        again: command_again,
    },
    Form {
        name: "command of the controller",
        generate: |g| {
            let kind = g.next();
            let op = Op::Control(Box::new(g.control_command(kind)));
            command(g, op)
        },
        again: command_again,
    },
    Form {
        name: "peer message",
        generate: |g| peer(&g.peer_message()),
        again: peer_again,
    },
    Form {
        name: "recovery message",
        generate: |g| {
            let kind = g.next();
            peer(&g.recovery_message(kind))
        },
        again: peer_again,
    },
    Form {
        name: "query of the controller",
        generate: |g| {
            let kind = g.next();
            let query = Query::Control(g.control_query(kind));
            peer(&g.request(ForwardBody::Read(query)))
        },
        again: peer_again,
    },
    Form {
        name: "effects of a script",
        generate: |g| {
            let op = g.ran();
            command(g, op)
        },
        again: command_again,
    },
    Form {
        name: "message of waits and subscriptions",
        generate: |g| {
            let kind = g.next();
            peer(&g.queue_message(kind))
        },
        again: peer_again,
    },
    Form {
        name: "node message",
        generate: |g| {
            let kind = g.next();
            node(&g.node_message(kind))
        },
        again: |bytes| NodeMessage::decode(bytes.clone()).map(|message| node(&message)),
    },
    stored!("configuration", conf_state, encode_conf_state, decode_conf_state),
    stored!(
        "membership change",
        conf_change,
        encode_conf_change,
        decode_conf_change
    ),
    stored!(
        "snapshot position",
        snapshot_meta,
        encode_snapshot_meta,
        decode_snapshot_meta
    ),
    stored!("entry", entry, encode_entry, decode_entry),
    stored!("payload", payload, encode_payload, decode_payload),
    stored!("membership", membership, encode_membership, decode_membership),
    stored!(
        "shard description",
        shard_info,
        encode_shard_info,
        decode_shard_info
    ),
    stored!("recovery", recovery, encode_recovery, decode_recovery),
    stored!("epoch", epoch, encode_epoch, decode_epoch),
    stored!("admission", admission, encode_admission, decode_admission),
    stored!("config", config, encode_config, decode_config),
    stored!("change of a config", delta, encode_delta, decode_delta),
    stored!("first state", first_state, encode_first_state, decode_first_state),
    stored!(
        "store record",
        store_record,
        encode_store_record,
        decode_store_record
    ),
    stored!("store's service", service, encode_service, decode_service),
    answer!("stores", store_row, encode_store_rows, decode_store_rows),
    answer!("shards", shard_row, encode_shards, decode_shards),
    answer!("plan", planned_move, encode_plan, decode_plan),
    answer!("moves", move_row, encode_moves, decode_moves),
    answer!("losses", loss, encode_losses, decode_losses),
    row!("session row", SessionRow, session_row),
    row!("answer row", AnswerRow, answer_row),
    row!("session totals", SessionTotals, session_totals),
    Form {
        name: "message of ordered keys",
        generate: |g| {
            let kind = g.below(MESSAGES as u64) as usize;
            peer(&g.ordered_message(kind))
        },
        again: peer_again,
    },
    Form {
        name: "message of TiKV's transactions",
        generate: |g| peer(&TIKV_TRANSACTIONS[g.below(TIKV_TRANSACTIONS.len() as u64) as usize](g)),
        again: peer_again,
    },
    Form {
        name: "ordered piece of a backup",
        generate: |g| piece(&PIECES[g.below(PIECES.len() as u64) as usize](g)),
        again: |bytes| OrderedPiece::decode(bytes).map(|value| piece(&value)),
    },
    stored!(
        "first region",
        first_region,
        encode_first_region,
        decode_first_region
    ),
    stored!("safe point", safe_point, encode_safe_point, decode_safe_point),
    Form {
        name: "message of a batch",
        generate: |g| {
            let kind = g.next();
            peer(&g.lock_message(kind))
        },
        again: peer_again,
    },
    Form {
        name: "message to the coordinator",
        generate: |g| {
            let kind = g.next();
            peer(&g.coordinator_message(kind))
        },
        again: peer_again,
    },
    row!("prepared row", Prepare, prepare),
    row!("answer to a hold", LockedSlots, held),
    row!("answer to a hold, with the clock", TimedLockedSlots, timed_held),
    row!("answer to a look", OptimisticAnswer, looked),
];
