//! Deciding which shards have lost their majority, when the survivors' view of the membership is outdated (X-15 in
//! `docs/internals/scenarios.md`).

use std::collections::BTreeSet;

use quorate_proto::{
    Answer, CommandError, ControlCommand, ControlQuery, Epoch, FirstState, LossRow, MemberRole,
    PlacementCommand, RECOVERY_STRIDE, ShardHeartbeat, ShardMember, Survivor, decode_losses,
};
use quorate_raft::{Index, ReplicaId, Term};
use quorate_request::Span;
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::{Leadership, RowChanges, StateMachine};

use super::support::heard::{beat, shard};
use super::support::{Hosted, first};

const STORES: std::ops::RangeInclusive<u64> = 1..=7;
const SECOND: u64 = 1_000_000;

/// A controller whose leader gets heartbeats, second by second.
struct Leader {
    hosted: Hosted,
    second: u64,
    /// How long the stores say that they need to report a leaderless replica.
    tells_after_ms: u64,
}

impl Leader {
    fn new() -> Self {
        let mut hosted = Hosted::default();
        let begin = ControlCommand::Bootstrap(FirstState {
            stores: STORES.map(StoreId).collect(),
            ..first(1)
        });
        assert_eq!(hosted.apply(&begin), Answer::Ok);
        for store in STORES {
            hosted.register(store);
        }
        Self {
            hosted,
            second: 0,
            tells_after_ms: 3_500,
        }
    }

    fn leadership(&self) -> Leadership {
        Leadership {
            term: Term(7),
            now_us: self.second * SECOND,
        }
    }

    fn hear(&mut self, store: u64, shards: &[ShardHeartbeat]) {
        let mut beat = beat(
            (store, store.into()),
            2 * self.second + shards.len() as u64,
            1,
            shards,
        );
        beat.store.tells_after_ms = self.tells_after_ms;
        assert_eq!(
            self.hosted.machine.take_heartbeat(self.leadership(), &beat),
            Some(0)
        );
    }

    /// Lets time pass, with heartbeats from all stores but the lost ones, and with these survivor reports.
    fn pass(&mut self, seconds: u64, lost: &[u64], survivors: &[(u64, Survivor)]) {
        for _ in 0..seconds {
            self.second += 1;
            for store in STORES.filter(|store| !lost.contains(store)) {
                self.hear(store, &[]);
            }
            for (store, survivor) in survivors {
                let (leadership, told) = (self.leadership(), vec![survivor.clone()]);
                self.hosted
                    .machine
                    .take_survivors(leadership, StoreId(*store), told);
            }
        }
    }

    fn losses(&self, lost: &[u64]) -> Result<Vec<LossRow>, CommandError> {
        let lost: BTreeSet<StoreId> = lost.iter().copied().map(StoreId).collect();
        match self
            .hosted
            .machine
            .query(self.leadership(), &ControlQuery::Losses { lost })
        {
            Answer::Bulk(bytes) => Ok(decode_losses(&bytes).unwrap()),
            Answer::Error(error) => Err(error),
            answer => panic!("{answer:?}"),
        }
    }
}

/// A shard's report at this `conf_ver`. The first of the stores leads.
fn word(stores: &[u64], conf_ver: u64) -> ShardHeartbeat {
    let mut told = shard(1, (0, 16384), stores, 1);
    told.epoch.conf_ver = conf_ver;
    told
}

/// A replica that has applied the membership of this version, and everything up to `commit`.
fn survivor(own: u64, stores: &[u64], conf_ver: u64, commit: u64) -> Survivor {
    let told = word(stores, conf_ver);
    Survivor {
        shard: ShardId(1),
        replica: ReplicaId(10 + own),
        span: Span::ALL_SLOTS,
        epoch: told.epoch,
        known: told.epoch,
        members: told.members,
        removed: Vec::new(),
        last_replica: ReplicaId(15),
        term: Term(3),
        commit: Index(commit),
        last: Index(commit + 2),
        runs: vec![(Index(1), Term(3))],
        heard: Some(Index(commit)),
        silent_ms: Some(4_000),
        sessions: 0,
        is_unfit: false,
    }
}

/// The survivor, after its store has learned that these members were removed at `conf_ver`.
fn told(survivor: Survivor, conf_ver: u64, removed: &[u64]) -> Survivor {
    let known = Epoch {
        conf_ver,
        ..survivor.known
    };
    Survivor {
        known,
        removed: removed.iter().map(|store| ReplicaId(10 + store)).collect(),
        ..survivor
    }
}

/// The replica that continues, the `conf_ver` that survivors have applied, and the highest known one.
fn goes_on(losses: &[LossRow]) -> (u64, Option<u64>, Option<u64>) {
    let [loss] = losses else {
        panic!("one shard has lost its majority: {losses:?}");
    };
    let recovery = loss.recovery.as_ref().expect("one survives");
    (recovery.store.0, loss.conf_ver, loss.known_conf_ver)
}

