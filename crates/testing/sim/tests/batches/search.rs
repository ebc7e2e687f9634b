//! Search indexes, crossed with transactions, scripts, splits, merges and upgrades (rules IX in `docs/internals/rules.md`).
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and
//! `COORDINATOR` runs cross-shard transactions. In a command, `~` is a space within a word.

use quorate_proto::{CLUSTER_VERSION_MAX, CLUSTER_VERSION_MIN, ForwardBody, Manage, PeerMessage, Query};
use quorate_sim::script::{BatchStep, Passing};
use quorate_sim::{SECOND, Setup, UpgradePlan, Violation};
use quorate_storage::ShardId;

use super::Played;
use super::stage::{A, B, COORDINATOR, SHARD_B, Stage, asks, expect};

scenes! {
    a_search_sees_all_of_a_transaction_or_nothing
    a_search_on_one_shard_waits_for_a_transaction
    all_rounds_of_a_search_read_one_moment
    a_fill_outlasts_a_split_a_merge_and_a_crash
    every_kind_of_write_reaches_the_index
    transactions_and_scripts_search_their_own_writes
    cluster_clients_use_an_index_through_any_node
    search_waits_for_the_end_of_an_upgrade
}

const ALL: &str = "ft.search i * sortby n return 1 n";

/// With an index `i` of the field `n`, and a document in each of the shards of `a` and `b`.
fn indexed(seed: u64) -> Result<Stage, Violation> {
    let mut stage = Stage::new(seed)?;
    stage.check(A, "hset a n 1; hset b n 2", "1")?;
    create(&mut stage)?;
    Ok(stage)
}

fn create(stage: &mut Stage) -> Played {
    while stage.ask(A, "ft.create i schema n numeric")? != "OK" {
        assert!(
            stage.world.now_us() < 30 * SECOND,
            "the cluster switches its version"
        );
        stage.pass(100)?;
    }
    stage.pass(200)
}

fn a_search_sees_all_of_a_transaction_or_nothing(seed: u64) -> Played {
    let mut stage = indexed(seed)?;
    let finish = stage.leave_prepared("multi; hset a n 3; hset b n 4; exec", "[0 0]")?;
    let search = stage.send(B, ALL);
    stage.pass(50)?;
    stage.deliver(finish);
    expect(&stage.reply(search)?, "[2 a [n 3] b [n 4]]")?;

    let (drop, prepare) = stage.stop_at(BatchStep::Prepare, "ft.dropindex i")?;
    let search = stage.send(COORDINATOR, ALL);
    stage.pass(50)?;
    stage.deliver(prepare);
    expect(&stage.reply(drop)?, "OK")?;
    expect(&stage.reply(search)?, "i: no such index")?;
    stage.end()
}

fn a_search_on_one_shard_waits_for_a_transaction(seed: u64) -> Played {
    let mut stage = indexed(seed)?;
    for right in [2, 3] {
        let shards = stage.world.shards().to_vec();
        let left = if right == 2 {
            SHARD_B
        } else {
            *shards.last().unwrap()
        };
        stage.world.wish(
            B,
            left,
            Manage::Merge {
                right: ShardId(right),
                is_automatic: false,
            },
        );
        stage.pass(3_000)?;
    }
    let only = *stage.world.shards().last().unwrap();
    stage.world.transfer_leader(only, B)?;
    let finish =
        stage.detain(|passing| asks(passing, BatchStep::Question) || asks(passing, BatchStep::Finish));
    // With another database, the transaction needs the coordinator.
    stage.check(
        A,
        "multi; hset a n 3; select 1; select 0; hset b n 4; exec",
        "[0 OK OK 0]",
    )?;
    let search = stage.send(B, ALL);
    stage.pass(50)?;
    stage.deliver(finish);
    expect(&stage.reply(search)?, "[2 a [n 3] b [n 4]]")?;
    stage.end()
}

fn all_rounds_of_a_search_read_one_moment(seed: u64) -> Played {
    let mut stage = indexed(seed)?;
    let is_round = |passing: &Passing<'_>| matches!(passing.message, PeerMessage::Request(request) if matches!(request.body, ForwardBody::Read(Query::Search(_))));
    for loses_snapshot in [false, true] {
        stage.check(A, "hset a n 1; hset b n 2", "0")?;
        let round = stage.detain(is_round);
        let search = stage.send(A, ALL);
        stage.reach(&round)?;
        stage.check(A, "hset a n 5; hset b n 6", "0")?;
        if loses_snapshot {
            stage.world.transfer_leader(SHARD_B, COORDINATOR)?;
        }
        stage.deliver(round);
        expect(
            &stage.reply(search)?,
            if loses_snapshot {
                "[2 a [n 5] b [n 6]]"
            } else {
                "[2 a [n 1] b [n 2]]"
            },
        )?;
    }
    stage.end()
}

