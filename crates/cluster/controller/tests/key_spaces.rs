//! Tests on which stores the controller creates the first shard of an ordered key space, such as `raw`, and
//! that it does so only once.

use quorate_proto::{Answer, CommandError, ControlCommand, KeySpace, ShardHeartbeat};
use quorate_raft::Term;
use quorate_request::Span;
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::{Leadership, StateMachine};

use crate::support::Hosted;
use crate::support::heard::{beat, shard};

const LEADERSHIP: Leadership = Leadership {
    term: Term(7),
    now_us: 0,
};
/// The ids of the cluster's stores.
const ALL: [u64; 3] = [1, 2, 5];
const NOT_YET: Answer = Answer::Error(CommandError::NotHeardYet);

/// Delivers a heartbeat in which `store` reports the shards that it leads.
fn hear(hosted: &mut Hosted, store: u64, shards: &[ShardHeartbeat]) {
    let beat = beat((store, store.into()), 1, 2, shards);
    assert_eq!(hosted.machine.take_heartbeat(LEADERSHIP, &beat), Some(0));
}

/// A controller that has had a heartbeat only from store 1, which leads all shards.
fn warm() -> Hosted {
    let mut hosted = Hosted::registered(1);
    hear(
        &mut hosted,
        1,
        &[shard(0, (0, 0), &ALL, 1), shard(1, (0, 16384), &ALL, 1)],
    );
    hosted
}

/// Asks for the key space `raw`.
fn make(hosted: &mut Hosted) -> Answer {
    let mut command = ControlCommand::MakeKeySpace {
        space: KeySpace::Raw.into(),
        stores: Vec::new(),
    };
    hosted.machine.prepare(LEADERSHIP, &mut command);
    hosted.machine.apply(7, &command, &mut Vec::new())
}

fn region(id: u64, start: &[u8], end: &[u8]) -> ShardHeartbeat {
    ShardHeartbeat {
        span: Span::from_keys(KeySpace::Raw, start, end),
        ..shard(id, (0, 0), &ALL, 2)
    }
}

#[test]
fn it_waits_for_a_majority_and_stores_are_told_until_the_shard_reports() {
    let mut hosted = warm();
    assert_eq!(make(&mut hosted), NOT_YET);
    hear(&mut hosted, 5, &[]);
    assert_eq!([make(&mut hosted), make(&mut hosted)], [Answer::Ok, Answer::Ok]);
    assert_eq!(hosted.newest().shards.len(), 2);
    let first = hosted.machine.first_regions(LEADERSHIP, StoreId(2)).remove(0);
    assert_eq!(
        Vec::from_iter(first.members.iter().map(|(_, store)| store.0)),
        [1, 5, 2]
    );
    hear(&mut hosted, 2, &[region(first.shard.0, b"", b"")]);
    assert_eq!(hosted.machine.first_regions(LEADERSHIP, StoreId(2)), []);
}

#[test]
fn it_does_not_wait_for_the_other_half_of_a_split() {
    let mut hosted = warm();
    hear(&mut hosted, 5, &[shard(1, (0, 100), &ALL, 2)]);
    assert_eq!(make(&mut hosted), Answer::Ok);
}

/// The controller was recovered from a replica that lacked the entry.
#[test]
fn a_forgotten_key_space_is_recorded_and_not_made_again() {
    let mut hosted = warm();
    let regions = [region(20, b"", b"m"), region(30, b"m", b"")];
    hear(&mut hosted, 2, &regions);
    assert_eq!(make(&mut hosted), NOT_YET);
    for _ in 0..2 {
        for command in hosted.machine.commands_due(LEADERSHIP) {
            hosted.machine.apply(7, &command, &mut Vec::new());
        }
    }
    let recorded = [20, 30].map(|id| hosted.newest().shards[&ShardId(id)].span.clone());
    assert_eq!(recorded, regions.map(|region| region.span));
    assert_eq!(make(&mut hosted), Answer::Ok);
    assert_eq!(hosted.machine.commands_due(LEADERSHIP), []);
}