/// The shard moved from stores 1, 2 and 3 to 1, 4 and 5, and store 1 has missed that. It believes that 2 and 3 are
/// members, and they are up. But they have erased their replicas, so no leader can be elected.
#[test]
fn x_15_a_survivor_that_lags_behind_the_membership_goes_on() {
    let (lost, lags) = ([4, 5], survivor(1, &[1, 2, 3], 1, 20));
    let mut leader = Leader::new();
    leader.hear(4, &[word(&[4, 1, 5], 9)]);
    leader.pass(12, &lost, &[(1, lags.clone())]);
    assert_eq!(goes_on(&leader.losses(&lost).unwrap()), (1, Some(1), Some(9)));

    // No heartbeat has shown the new members, but stores 2 and 3 remember that they were removed.
    let mut leader = Leader::new();
    let lags = told(lags, 9, &[2, 3]);
    leader.pass(12, &lost, &[(1, lags)]);
    assert_eq!(goes_on(&leader.losses(&lost).unwrap()), (1, Some(1), Some(9)));
}

/// No recovery is offered while a majority of the known membership may be alive, even if some survivors lag.
#[test]
fn x_15_a_shard_with_a_majority_that_lives_is_never_offered() {
    // Nobody knows that 2 and 3 are members no more.
    let mut leader = Leader::new();
    leader.pass(12, &[4, 5], &[(1, survivor(1, &[1, 2, 3], 1, 20))]);
    assert_eq!(leader.losses(&[4, 5]).unwrap(), []);

    // Store 1 lags, and has no majority by what it knows; 3 knows that the two are one, though not what is committed.
    let behind = survivor(1, &[1, 5, 6], 1, 20);
    let ahead = told(survivor(3, &[1, 3, 5], 9, 10), 9, &[]);
    let mut leader = Leader::new();
    leader.pass(12, &[5, 6], &[(1, behind), (3, ahead.clone())]);
    assert_eq!(leader.losses(&[5, 6]).unwrap(), []);

    // It was told of a change and not of its own members' removal.
    let mut leader = Leader::new();
    leader.hear(4, &[word(&[4, 1, 2, 3], 3)]);
    leader.pass(12, &[4], &[(1, told(survivor(1, &[1, 2, 3], 1, 20), 3, &[]))]);
    assert_eq!(leader.losses(&[4]).unwrap(), []);
}

/// The controller does not hear the shard's leader, but its followers do, so they send no survivor reports.
#[test]
fn x_15_a_shard_whose_followers_hear_a_leader_does_not_begin_anew() {
    let mut leader = Leader::new();
    leader.hear(4, &[word(&[4, 1, 2], 3)]);
    leader.pass(12, &[4], &[]);
    assert_eq!(leader.losses(&[4]).unwrap(), []);
    // With one of them gone as well there is no majority.
    leader.pass(12, &[1, 4], &[]);
    let losses = leader.losses(&[1, 4]).unwrap();
    assert_eq!(
        (losses.len(), losses[0].known_conf_ver),
        (1, Some(3)),
        "{losses:?}"
    );
}

/// The leader had left the joint configuration and reported that. The survivors have not heard of it, and cannot elect
/// a leader, since they also need the outgoing half.
#[test]
fn x_15_survivors_of_a_joint_configuration_are_judged_by_both_halves() {
    let joint = |own| {
        let role = |store| match store {
            1 => MemberRole::Voter,
            4 | 5 => MemberRole::Incoming,
            _ => MemberRole::Outgoing,
        };
        let mut survivor = survivor(own, &[1, 2, 3, 4, 5], 8, 20);
        let members = survivor.members.iter_mut();
        members.for_each(|member: &mut ShardMember| member.role = role(member.store.0));
        survivor
    };
    let lost = [2, 3, 4];
    let mut leader = Leader::new();
    leader.hear(4, &[word(&[4, 1, 5], 9)]);
    leader.pass(12, &lost, &[(1, joint(1)), (5, joint(5))]);
    assert_eq!(goes_on(&leader.losses(&lost).unwrap()), (1, Some(8), Some(9)));
    // With one more of the outgoing half both halves could decide.
    let lost = [3, 4];
    let mut leader = Leader::new();
    leader.hear(6, &[]);
    leader.pass(12, &lost, &[(1, joint(1)), (2, joint(2)), (5, joint(5))]);
    assert_eq!(leader.losses(&lost).unwrap(), []);
}

/// A replica that is known to be removed may erase itself at any moment, so it is not chosen, even if it once led.
#[test]
fn x_15_a_replica_that_was_removed_does_not_go_on() {
    let lost = [4, 5];
    let member = told(survivor(1, &[1, 2, 3], 1, 20), 9, &[2, 3]);
    let removed = survivor(2, &[1, 2, 3], 1, 30);
    let mut leader = Leader::new();
    leader.hear(2, &[word(&[2, 1, 3], 1)]);
    leader.pass(12, &lost, &[(1, member), (2, removed)]);
    let losses = leader.losses(&lost).unwrap();
    assert_eq!(goes_on(&losses), (1, Some(1), Some(9)));
    assert_eq!(losses[0].survivors, [StoreId(1)]);
}