fn a_fill_outlasts_a_split_a_merge_and_a_crash(seed: u64) -> Played {
    let mut stage = indexed(seed)?;
    // With many tags, a few documents take several steps.
    let tags = Vec::from_iter((0..700).map(|tag| tag.to_string())).join(",");
    let writes = Vec::from_iter((0..120).map(|nth| format!("hset k{nth} g {tags}")));
    stage.check(A, &writes.join("; "), "1")?;
    let slow = [SHARD_B, 2].map(|shard| stage.slow_commits(shard, 60));
    stage.check(A, "ft.alter i schema add g tag", "OK")?;
    let count = "ft.search i @g:{7} limit 0 0";
    let early = stage.send(COORDINATOR, count);
    stage.world.wish(
        B,
        SHARD_B,
        Manage::Merge {
            right: ShardId(2),
            is_automatic: false,
        },
    );
    stage.pass(150)?;
    slow.into_iter().for_each(|filter| stage.world.unfilter(filter));
    expect(&stage.reply(early)?, "[120] | TRYAGAIN… | CLUSTERDOWN…")?;

    stage.check(A, "ft.alter i schema add g as h tag", "OK")?;
    stage.world.wish(
        A,
        3,
        Manage::Split {
            slot: Some(14_000),
            ids: None,
        },
    );
    stage.pass(20)?;
    stage.world.crash(A);
    stage.pass(1_000)?;
    stage.world.start_node(A);
    stage.pass(2_000)?;
    stage.check(B, "del k1; ft.search i @g:{7}@h:{8} limit 0 0", "[119]")?;
    stage.check(B, "ft.dropindex i dd; dbsize", "0")?;
    stage.end()
}

fn every_kind_of_write_reaches_the_index(seed: u64) -> Played {
    let mut stage = indexed(seed)?;
    let cases = [
        ("set a text", "[1 b [n 2]]"),
        ("copy b a replace", "[2 a [n 2] b [n 2]]"),
        ("eval redis.call('hincrby','a','n',5) 1 a", "[2 b [n 2] a [n 7]]"),
        ("rename a c", "[2 b [n 2] c [n 7]]"),
        ("move c 1", "[1 b [n 2]]"),
        ("select 1; move c 0; select 0", "[2 b [n 2] c [n 7]]"),
        ("mset b 1 c 1", "[0]"),
        (
            "hset a n 1 m 1; hpexpire a 500 fields 1 n; hset f n 2; pexpire f 500",
            "[2 a [n 1] f [n 2]]",
        ),
    ];
    for (writes, found) in cases {
        stage.check(COORDINATOR, &format!("{writes}; {ALL}"), found)?;
    }
    stage.pass(600)?;
    stage.check(A, ALL, "[1 a []]")?;
    stage.check(A, "flushdb; hset a n 1; ft._list", "[]")?;
    stage.end()
}

fn transactions_and_scripts_search_their_own_writes(seed: u64) -> Played {
    let mut stage = indexed(seed)?;
    stage.check(
        A,
        &format!("multi; hset c n 0; del b; {ALL}; exec"),
        "[1 1 [2 c [n 0] a [n 1]]]",
    )?;
    let script = "redis.call('hset','f','n',9)~return~redis.call('ft.search','i','@n:[5,inf]','nocontent')";
    stage.check(B, &format!("eval {script} 0"), "[1 f]")?;
    let anew = "multi; flushdb; hset b n 4; ft.create j schema n numeric; ft.aliasadd i j; hset a n 3; ft._list; exec";
    stage.check(B, anew, "[OK 1 OK OK 1 [j]]")?;
    stage.check(A, ALL, "[2 a [n 3] b [n 4]]")?;
    stage.check(
        A,
        "multi; ft.dropindex j; ft.create j skipinitialscan schema n numeric; hset c n 1; exec",
        "[OK OK 1]",
    )?;
    stage.check(A, "ft.search j * nocontent; ft.dropindex j", "OK")?;
    stage.end()
}

fn cluster_clients_use_an_index_through_any_node(seed: u64) -> Played {
    let mut stage = indexed(seed)?;
    for node in [A, B, COORDINATOR] {
        let commands =
            "quorate mode cluster; ft.create j schema n numeric; ft.search j * limit 0 0; ft.dropindex j";
        let sent = stage.send(node, commands);
        expect(&stage.replies(sent)?.join(" "), "OK OK [2] OK")?;
    }
    // One node flushes only the shards that it leads.
    stage.check(B, "quorate mode cluster; flushall; ft._list", "[]")?;
    create(&mut stage)?;
    stage.check(A, ALL, "[1 a [n 1]]")?;
    stage.check(A, "select 1; ft._list", "Cannot create index on db != 0…")?;
    stage.end()
}

fn search_waits_for_the_end_of_an_upgrade(seed: u64) -> Played {
    let mut setup = Setup::new(3);
    setup.plan.upgrade = Some(UpgradePlan {
        holders: vec![A],
        ..UpgradePlan::from_version(CLUSTER_VERSION_MIN)
    });
    let mut stage = Stage::of(setup, seed)?;
    for node in [A, B, COORDINATOR] {
        stage.world.restart_with_release(node, CLUSTER_VERSION_MAX);
        stage.pass(1_000)?;
    }
    let cases = [
        ("ft.create i schema n numeric", "ERR this command works once…"),
        ("ft.search i *", "ERR this command works once…"),
        ("multi; ft.create i schema n numeric; exec", "EXECABORT…"),
        (
            "eval return~redis.pcall('ft.create','i','schema','n','numeric') 0",
            "ERR this command works once…",
        ),
        ("select 1; multi; set a 1; ft._list; exec", "EXECABORT…"),
        (
            "quorate mode cluster; multi; set a 1; ft._list; exec",
            "EXECABORT…",
        ),
        ("acl setuser u +@search", "ERR a rule names a command…"),
    ];
    for (commands, reply) in cases {
        stage.check(B, commands, reply)?;
    }
    (0..3).for_each(|node| _ = stage.world.ask_to_finish_upgrade(node));
    create(&mut stage)?;
    stage.end()
}
