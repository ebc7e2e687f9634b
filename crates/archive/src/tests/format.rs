//! The golden bytes of the objects, and a fuzzer of their decoders.

use bytes::Bytes;
use quorate_random::Rng;

use super::CLUSTER;
use crate::format::{Link, Stored, decode_identity, encode_identity, seal};
use crate::{Checkpoint, Error, Piece, Settings};

const IDENTITY: &str = "515254410101070000000000000000000000000000000a67f46413559c63";
const CHECKPOINT: &str = "51525441010307000000000000000000000000000000\
    03000000000000000400000000000000050000000000000006000000000000000700000000000000\
    a78c931393a045c7";
const PIECE: &str = "51525441010207000000000000000000000000000000\
    0300000000000000040000000000000005000000000000000600000000000000\
    0700000000000000080000000000000001000000000000003500000000000000\
    bf010000007328000000616202001160616200000000\
    063c49b8ba79fc8e";
/// Without its checksum.
const PIECE_WITH_SETTINGS: &str = "51525441020207000000000000000000000000000000\
    0300000000000000040000000000000005000000000000000600000000000000\
    070000000000000008000000000000000100000000000000\
    050000000000000009000000000000000a000000000000000b000000000000000c000000000000003500000000000000\
    bf010000007328000000616202001160616200000000";

fn checkpoint() -> Checkpoint {
    Checkpoint {
        first: 3,
        whole: 4,
        from_ms: 5,
        bytes: 6,
        end_offset: 7,
    }
}

fn piece() -> (Stored, Bytes) {
    let piece = Piece {
        number: 3,
        time_ms: 4,
        records: vec![Bytes::from("ab".repeat(20)), Bytes::new()],
        state: Bytes::from("s"),
    };
    let link = Link {
        writer: 5,
        previous: 6,
        offset: 7,
        written_ms: 8,
        is_closing: true,
        ..Link::default()
    };
    Stored::encode(CLUSTER, piece, link).unwrap()
}

fn objects() -> [Bytes; 3] {
    [encode_identity(CLUSTER), checkpoint().encode(CLUSTER), piece().1]
}

/// The errors of the three decoders.
fn errors(object: &Bytes) -> [Option<Error>; 3] {
    [
        decode_identity(object).err(),
        Checkpoint::decode(CLUSTER, 3, object).err(),
        Stored::decode(CLUSTER, 3, object).err(),
    ]
}

#[test]
fn objects_have_their_golden_bytes() {
    let hex = |object: Bytes| format!("{object:x}");
    assert_eq!(objects().map(hex), [IDENTITY, CHECKPOINT, PIECE]);
    let [identity, of_checkpoint, of_piece] = objects();
    assert_eq!(decode_identity(&identity), Ok(CLUSTER));
    assert_eq!(Checkpoint::decode(CLUSTER, 3, &of_checkpoint), Ok(checkpoint()));
    assert_eq!(Stored::decode(CLUSTER, 3, &of_piece), Ok(piece().0));
}

#[test]
fn a_piece_with_settings_has_its_golden_bytes() {
    let Stored { piece, mut link, .. } = piece().0;
    link.settings = Some(Settings {
        retention_ms: 9,
        interval_ms: 10,
        has_users: true,
        is_single_mode: false,
    });
    (link.clocks_differ, link.user_changes, link.archive_id) = (true, Some(11), 12);
    let (stored, object) = Stored::encode(CLUSTER, piece, link).unwrap();
    assert_eq!(
        format!("{:x}", object.slice(..object.len() - 8)),
        PIECE_WITH_SETTINGS
    );
    assert_eq!(Stored::decode(CLUSTER, 3, &object), Ok(stored));
}

#[test]
fn every_flipped_bit_and_every_truncation_is_damage() {
    let is_damaged = |object: Bytes| {
        errors(&object)
            .iter()
            .all(|error| error.as_ref().is_some_and(Error::is_loss))
    };
    for object in objects() {
        for bit in 0..object.len() * 8 {
            let mut flipped = object.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(
                is_damaged(flipped.into()) && is_damaged(object.slice(..bit / 8)),
                "bit {bit}"
            );
        }
    }
}

#[test]
fn a_later_version_is_not_mistaken_for_damage() {
    let mut object = piece().1.to_vec();
    object.truncate(object.len() - 8);
    object[4] = 3;
    let error = Stored::decode(CLUSTER, 3, &seal(object).0).unwrap_err();
    assert!(matches!(error, Error::Version { version: 3, .. }));
}

#[test]
fn nonsense_with_a_right_checksum_is_refused_or_stays_small() {
    let (mut random, objects) = (Rng::new(1), objects());
    let (mut accepted, mut refused) = (0, 0);
    for _ in 0..20_000 {
        let mut object = random.pick(&objects).to_vec();
        object.truncate(object.len() - 8);
        for _ in 0..=random.below(3) {
            let (at, byte) = (
                random.below(object.len() as u64) as usize,
                random.next_u64() as u8,
            );
            match random.below(4) {
                0 => object.insert(at, byte),
                1 => object.truncate(at + 1),
                _ => object[at] = byte,
            }
        }
        let object = seal(object).0;
        refused += errors(&object).iter().flatten().count();
        if let Ok(stored) = Stored::decode(CLUSTER, 3, &object) {
            assert!(stored.piece.records.concat().len() <= 255 * object.len());
            accepted += 1;
        }
    }
    assert!(
        accepted > 100 && refused > 40_000,
        "{accepted} accepted, {refused} refused"
    );
}