/// A leaderless replica is reported after three election timeouts. The stores say how long that is.
#[test]
fn x_15_nothing_is_judged_before_every_store_can_have_told() {
    for (tells_after_ms, seconds) in [(3_500, 10), (25_000, 25)] {
        let mut leader = Leader::new();
        leader.tells_after_ms = tells_after_ms;
        leader.hear(4, &[word(&[4, 1, 5], 9)]);
        leader.hear(5, &[]);
        let told = [(1, survivor(1, &[1, 4, 5], 9, 20))];
        leader.pass(seconds - 1, &[4, 5], &told);
        assert!(leader.losses(&[4, 5]).is_err(), "after {} s", leader.second);
        leader.pass(2, &[4, 5], &told);
        assert_eq!(goes_on(&leader.losses(&[4, 5]).unwrap()).0, 1);
    }
}

/// No heartbeat of the shard has reached this leader, before or after the first recovery.
pub(crate) fn recreate_a_shard_twice() {
    let (mut leader, mut lost) = (Leader::new(), vec![4]);
    let [earlier, later] = [(); 2].map(|()| {
        leader.pass(12, &lost, &[]);
        let recovery = leader.losses(&lost).unwrap().remove(0).recovery.unwrap();
        let command = ControlCommand::Recover {
            lost: lost.iter().copied().map(StoreId).collect(),
            shards: vec![recovery.clone()],
        };
        let answer = leader.hosted.machine.apply(7, &command, &mut RowChanges::new());
        assert_eq!(answer, Answer::Ok);
        lost.push(recovery.store.0);
        recovery
    });
    assert!(
        later.term.0 >= earlier.term.0 + RECOVERY_STRIDE,
        "each recovery has a higher term\n{later:?}"
    );
    assert!(later.epoch.conf_ver > earlier.epoch.conf_ver && later.epoch.version > earlier.epoch.version);
    assert!(later.replica > earlier.last_replica);
}

#[test]
fn a_shard_that_begins_anew_twice_gets_higher_numbers_each_time() {
    recreate_a_shard_twice();
}

/// Shard 1 and shard 20, as a store has them that has missed their merge into shard 30.
fn parts_on(own: u64, stores: &[u64]) -> Vec<(u64, Survivor)> {
    let parts = [
        shard(1, (0, 8192), stores, 2),
        shard(20, (8192, 16384), stores, 2),
    ];
    parts.map(|part| (own, survivor_of(own, part))).into()
}

fn merged(stores: &[u64]) -> ShardHeartbeat {
    shard(30, (0, 16384), stores, 3)
}

fn survivor_of(own: u64, of: ShardHeartbeat) -> Survivor {
    Survivor {
        shard: of.shard,
        replica: ReplicaId(10 * of.shard.0 + own),
        span: of.span,
        epoch: of.epoch,
        known: of.epoch,
        members: of.members,
        last_replica: ReplicaId(10 * of.shard.0 + 9),
        ..survivor(own, &[own], 1, 20)
    }
}

/// The shards that have lost their majority, each with the store on which it continues.
fn continuing(losses: &[LossRow]) -> Vec<(u64, Option<u64>)> {
    let store = |loss: &LossRow| loss.recovery.as_ref().map(|recovery| recovery.store.0);
    losses.iter().map(|loss| (loss.shard.0, store(loss))).collect()
}

#[test]
fn a_merged_shard_that_has_a_survivor_continues_in_place_of_its_parts() {
    let (stores, lost) = ([1, 2, 4, 5, 6], [4, 5, 6]);
    let mut survivors = parts_on(1, &stores);
    survivors.push((2, survivor_of(2, merged(&stores))));
    let mut leader = Leader::new();
    leader.pass(12, &lost, &survivors);
    assert_eq!(continuing(&leader.losses(&lost).unwrap()), [(30, Some(2))]);
}

/// Their data is older, but the merged shard would begin empty.
#[test]
fn the_parts_of_a_merged_shard_continue_if_nothing_else_is_left() {
    let (stores, lost) = ([4, 1, 5], [4, 5]);
    let mut leader = Leader::new();
    let recorded = leader
        .hosted
        .apply(&ControlCommand::Place(PlacementCommand::Merge {
            shard: ShardId(30),
            span: Span::ALL_SLOTS,
        }));
    assert!(!matches!(recorded, Answer::Error(_)), "{recorded:?}");
    leader.hear(4, &[merged(&stores)]);
    leader.pass(12, &lost, &parts_on(1, &stores));
    assert_eq!(
        continuing(&leader.losses(&lost).unwrap()),
        [(1, Some(1)), (20, Some(1))]
    );
}

/// The config still has shard 1, of which no store has a replica.
#[test]
fn a_shard_that_a_merge_has_ended_is_not_lost() {
    let mut leader = Leader::new();
    leader.hear(1, &[merged(&[1, 2, 3])]);
    leader.pass(12, &[4, 5], &[]);
    assert_eq!(leader.losses(&[4, 5]).unwrap(), []);
}
